//! Compares overlay with a bridge and the kernel's VXLAN device, on generated host setups.
//!
//! What works with the kernel's device must work with overlay. What does not work must be a problem in `status`, and the
//! printed remedy must cure it. A setup that works must be healthy.

pub(crate) mod firewall;
mod kernel;
mod network;
mod ours;
mod setup;
mod traffic;

use std::{env, panic::catch_unwind, time::Instant};

use anyhow::Result;
use overlay_lab::{HostSoftware, Netns, Random, figure, full, map_parallel, skip};

use self::setup::{Firewall, Setup};

/// The setups that CI runs. `--full` runs all.
const SAMPLE: usize = 3;
/// The setups with bonds, VLANs and dummy devices.
const LAYERED: usize = 6;

/// The differences between the two overlays, and between ours and its status.
fn compare(setup: Setup, number: usize) -> Result<Vec<String>> {
    let expected = kernel::observe(setup, number)?;
    let (seen, mut faults) = ours::observe(setup, number, &expected)?;
    let missing = expected.works.difference(&seen.works);
    faults.extend(missing.map(|check| format!("{check:?} works only with the kernel's device")));
    let uplinks = seen.uplinks;
    // The kernel's device caches one route per peer and CPU.
    let expected_uplinks = if setup.route.is_multipath() { [true; 2] } else { expected.uplinks };
    if expected.works.contains(&traffic::Check::BulkTcp) && uplinks != expected_uplinks {
        faults.push(format!("the uplinks in use are {uplinks:?}, not {expected_uplinks:?}"));
    }
    if expected.works.len() < traffic::CHECKS.len() && setup.firewall == Firewall::None {
        faults.push(format!("control: with the kernel's device only {:?} work", expected.works));
    }
    Ok(faults)
}

/// Runs the setups, or only those whose numbers are in `OVERLAY_TEST_SETUPS`.
fn run(name: &str, setups: &[Setup], at_once: usize) {
    let only = env::var("OVERLAY_TEST_SETUPS").ok();
    let is_selected =
        |number: usize| only.as_ref().is_none_or(|only| only.split(',').any(|one| one == number.to_string()));
    let mut selected: Vec<_> =
        setups.iter().copied().enumerate().filter(|(number, _)| is_selected(*number)).collect();
    if !HostSoftware::is_available()
        && selected.extract_if(.., |(_, setup)| setup.needs_software()).count() > 0
    {
        skip("setups with ufw, firewalld or FRR", "they are not unpacked; run `cargo xtask test hosts`");
    }
    let start = Instant::now();
    let faults = map_parallel(&selected, at_once, |&(number, setup)| {
        let lab = if name == "veth" { number } else { number + 100 };
        let result = catch_unwind(|| compare(setup, lab).unwrap_or_else(|error| vec![format!("{error:#}")]));
        let faults = result.unwrap_or_else(|_| vec!["panicked".to_owned()]);
        if full() {
            figure(
                "differential",
                &format!("{name}, setup {number}"),
                format!("{} unexplained", faults.len()),
            );
        }
        let describe = |fault| format!("setup {number}, {setup:?}: {fault}");
        faults.iter().map(describe).inspect(|fault| eprintln!("{fault}")).collect::<Vec<_>>()
    });
    let faults = faults.concat();
    let summary =
        format!("{} setups, {} unexplained, in {:.0?}", selected.len(), faults.len(), start.elapsed());
    figure("differential", name, summary);
    assert!(faults.is_empty(), "rerun with OVERLAY_TEST_SETUPS=NUMBER,...: {}", faults.join("\n"));
}

/// The seed is fixed unless `OVERLAY_TEST_SEED` sets it.
fn random() -> Random {
    if env::var_os("OVERLAY_TEST_SEED").is_some() { Random::for_test("differential") } else { Random::new(1) }
}

#[test]
fn what_works_with_the_kernels_vxlan_works_with_ours() {
    let setups = setup::all_pairs(&mut random());
    run("veth", if full() { &setups } else { &setups[..SAMPLE] }, 4);
}

#[test]
fn bonds_and_vlans_work_too() {
    let netns = Netns::recreate("ovt-layered").expect("a namespace");
    let devices = ["bond9 type bond", "link bond9 vlan9 type vlan id 2", "dummy9 type dummy"];
    if devices.iter().any(|device| netns.ip(&format!("link add {device}")).is_err()) {
        let reason =
            "this kernel lacks bonding, 8021q or dummy; `cargo xtask test hosts --full` runs it in a VM";
        return skip("differential::bonds_and_vlans_work_too", reason);
    }
    run("bonds and VLANs", &setup::layered(&mut random(), if full() { LAYERED } else { 1 }), 1);
}
