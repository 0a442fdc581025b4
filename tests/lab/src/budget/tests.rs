//! Tests of the budget comparison and of the checked-in budget file.

use super::*;

fn costs(kernel: &str, instructions: u32) -> Costs {
    let programs = [("to_underlay".to_owned(), instructions)].into();
    Costs { instructions: [(kernel.to_owned(), programs)].into(), ..Costs::default() }
}

fn verdicts(budget: &Costs, measured: &Costs) -> Vec<Verdict> {
    budget.compare(measured).into_iter().map(|line| line.verdict).collect()
}

#[test]
fn verifier_counts_may_grow_by_ten_percent() {
    let budget = costs("6.18", 1000);
    assert_eq!(verdicts(&budget, &costs("6.18", 10)), [Verdict::Within]);
    assert_eq!(verdicts(&budget, &costs("6.18", 1100)), [Verdict::Within]);
    assert_eq!(verdicts(&budget, &costs("6.18", 1101)), [Verdict::Over]);
}

/// Every program measured at `count` on a kernel release.
fn measured(release: &str, count: u32) -> Costs {
    let mut costs = Costs::default();
    costs.record_verified(release, |_| Ok(count)).expect("all programs have a count");
    costs
}

#[test]
fn checked_in_budget_applies_to_hosts_and_vms() {
    let budget = Costs::read().expect("the budget file");
    for release in
        ["6.1.0-31-cloud-amd64", "6.12.117+deb12-cloud-amd64", "7.3.0-custom", "7.3+unreleased-cloud-amd64"]
    {
        assert!(verdicts(&budget, &measured(release, 1)).iter().all(|verdict| *verdict == Verdict::Within));
        let large = verdicts(&budget, &measured(release, DEFAULT_LIMIT));
        let over = large.iter().filter(|verdict| **verdict == Verdict::Over).count();
        assert!(over >= PROGRAMS.len(), "{release}: only {over} programs have an entry");
    }
}

#[test]
fn checked_in_budget_lists_only_measured_programs() {
    let budget = Costs::read().expect("the budget file");
    for name in budget.instructions.values().flat_map(Counts::keys) {
        assert!(PROGRAMS.contains(&name.as_str()), "{name}");
    }
}

#[test]
fn a_missing_verifier_count_is_an_error() {
    let count = |name: &str| (name != "to_l3").then_some(1).context("not reported");
    let error = Costs::default().record_verified("6.1.0", count).expect_err("to_l3 is missing");
    assert_eq!(error.to_string(), "no verifier count for to_l3 on Linux 6.1.0");
}

#[test]
fn operations_without_a_budget_or_a_measurement_fail() {
    let costs = |kernel: &str, name: &str| {
        let operations = [(name.to_owned(), 1)].into();
        Costs { operations: [(kernel.to_owned(), operations)].into(), ..Costs::default() }
    };
    let budget = costs("7", "ours rr");
    assert_eq!(verdicts(&budget, &costs("7", "ours crr")), [Verdict::Over, Verdict::Over]);
    assert!(matches!(verdicts(&budget, &costs("6.1", "ours rr"))[..], [Verdict::Skipped(_)]));
}

#[test]
fn operations_may_grow_by_two_percent() {
    let costs = |count| {
        let operations = [("ours rr".to_owned(), count)].into();
        Costs { operations: [("7".to_owned(), operations)].into(), ..Costs::default() }
    };
    let budget = costs(50_000);
    assert_eq!(verdicts(&budget, &costs(51_000)), [Verdict::Within]);
    assert_eq!(verdicts(&budget, &costs(51_001)), [Verdict::Over]);
    assert_eq!(parse(&budget.text()).expect("valid TOML"), budget);
}

#[test]
fn a_kernel_without_an_entry_gets_the_default_limit() {
    let mut budget = costs("6.18", 1000);
    assert!(budget.compare(&costs("6.1", 5000))[0].what.ends_with("6.1 (no entry, default limit)"));
    assert_eq!(verdicts(&budget, &costs("6.1", DEFAULT_LIMIT)), [Verdict::Within]);
    assert_eq!(verdicts(&budget, &costs("6.1", DEFAULT_LIMIT + 1)), [Verdict::Over]);
    budget.instructions.extend(costs("6.1", 5000).instructions);
    assert_eq!(verdicts(&budget, &costs("6.1", 5000)), [Verdict::Within]);
    assert_eq!(verdicts(&budget, &costs("6.1", 5501)), [Verdict::Over]);
}

#[test]
fn accepting_keeps_entries_of_other_kernels() {
    let mut budget = costs("6.18", 1000);
    budget.merge(costs("6.1", 7));
    let both = |first, second| [costs("6.18", first), costs("6.1", second)].map(|costs| costs.instructions);
    assert_eq!(budget.instructions, both(1000, 7).into_iter().flatten().collect());
    budget.merge(costs("6.18", 2));
    assert_eq!(budget.instructions, both(2, 7).into_iter().flatten().collect());
}

#[test]
fn budget_file_round_trips() {
    let mut costs = costs("6.18", 1000);
    costs.instructions.extend(self::costs("6.1", 7).instructions);
    assert_eq!(parse(&costs.text()).expect("valid TOML"), costs);
}
