//! The `corpus` tier: named frames sent to the underlay device, each with its expected output bytes and counters.
//!
//! Run as root by `cargo xtask test corpus`. It has its own harness so that each case counts as a test, for TC and XDP
//! and for each underlay family.

mod case;
mod cases;
mod check;
mod differences;
mod ecn;
mod fixture;
mod frame;
mod hosts;
mod inner;
mod oracle;
mod report;
mod rig;
mod services;

use std::process::ExitCode;

use anyhow::{Context as _, Result};
use overlay_common::DropReason;
use overlay_user::kernel::datapath::bpf::{BROKEN, OBJECT};

use self::{
    case::{Case, Golden},
    check::CaseResult,
    frame::Family,
    oracle::Oracle,
    report::Report,
    rig::{Rig, Side},
};

fn main() -> ExitCode {
    match corpus() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs all cases and returns whether all passed.
fn corpus() -> Result<bool> {
    let mut report = Report::default();
    let cases = |groups: Vec<case::Group>| -> Vec<Case> {
        groups.into_iter().flat_map(|group| group.cases).collect()
    };
    let named: Vec<Case> = Family::ALL.into_iter().flat_map(|family| cases(cases::groups(family))).collect();
    let ecn_cases: Vec<Case> =
        Family::ALL.into_iter().flat_map(|family| cases(ecn::groups(family))).collect();
    report.check_names(&named);
    self_test(&named, &ecn_cases, &mut report)?;
    for side in Side::ALL {
        let mut rig = Rig::new(OBJECT, side)?;
        let totals = report.cases(side.name(), &named, |case| check::run(&mut rig, side, case))?;
        println!("side  {}: {totals}", side.name());
        let totals = report.cases(side.name(), &ecn_cases, |case| check::run(&mut rig, side, case))?;
        println!("RFC 6040  {}: {} of {}", side.name(), totals.passed, totals.total);
        let services: Vec<Case> = Family::ALL.into_iter().flat_map(services::cases).collect();
        let service_totals = report.cases(side.name(), &services, |case| check::run(&mut rig, side, case))?;
        println!("services  {}: {service_totals}", side.name());
        // XDP decapsulates every ECN case that is not dropped.
        let delivered = ecn_cases.iter().filter(|case| matches!(case.golden, Golden::Delivered(_))).count();
        let by_xdp = if side.decapsulates_in_xdp() { delivered } else { 0 };
        report.record(
            &format!("side {}: XDP decapsulates {by_xdp} ECN cases", side.name()),
            totals.by_xdp == by_xdp,
        );
        report.record(&format!("side {}: nothing arrives late", side.name()), check::is_quiet(&mut rig)?);
    }
    let mut oracle = Oracle::new()?;
    let totals = report.cases("kernel", &named, |case| oracle.run(case))?;
    println!("the kernel's vxlan device: {totals}, with the stated differences");
    let totals = report.cases("kernel", &ecn_cases, |case| oracle.run(case))?;
    println!("RFC 6040  the kernel's vxlan device: the same in {} of {}", totals.passed, totals.total);
    Ok(report.finish())
}

/// Self-test: the harness must detect wrong expectations and a deliberately broken program.
fn self_test(named: &[Case], ecn_cases: &[Case], report: &mut Report) -> Result<()> {
    let mut rig = Rig::new(OBJECT, Side::Tc)?;
    let control = named.first().context("no cases")?;
    let Golden::Delivered(bytes) = &control.golden else {
        report.record("the control is delivered", false);
        return Ok(());
    };
    let mut longer = bytes.clone();
    longer.push(0);
    let mut fails = |golden: Golden| -> Result<bool> {
        let case = Case { golden, ..control.clone() };
        Ok(matches!(check::run(&mut rig, Side::Tc, &case)?, CaseResult::Failed(_)))
    };
    report.record("a wrong verdict is detected", fails(Golden::Passed(control.frame.clone()))?);
    report.record("a wrong byte is detected", fails(Golden::Delivered(longer))?);
    report
        .record("a wrong counter is detected", fails(Golden::Dropped(fixture::VNI, DropReason::Malformed))?);
    drop(rig);
    // The broken object ignores the outer ECN field for inner IPv6 packets.
    let mut broken = Rig::new(BROKEN, Side::Tc)?;
    let mut failed = 0;
    for case in ecn_cases.iter().filter(|case| case.name.contains("inner IPv6: Not-ECT in CE")) {
        let ended = check::run(&mut broken, Side::Tc, case)?;
        failed += usize::from(matches!(ended, CaseResult::Failed(_)));
    }
    report.record("a broken program is detected", failed == Family::ALL.len());
    Ok(())
}
