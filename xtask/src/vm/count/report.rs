//! The counts of a kernel, and their table.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::super::kernel::{Kernel, NEWEST};
use crate::ui;

/// The figure for the part of a round trip that our programs and their helpers take.
pub(super) const IN_PROGRAMS: &str = "rr-programs";

/// The figures, and their headings.
const FIGURES: [(&str, &str); 6] = [
    ("rr", "TCP round trip"),
    (IN_PROGRAMS, "of it in our programs"),
    ("udp-rr", "UDP round trip"),
    ("crr", "connect, request, close"),
    ("stream", "64 KiB of a stream"),
    ("udp", "datagram"),
];

/// The modes that are also compared with a baseline other than plain hosts.
const COMPARISONS: [(&str, &str); 6] = [
    ("ours", "docker"),
    ("netkit", "docker"),
    ("joined", "ours"),
    ("egress", "docker0"),
    ("secret", "wireguard"),
    ("secret", "esp"),
];

/// Number of symbols shown in a profile.
const SYMBOLS: usize = 30;

/// The counts of one kernel.
pub(super) struct Counts {
    release: String,
    /// By mode and figure.
    pub(super) figures: BTreeMap<(String, String), u32>,
    /// Shares of a TCP round trip, by symbol and mode.
    profile: BTreeMap<String, BTreeMap<String, f64>>,
    /// The modes that were not counted, and why.
    left_out: Vec<String>,
}

impl Counts {
    pub(super) fn of(release: &str) -> Self {
        Self {
            release: release.to_owned(),
            figures: BTreeMap::new(),
            profile: BTreeMap::new(),
            left_out: Vec::new(),
        }
    }

    /// Whether a kernel supports a mode; records the reason if not.
    pub(super) fn supports(&mut self, kernel: &Kernel, mode: &str) -> bool {
        let reason = match mode {
            "netkit" if !kernel.has_netkit() => Some("needs Linux 6.7"),
            "headers" if !kernel.has_decap_flags() => Some("needs the decapsulation flags of Linux 6.3"),
            "docker" | "swarm" if kernel.series == NEWEST => {
                Some("Docker's containers do not keep running on this kernel")
            }
            _ => None,
        };
        self.left_out.extend(reason.map(|reason| format!("left out: {mode}: {reason}")));
        reason.is_none()
    }

    /// Parses a line of the benchmark's output; returns whether it was a result.
    pub(super) fn read(&mut self, line: &str) -> bool {
        let mut parts = line.split(": ");
        let found = (parts.next(), parts.next(), parts.next(), parts.next());
        let (Some(kind), Some(mode), Some(name), Some(number)) = found else { return false };
        match kind {
            "count" => number.parse().is_ok_and(|count| {
                self.figures.insert((mode.to_owned(), name.to_owned()), count);
                true
            }),
            "profile" => number.parse().is_ok_and(|share| {
                self.profile.entry(name.to_owned()).or_default().insert(mode.to_owned(), share);
                true
            }),
            _ => false,
        }
    }

    /// Whether each mode has a figure, and a profile if one was requested.
    pub(super) fn is_complete(&self, modes: &[&str], profile: bool) -> bool {
        let is_counted = |mode: &str| self.figures.keys().any(|(counted, _)| counted == mode);
        let has_profile = |mode: &str| self.profile.values().any(|shares| shares.contains_key(mode));
        modes.iter().all(|mode| is_counted(mode) && (!profile || has_profile(mode)))
    }

    fn figure(&self, mode: &str, figure: &str) -> Option<f64> {
        self.figures.get(&(mode.to_owned(), figure.to_owned())).map(|count| f64::from(*count))
    }

    /// One mode's figure as a multiple of another's.
    fn ratio(&self, mode: &str, of: &str, figure: &str) -> Option<f64> {
        Some(self.figure(mode, figure)? / self.figure(of, figure)?)
    }
}

/// Prints a kernel's table, the comparisons, and the profile if there is one.
pub(super) fn print(series: &str, counts: &Counts) {
    println!(
        "\nLinux {series} ({}): instructions per operation, and relative to hosts without overlay",
        counts.release
    );
    let figures: Vec<_> = FIGURES
        .into_iter()
        .filter(|(figure, _)| counts.figures.keys().any(|(_, counted)| counted == figure))
        .collect();
    let mut modes: Vec<&String> = counts.figures.keys().map(|(mode, _)| mode).collect();
    modes.dedup();
    modes.sort_by_key(|mode| super::MODES.iter().position(|known| known == mode));
    let heading =
        std::iter::once("path".to_owned()).chain(figures.iter().map(|(_, title)| (*title).to_owned()));
    let mut rows = vec![heading.collect::<Vec<String>>()];
    rows.extend(modes.iter().map(|mode| {
        let cell = |(figure, _): &(&str, &str)| {
            let count =
                counts.figure(mode, figure).map_or_else(|| "-".to_owned(), |count| format!("{count}"));
            let ratio = counts.ratio(mode, "hosts", figure).map(|ratio| format!(" ({ratio:.2})"));
            count + &ratio.unwrap_or_default()
        };
        std::iter::once((*mode).clone()).chain(figures.iter().map(cell)).collect()
    }));
    ui::table(&rows);
    for line in comparisons(counts).iter().chain(&counts.left_out) {
        println!("{line}");
    }
    if !counts.profile.is_empty() {
        print_profile(counts, &modes);
    }
}

/// One line of ratios for each comparison whose modes were counted.
fn comparisons(counts: &Counts) -> Vec<String> {
    let line = |(mode, of): &(&str, &str)| {
        let each = FIGURES
            .iter()
            .filter_map(|(figure, _)| Some(format!("{figure} {:.2}", counts.ratio(mode, of, figure)?)));
        let each: Vec<String> = each.collect();
        (!each.is_empty()).then(|| format!("{mode} relative to {of}: {}", each.join(", ")))
    };
    COMPARISONS.iter().filter_map(line).collect()
}

/// Prints the largest symbols of a TCP round trip.
fn print_profile(counts: &Counts, modes: &[&String]) {
    let share = |symbol: &str, mode: &String| {
        let percent = counts.profile.get(symbol).and_then(|modes| modes.get(mode)).copied().unwrap_or(0.0);
        counts.figure(mode, "rr").unwrap_or(0.0) * percent / 100.0
    };
    let Some(last) = modes.last() else { return };
    let mut symbols: Vec<&String> = counts.profile.keys().collect();
    symbols.sort_by(|a, b| share(b, last).total_cmp(&share(a, last)));
    let heading = std::iter::once("TCP round trip").chain(modes.iter().map(|mode| mode.as_str()));
    let mut rows = vec![heading.map(str::to_owned).collect::<Vec<String>>()];
    rows.extend(symbols.into_iter().take(SYMBOLS).map(|symbol| {
        let shares = modes.iter().map(|mode| format!("{:.0}", share(symbol, mode)));
        std::iter::once(symbol.clone()).chain(shares).collect()
    }));
    println!("instructions by symbol; less than 0.1 % is shown as 0");
    ui::table(&rows);
}

/// All figures, by kernel, mode and figure.
pub(super) fn json(counted: &BTreeMap<&'static str, Counts>) -> Value {
    let kernel = |counts: &Counts| {
        let mut modes: BTreeMap<&str, BTreeMap<&str, u32>> = BTreeMap::new();
        for ((mode, figure), count) in &counts.figures {
            modes.entry(mode).or_default().insert(figure, *count);
        }
        json!({ "release": counts.release, "instructions": modes })
    };
    counted.iter().map(|(series, counts)| ((*series).to_owned(), kernel(counts))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_and_compared() {
        let mut counts = Counts::of("7.0");
        assert!(counts.read("count: hosts: rr: 1000") && counts.read("count: ours: rr: 1184"));
        assert!(counts.read("profile: ours: from_container: 1.5"));
        assert!(!counts.read("vm: paths ended with 0") && !counts.read("count: ours: rr: many"));
        assert!(counts.is_complete(&["hosts", "ours"], false) && !counts.is_complete(&["netkit"], false));
        assert!(counts.is_complete(&["ours"], true) && !counts.is_complete(&["hosts"], true));
        assert_eq!(comparisons(&counts), Vec::<String>::new());
        assert!(counts.read("count: docker: rr: 2368"));
        assert_eq!(comparisons(&counts), ["ours relative to docker: rr 0.50"]);
    }
}
