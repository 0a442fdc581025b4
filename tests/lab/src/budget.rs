//! Instruction budgets of the BPF programs (`tests/budget.toml`), and their comparison with measurements.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

use crate::aligned;

/// The programs with a verifier budget: all that are attached to a device. The tiers `bench` and `vm` both measure these.
pub const PROGRAMS: [&str; 15] = [
    "from_anchor",
    "from_container",
    "from_dns",
    "from_l3",
    "from_netkit",
    "from_underlay",
    "from_wireguard",
    "full_container",
    "full_egress",
    "full_ingress",
    "full_netkit",
    "to_l3",
    "to_underlay",
    "unguarded",
    "xdp_underlay",
];

/// Tolerated growth of a verifier count.
const VERIFIER_TOLERANCE: f64 = 0.10;
/// Tolerated growth of an operation. Repeated measurements differ by less than half of this.
const OPERATION_TOLERANCE: f64 = 0.02;
/// Limit for a program that has no entry for the kernel: half of `BPF_COMPLEXITY_LIMIT_INSNS`. Another kernel's entry
/// would not do, because counts differ up to tenfold between versions.
const DEFAULT_LIMIT: u32 = 500_000;

/// Instruction counts by name.
type Counts = BTreeMap<String, u32>;

/// Instruction counts, either measured or budgeted.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Costs {
    /// Instructions processed by the verifier, by kernel version (`6.18`) and program.
    pub instructions: BTreeMap<String, Counts>,
    /// Instructions per operation, by the VM's kernel series (`7`) and by mode and workload (`ours rr`).
    pub operations: BTreeMap<String, Counts>,
}

/// One measurement and its budget.
#[derive(Debug, PartialEq)]
pub struct Line {
    /// The name of the measurement.
    pub what: String,
    /// The measured count, or `none`.
    pub measured: String,
    /// The budgeted count, or `none`.
    pub budget: String,
    /// By how much the count exceeds the budget, in percent.
    pub growth: Option<f64>,
    /// The result of the comparison.
    pub verdict: Verdict,
}

/// The result of comparing a measurement with its budget.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Within the budget.
    Within,
    /// Over the budget, or only one of the two counts exists.
    Over,
    /// Not compared, for this reason.
    Skipped(String),
}

/// The path of the budget file.
pub fn file() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../budget.toml")
}

/// The key of a kernel release in the budget file: `6.1` for `6.1.0-31-cloud-amd64`.
fn kernel_key(release: &str) -> String {
    release.split(|letter: char| !letter.is_ascii_digit()).take(2).collect::<Vec<_>>().join(".")
}

impl Costs {
    /// Reads the budget file. A missing file is an empty budget.
    pub fn read() -> Result<Self> {
        let path = file();
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        parse(&text).with_context(|| format!("cannot parse {}", path.display()))
    }

    /// Records the verifier count of each of [`PROGRAMS`] on a kernel; `release` is the output of `uname -r`.
    pub fn record_verified(
        &mut self,
        release: &str,
        mut count: impl FnMut(&str) -> Result<u32>,
    ) -> Result<()> {
        let mut counts = Counts::new();
        for name in PROGRAMS {
            let count =
                count(name).with_context(|| format!("no verifier count for {name} on Linux {release}"))?;
            counts.insert(name.to_owned(), count);
        }
        self.instructions.insert(kernel_key(release), counts);
        Ok(())
    }

    /// Writes the measured counts to the budget file. Entries for other kernels are kept.
    pub fn accept(&mut self, measured: Self) -> Result<()> {
        self.merge(measured);
        let path = file();
        fs::write(&path, self.text()).with_context(|| format!("cannot write {}", path.display()))
    }

    fn merge(&mut self, measured: Self) {
        self.instructions.extend(measured.instructions);
        for (kernel, operations) in measured.operations {
            self.operations.entry(kernel).or_default().extend(operations);
        }
    }

    /// The content of the budget file.
    fn text(&self) -> String {
        format!(
            "# Instruction budgets of the BPF programs. Generated: update it with the commands below.\n\n\
             # Instructions processed by the verifier, by kernel version. 10 % more fails the tiers `bench` and `vm`.\n\
             # Update: `cargo xtask bench prog --accept` (this host), `cargo xtask test vm --accept` (Debian's kernels).\n{}\n\
             # Instructions per operation between two hosts, both ends together, by kernel series of the VM.\n\
             # 2 % more fails the tier `bench`. Update: `cargo xtask bench count --accept`.\n{}",
            tables("instructions", &self.instructions),
            tables("operations", &self.operations),
        )
    }

    /// Compares measurements with this budget.
    pub fn compare(&self, measured: &Self) -> Vec<Line> {
        let verified = measured
            .instructions
            .iter()
            .flat_map(|(kernel, counts)| compare_verified(kernel, self.instructions.get(kernel), counts));
        let operations = measured
            .operations
            .iter()
            .flat_map(|(kernel, counts)| compare_operations(kernel, self.operations.get(kernel), counts));
        verified.chain(operations).collect()
    }
}

/// Formats one section of the file, a table per kernel.
fn tables(section: &str, kernels: &BTreeMap<String, Counts>) -> String {
    let table = |(kernel, counts): (&String, &Counts)| {
        let key = |name: &String| if name.contains(' ') { format!("{name:?}") } else { name.clone() };
        let counts = counts.iter().map(|(name, count)| format!("{} = {count}\n", key(name)));
        format!("\n[{section}.{kernel:?}]\n{}", counts.collect::<String>())
    };
    kernels.iter().map(table).collect()
}

fn compare_verified(kernel: &str, budgets: Option<&Counts>, measured: &Counts) -> Vec<Line> {
    let compare = |(name, count): (&String, &u32)| {
        let what = format!("{name}: instructions verified by Linux {kernel}");
        match budgets.and_then(|budgets| budgets.get(name)) {
            Some(budget) => line(what, Some(count), Some(budget), VERIFIER_TOLERANCE),
            None => line(format!("{what} (no entry, default limit)"), Some(count), Some(&DEFAULT_LIMIT), 0.0),
        }
    };
    measured.iter().map(compare).collect()
}

fn compare_operations(kernel: &str, budgets: Option<&Counts>, measured: &Counts) -> Vec<Line> {
    let unmeasured = budgets.into_iter().flat_map(Counts::keys).filter(|name| !measured.contains_key(*name));
    let compare = |name: &String| {
        let what = format!("{name}: instructions on Linux {kernel}");
        let budget = budgets.and_then(|budgets| budgets.get(name));
        let mut line = line(what, measured.get(name), budget, OPERATION_TOLERANCE);
        if budgets.is_none() {
            line.verdict = Verdict::Skipped(format!("there is no budget for operations on Linux {kernel}"));
        }
        line
    };
    measured.keys().chain(unmeasured).map(compare).collect()
}

fn line(what: String, measured: Option<&u32>, budget: Option<&u32>, tolerance: f64) -> Line {
    let is_within = measured
        .zip(budget)
        .is_some_and(|(measured, budget)| f64::from(*measured) <= f64::from(*budget) * (1.0 + tolerance));
    let text = |count: Option<&u32>| count.map_or_else(|| "none".to_owned(), u32::to_string);
    let verdict = if is_within { Verdict::Within } else { Verdict::Over };
    let growth = measured
        .zip(budget)
        .map(|(measured, budget)| 100.0 * (f64::from(*measured) / f64::from(*budget) - 1.0));
    Line { what, measured: text(measured), budget: text(budget), growth, verdict }
}

/// Formats the lines as a table.
pub fn table(lines: &[Line]) -> Vec<String> {
    let mut rows = vec![["what", "measured", "budget", "growth", ""].map(str::to_owned).to_vec()];
    for Line { what, measured, budget, growth, verdict } in lines {
        let word = match verdict {
            Verdict::Within => "ok",
            Verdict::Over => "OVER",
            Verdict::Skipped(_) => "skipped",
        };
        let growth = growth.map_or_else(String::new, |percent| format!("{percent:+.1} %"));
        rows.push(vec![what.clone(), measured.clone(), budget.clone(), growth, word.to_owned()]);
    }
    aligned(&rows)
}

/// Parses the budget file.
fn parse(text: &str) -> Result<Costs> {
    let table: toml::Table = text.parse()?;
    Ok(Costs { instructions: section(&table, "instructions")?, operations: section(&table, "operations")? })
}

/// Parses one section: counts by kernel and name.
fn section(file: &toml::Table, name: &str) -> Result<BTreeMap<String, Counts>> {
    let kernels = file.get(name).and_then(toml::Value::as_table).cloned().unwrap_or_default();
    let kernels = kernels.into_iter().map(|(kernel, counts)| {
        let counts = counts.as_table().cloned().with_context(|| format!("`{kernel}` is not a table"))?;
        let counts = counts.into_iter().map(|(name, count)| {
            let count = count.as_integer().and_then(|count| u32::try_from(count).ok());
            Ok((name.clone(), count.with_context(|| format!("`{name}` is not an instruction count"))?))
        });
        Ok((kernel, counts.collect::<Result<_>>()?))
    });
    kernels.collect()
}
