//! The JSON of `bench --applications`.

use serde_json::Value;

use super::Origin;
use crate::data::{PATH, Row, Table};

pub(super) fn table(json: &Value, origin: &Origin) -> Option<Table> {
    let row = |(mode, micros): (&String, &Value)| {
        let values: Vec<f64> = micros.as_array()?.iter().map(Value::as_f64).collect::<Option<_>>()?;
        Some(Row::measured(mode, &values))
    };
    let mut rows: Vec<Row> = json["micros"].as_object()?.iter().map(row).collect::<Option<_>>()?;
    rows.sort_by(|one, other| one.first().total_cmp(&other.first()));
    let names = json["applications"].as_array()?.iter().filter_map(Value::as_str);
    let columns: Vec<&str> = [PATH].into_iter().chain(names).collect();
    Some(origin.table("cargo xtask bench --applications", &columns, rows))
}
