//! The data file.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The rows that the others are compared with; the first that a table has counts.
const BASELINES: [&str; 4] = ["hosts", "kube-proxy", "ours", MESH];
/// The heading of labels that are values of `--modes`.
pub(crate) const PATH: &str = "path";
/// The table of the cost of policies.
pub(crate) const POLICY: &str = "policy";
/// The mode of Docker's routing mesh, and the table that compares with it.
pub(crate) const MESH: &str = "mesh";
/// The mode and the table of translation.
pub(crate) const TRANSLATED: &str = "translated";

/// The tables by name.
pub(crate) type Data = BTreeMap<String, Table>;

/// The results of one run, with its method.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Table {
    pub(crate) command: String,
    pub(crate) commit: String,
    pub(crate) machine: String,
    /// The heading of the labels, then one heading for each value.
    pub(crate) columns: Vec<String>,
    pub(crate) rows: Vec<Row>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Row {
    pub(crate) label: String,
    /// `None` where a figure does not apply.
    pub(crate) values: Vec<Option<f64>>,
    /// The largest range of a figure's windows, in percent of the figure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) spread: Option<f64>,
}

impl Row {
    /// A row of timings or sizes, rounded to the digits that mean something.
    pub(crate) fn measured(label: &str, values: &[f64]) -> Self {
        let round = |value: &f64| {
            let scale = match *value {
                ..1.0 => 100.0,
                1.0..100.0 => 10.0,
                _ => 1.0,
            };
            Some((value * scale).round() / scale)
        };
        Self { label: label.to_owned(), values: values.iter().map(round).collect(), spread: None }
    }

    pub(crate) fn first(&self) -> f64 {
        self.values.first().copied().flatten().unwrap_or_default()
    }
}

impl Table {
    pub(crate) fn row(&self, label: &str) -> Option<&Row> {
        self.rows.iter().find(|row| row.label == label)
    }

    /// A row's value as a multiple of the table's baseline, where it has one.
    pub(crate) fn ratio(&self, row: &Row, column: usize) -> Option<f64> {
        let baseline = BASELINES.iter().find_map(|label| self.row(label))?;
        Some((*row.values.get(column)?)? / (*baseline.values.get(column)?)?)
    }
}
