//! Gives the same generated Services to kube-proxy and to our agent, and compares what clients and backends see.

mod batch;
mod compare;
mod fields;
mod intended;
mod observe;
mod site;
mod spec;

use std::{collections::BTreeMap, time::Instant};

use anyhow::{Context as _, Result, bail, ensure};
use overlay_lab::{figure, first_seed, full, kubernetes::kube_proxy, map_parallel, raise_file_limit};
use overlay_tests::support::forwarded;

use self::{
    batch::Batch,
    compare::compare,
    intended::INTENDED,
    observe::{Observation, observe},
    site::{ComparedCluster, Setup, XDP_NODE},
};

const NAME: &str = "differential::services_behave_as_with_kube_proxy";

#[test]
fn services_behave_as_with_kube_proxy() -> Result<()> {
    let Some(program) = kube_proxy(NAME) else { return Ok(()) };
    // Every request that waits for its timeout holds a socket.
    raise_file_limit();
    let first = first_seed();
    let (setups, batches) = if full() { (&Setup::ALL[..], 50) } else { (&Setup::ALL[..4], 1) };
    let sites = map_parallel(setups, setups.len(), |setup| ComparedCluster::start(*setup, &program));
    let sites = sites.into_iter().collect::<Result<Vec<_>>>()?;

    let (start, mut probes, mut failed, mut explained) =
        (Instant::now(), 0, BTreeMap::new(), BTreeMap::new());
    for seed in (0..batches).map(|index| first.wrapping_add(index)) {
        let batch = Batch::generate(seed);
        let seen = map_parallel(&sites, sites.len(), |site| observe(site, &batch));
        let seen = seen.into_iter().collect::<Result<Vec<_>>>().with_context(|| format!("seed {seed}"))?;
        probes += batch.probes.len();
        for (site, ours) in sites.iter().zip(&seen).skip(1) {
            for difference in compare(&batch, site.setup, &seen[0], ours) {
                if let Some(row) = difference.intended {
                    *explained.entry(row).or_insert(0) += 1;
                } else {
                    println!("seed {seed}, {:?}: {}", site.setup, difference.text);
                    *failed.entry(seed).or_insert(0) += 1;
                }
            }
        }
        if full() {
            println!("compared seed {seed}");
        }
        if seed == first && failed.is_empty() {
            detects_a_missing_endpoint(&sites[1], batch, &seen[0])?;
        }
    }
    figure(NAME, "probes in each cluster", format!("{probes} in {:.0?}", start.elapsed()));
    figure(NAME, "intended differences", explained.values().sum::<usize>());
    let unexplained: usize = failed.values().sum();
    figure(NAME, "unexplained differences", unexplained);
    if let Some(seed) = failed.keys().next() {
        sites[1..].iter().try_for_each(ComparedCluster::print_drops)?;
        bail!(
            "{unexplained} unexplained differences; resume with `cargo xtask test kube-proxy --seed {seed}`"
        );
    }
    fields::compare(&sites[0], &sites[1])?;
    let by_xdp = forwarded(&sites[1].cluster.lab.hosts[XDP_NODE], "xdp_tx");
    figure(NAME, "packets balanced by XDP", by_xdp);
    ensure!(by_xdp > 0, "no probe was balanced by XDP");
    for row in INTENDED.iter().filter(|_| full()) {
        ensure!(explained.contains_key(row.case), "no probe showed the intended difference {:?}", row.case);
    }
    sites[1..].iter().try_for_each(ComparedCluster::check_health)
}

/// The positive control: repeats a batch in one cluster, with one endpoint of one Service left out.
fn detects_a_missing_endpoint(
    site: &ComparedCluster,
    mut batch: Batch,
    reference: &[Observation],
) -> Result<()> {
    let balanced = batch.probes.iter().zip(reference).find_map(|(probe, seen)| {
        let second = seen.new[0].iter().filter_map(observe::Seen::backend).nth(1)?;
        (!batch.services[probe.service].before.affinity).then_some((probe.service, second))
    });
    let (service, backend) = balanced.context("no probe reached two backends")?;
    batch.services[service].before.endpoints.retain(|(place, _)| *place != backend);
    batch.move_to_spare_addresses();
    let differences = compare(&batch, site.setup, reference, &observe(site, &batch)?);
    let mut unexplained = differences.iter().filter(|difference| difference.intended.is_none());
    ensure!(
        unexplained.any(|difference| batch.probes[difference.probe].service == service),
        "the comparison did not detect that {backend:?} was left out"
    );
    Ok(())
}
