//! Turns the results of benchmarks and tests into tables of the data file.

mod applications;
mod control_plane;
mod figures;
mod paths;

use std::{process::Command, thread};

use anyhow::{Context as _, Result};
use overlay_lab::{cpu_model, run};
use serde_json::Value;

use crate::data::{Data, Row, Table};

/// Where results were measured, for those that do not say.
#[derive(Debug, Default)]
pub(crate) struct Origin {
    commit: String,
    machine: String,
}

impl Origin {
    pub(crate) fn here() -> Result<Self> {
        let commit = run(Command::new("git").args(["rev-parse", "--short=7", "HEAD"]))?;
        let (kernel, cpus) = (run(Command::new("uname").arg("-sr"))?, thread::available_parallelism()?);
        let machine = format!("{}, CPUs: {cpus} of {}", kernel.trim(), cpu_model());
        Ok(Self { commit: commit.trim().to_owned(), machine })
    }

    fn table(&self, command: &str, columns: &[&str], rows: Vec<Row>) -> Table {
        Table {
            command: command.to_owned(),
            commit: self.commit.clone(),
            machine: self.machine.clone(),
            columns: columns.iter().copied().map(str::to_owned).collect(),
            rows,
        }
    }
}

/// Replaces the tables that a result file has.
pub(crate) fn import(data: &mut Data, text: &str, origin: &Origin) -> Result<()> {
    let (name, table) = match serde_json::from_str::<Value>(text) {
        Ok(json) if json[0]["nodes"].is_number() => ("nodes", control_plane::nodes(&json, origin)),
        Ok(json) if json[0]["endpoints"].is_number() => {
            ("endpoints", control_plane::endpoints(&json, origin))
        }
        Ok(json) if json[control_plane::CONNECT].is_object() => {
            ("attach", control_plane::attach(&json, origin))
        }
        Ok(json) if json["applications"].is_array() => ("applications", applications::table(&json, origin)),
        Ok(_) => return paths::import(data, text, &origin.commit),
        Err(_) if text.contains("footprint") => ("idle", figures::idle(text, origin)),
        Err(_) if text.contains("start_time") => ("kubernetes", figures::kubernetes(text, origin)),
        Err(error) => return Err(error).context("it has neither JSON nor a test's figures"),
    };
    data.insert(name.to_owned(), table.with_context(|| format!("a figure of the table {name} is missing"))?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: &str = "figure: footprint: idle, release build: maps 1.5 MiB, agent 20.0 (2.5 anonymous), connection table 40.0";
    const KUBERNETES: &str = "
        start_time  pod with overlay, median of 9  1.2s (300.0ms to 2.0s)
        start_time  pod with bridge, median of 9  300.4ms (200.0ms to 400.0ms)
        old_server  the agent's memory  20 MiB
        scale       start until the maps are populated, 5000 nodes and services, 50000 pods  4.0s
        scale       a changed EndpointSlice, until its pod replies, median of 9  900.0µs (800.0µs to 2.0ms)
        scale       the agent's memory  80 MiB";

    fn values(name: &str, text: &str) -> Result<Vec<f64>> {
        let mut data = Data::new();
        import(&mut data, text, &Origin::default())?;
        Ok(data[name].rows.iter().flat_map(|row| &row.values).flatten().copied().collect())
    }

    #[test]
    fn each_result_fills_its_table_in_the_units_of_the_page() {
        let nodes = r#"[{"nodes": 10, "p50_ms": 31.0, "idle_bytes": 16040.0}]"#;
        let endpoints = r#"[{"endpoints": 10, "memory_total": 2000000,
            "agent": {"start_ms": 900.4, "change_ms": 120.0, "rss_peak": 30000000}}]"#;
        let attach = r#"{"docker network connect":
            {"ours_ms": {"count": 20, "median": 200.2}, "dockers_ms": {"median": 100.0}}}"#;
        for (name, text, expected) in [
            ("nodes", nodes, vec![0.03, 16.0]),
            ("endpoints", endpoints, vec![900.0, 120.0, 2.0, 30.0]),
            ("attach", attach, vec![200.0, 100.0]),
            ("idle", IDLE, vec![1.5, 40.0, 20.0, 2.5]),
            ("kubernetes", KUBERNETES, vec![1200.0, 300.0, 4.0, 0.9, 80.0]),
        ] {
            assert_eq!(values(name, text).expect(name), expected, "{name}");
        }
    }

    #[test]
    fn incomplete_results_are_refused() {
        values("idle", &IDLE.replace("release", "debug")).expect_err("a debug build is larger");
        values("kubernetes", &KUBERNETES.replace("scale", "other")).expect_err("a step is missing");
        values("endpoints", r#"[{"endpoints": 10, "agent": null}]"#).expect_err("no agent ran");
        values("timed", "{").expect_err("it is truncated");
    }
}
