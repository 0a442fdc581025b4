//! Compares the observations of two clusters. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

use overlay_lab::kubernetes::Outcome;

use super::{
    batch::{Batch, Probe},
    intended::{Aspect, Case, INTENDED},
    observe::{Observation, Seen},
    site::{Place, Setup},
};

pub(super) struct Difference {
    pub(super) probe: usize,
    /// The row of [`INTENDED`] that explains it.
    pub(super) intended: Option<&'static str>,
    pub(super) text: String,
}

pub(super) fn compare(
    batch: &Batch,
    setup: Setup,
    reference: &[Observation],
    ours: &[Observation],
) -> Vec<Difference> {
    let mut differences = Vec::new();
    for (index, probe) in batch.probes.iter().enumerate() {
        let service = &batch.services[probe.service];
        for (phase, aspect) in
            aspects(probe, &reference[index], &reference[probe.twin.unwrap_or(index)], &ours[index])
        {
            // Another port makes other endpoints, and either side may or may not pick the same pod again.
            let has_new_port =
                service.after.as_ref().is_some_and(|after| after.target_port != service.before.target_port);
            if phase == 1
                && has_new_port
                && matches!(&aspect, Aspect::Affinity { ours: both } if *both != ours[index].new[1])
            {
                continue;
            }
            let spec = if phase == 0 { Some(&service.before) } else { service.after.as_ref() };
            let case = Case {
                setup,
                probe,
                entry: batch.entry(probe),
                before: &service.before,
                spec,
                aspect: &aspect,
            };
            let intended = INTENDED.iter().find(|row| (row.applies)(&case)).map(|row| row.case);
            if intended.is_none() && is_loss_in_reference(&aspect) {
                continue;
            }
            let (when, Probe { client, frontend, protocol, family, size, .. }) =
                (["before", "after"][phase], probe);
            let text = format!(
                "probe {index}, {client:?} to {frontend:?} on node {}, {protocol:?}, {family:?}, {size} bytes, {when} the \
                 change: {aspect}\n    before: {:?}\n    after: {:?}",
                case.entry, service.before, service.after
            );
            differences.push(Difference { probe: index, intended, text });
        }
    }
    differences
}

/// Whether both clusters reached the same backends, and only the reference also had a timeout.
fn is_loss_in_reference(aspect: &Aspect) -> bool {
    let Aspect::Outcomes { kube_proxy, ours } = aspect else { return false };
    let mut answered = kube_proxy.clone();
    answered.remove(&Seen::Failed(Outcome::TimedOut));
    ours.iter().all(|seen| seen.backend().is_some()) && outcomes(&answered) == outcomes(ours)
}

/// The aspects in which a probe differs, each with its phase. `eligible` is the reference without session affinity.
fn aspects(
    probe: &Probe,
    reference: &Observation,
    eligible: &Observation,
    ours: &Observation,
) -> Vec<(usize, Aspect)> {
    let mut found = Vec::new();
    for phase in 0..2 {
        let (mut expected, seen) = (eligible.new[phase].clone(), &ours.new[phase]);
        // With affinity, any one of the eligible backends is right.
        if probe.twin.is_some() && seen.len() == 1 && outcomes(seen).is_subset(&outcomes(&expected)) {
            expected.retain(|one| outcomes(seen).contains(&outcome(one)));
        } else if probe.twin.is_some() && backends(seen).len() > backends(&reference.new[phase]).len().max(1)
        {
            found.push((phase, Aspect::Affinity { ours: seen.clone() }));
        }
        found.extend(new_connections(&expected, seen).into_iter().map(|aspect| (phase, aspect)));
    }
    if probe.twin.is_some() && lost_affinity(ours, eligible) && !lost_affinity(reference, eligible) {
        found.push((1, Aspect::Affinity { ours: &ours.new[0] | &ours.new[1] }));
    }
    let continued = unequal(&eligible.continued, &ours.continued)
        .map(|(backend, kube_proxy, ours)| Aspect::Continued { backend, kube_proxy, ours });
    let ended = unequal(&eligible.ended, &ours.ended)
        .map(|both| Aspect::Ending(format!("{:?}: {both:?}", probe.ending)));
    let reopened = unequal(&eligible.reopened, &ours.reopened)
        .map(|(_, kube_proxy, ours)| Aspect::Reopened { kube_proxy, ours });
    found.extend(continued.chain(ended).chain(reopened).map(|aspect| (1, aspect)));
    found
}

fn new_connections(reference: &BTreeSet<Seen>, ours: &BTreeSet<Seen>) -> Vec<Aspect> {
    let mut found = Vec::new();
    if outcomes(reference) != outcomes(ours) {
        found.push(Aspect::Outcomes { kube_proxy: reference.clone(), ours: ours.clone() });
    }
    for (expected, seen) in
        reference.iter().flat_map(|expected| ours.iter().map(move |seen| (expected, seen)))
    {
        if let (&Seen::Answered(backend, kube_proxy), &Seen::Answered(same, ours)) = (expected, seen)
            && backend == same
            && kube_proxy != ours
        {
            found.push(Aspect::Source { backend, kube_proxy, ours });
        }
    }
    found
}

/// Whether the client got another backend after the change, although its first one stayed eligible.
fn lost_affinity(seen: &Observation, eligible: &Observation) -> bool {
    let [first, second] = seen.new.each_ref().map(backends);
    !first.is_empty() && !second.is_empty() && first.is_subset(&backends(&eligible.new[1])) && first != second
}

/// The backend or the failure, without the source address.
fn outcome(seen: &Seen) -> Result<Place, &Seen> {
    seen.backend().ok_or(seen)
}

fn outcomes(seen: &BTreeSet<Seen>) -> BTreeSet<Result<Place, &Seen>> {
    seen.iter().map(outcome).collect()
}

fn backends(seen: &BTreeSet<Seen>) -> BTreeSet<Place> {
    seen.iter().filter_map(Seen::backend).collect()
}

/// The backends that both clusters reached, and whose values differ.
fn unequal<T: Clone + Debug + PartialEq>(
    reference: &BTreeMap<Place, T>,
    ours: &BTreeMap<Place, T>,
) -> impl Iterator<Item = (Place, T, T)> {
    let both = reference
        .iter()
        .filter_map(|(backend, value)| Some((*backend, value.clone(), ours.get(backend)?.clone())));
    both.filter(|(_, reference, ours)| reference != ours)
}
