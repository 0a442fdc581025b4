//! The tables of the page.

use anyhow::{Context as _, Result};

use crate::data::{Data, Row, Table};

/// Puts each table between the page's markers `<!-- NAME -->` and `<!-- /NAME -->`.
pub(crate) fn fill(page: &str, data: &Data) -> Result<String> {
    data.iter().try_fold(page.to_owned(), |page, (name, table)| {
        let (begin, end) = (format!("<!-- {name} -->\n"), format!("<!-- /{name} -->"));
        let parts =
            page.split_once(&begin).and_then(|(before, rest)| Some((before, rest.split_once(&end)?.1)));
        let (before, after) = parts.with_context(|| {
            format!("the page has no place for table {name}; add the lines <!-- {name} --> and {end}")
        })?;
        Ok(format!("{before}{begin}{}{end}{after}", render(table)))
    })
}

fn render(table: &Table) -> String {
    let Table { command, commit, machine, columns, rows } = table;
    let spread = rows.iter().any(|row| row.spread.is_some()).then_some("spread");
    let columns: Vec<&str> = columns.iter().map(String::as_str).chain(spread).collect();
    let heading =
        format!("| {} |\n|---|{}\n", columns.join(" | "), "--:|".repeat(columns.len().saturating_sub(1)));
    let rows: String =
        rows.iter().map(|row| format!("| {} | {} |\n", row.label, cells(table, row))).collect();
    format!("{heading}{rows}\n`{command}` at commit {commit}; {machine}.\n")
}

fn cells(table: &Table, row: &Row) -> String {
    let cell = |(column, value): (usize, &Option<f64>)| match (value, table.ratio(row, column)) {
        (Some(value), Some(ratio)) => format!("{value} ({ratio:.2})"),
        (Some(value), None) => value.to_string(),
        (None, _) => "-".to_owned(),
    };
    let spread = row.spread.map(|percent| format!("{percent:.1} %"));
    row.values.iter().enumerate().map(cell).chain(spread).collect::<Vec<_>>().join(" | ")
}
