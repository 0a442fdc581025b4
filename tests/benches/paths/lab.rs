//! The running modes and their traffic generators.

use std::{path::Path, time::Instant};

use anyhow::{Context as _, Result, bail};
use overlay_lab::traffic::{Figures, Pair};

use crate::{
    figures::{Placement, Probe},
    generator::Generator,
    modes::{self, Ends, Mode, SharedEngines},
    noise::NoiseMonitor,
    options::Load,
};

/// A mode and its traffic generators.
pub(crate) struct Lane {
    // Declared before `mode`, so that the traffic processes stop before their namespaces are deleted.
    cross_host: Pair,
    same_host: Option<Pair>,
    mode: Box<dyn Mode>,
    /// Replaces the client as the source of datagrams.
    generator: Option<Generator>,
    load: Load,
}

/// The modes, in the order of the report.
pub(crate) struct Lab {
    pub(crate) lanes: Vec<Lane>,
    /// Treats CPU time outside the lanes' workloads as noise.
    pub(crate) noise: NoiseMonitor,
}

impl Lab {
    pub(crate) fn start(names: &[&'static str], load: Load) -> Result<Self> {
        let program = std::env::current_exe().context("cannot find the path of this executable")?;
        let (mut lanes, mut shared) = (Vec::new(), SharedEngines::default());
        for name in names {
            let start = Instant::now();
            let lane = Lane::start(&program, name, load, &mut shared);
            lanes.push(lane.with_context(|| format!("cannot start mode {name}"))?);
            println!("started     {name}  {:.1} s", start.elapsed().as_secs_f64());
        }
        let pairs = lanes.iter().flat_map(|lane: &Lane| [Some(&lane.cross_host), lane.same_host.as_ref()]);
        let load = pairs.flatten().flat_map(Pair::processes).collect();
        Ok(Self { lanes, noise: NoiseMonitor::new(load) })
    }

    /// The indices of the lanes that support a probe.
    pub(crate) fn lanes_for(&self, probe: &'static Probe) -> impl Iterator<Item = usize> {
        (0..self.lanes.len()).filter(|lane| self.lanes[*lane].supports(probe))
    }
}

impl Lane {
    fn start(program: &Path, name: &str, load: Load, shared: &mut SharedEngines) -> Result<Self> {
        let mode = modes::start(name, shared)?;
        let pair = |ends: Ends| Pair::start(program, &ends.client, &ends.server, ends.to);
        let mut cross_host = pair(mode.cross_host())?;
        let same_host = mode.same_host().map(pair).transpose()?;
        let generator = match load {
            Load::Socket => None,
            Load::Xdp => Generator::new(&*mode, &mut cross_host).context("--load xdp")?,
        };
        Ok(Self { cross_host, same_host, mode, generator, load })
    }

    pub(crate) fn name(&self) -> &'static str {
        self.mode.name()
    }

    pub(crate) fn path(&self) -> String {
        self.mode.path()
    }

    /// Whether the mode supports the probe's placement.
    pub(crate) fn supports(&self, probe: &Probe) -> bool {
        match self.load {
            Load::Socket => probe.placement == Placement::CrossHost || self.same_host.is_some(),
            Load::Xdp => self.generator.is_some(),
        }
    }

    /// Runs one window. Fails if the traffic did not take the mode's path.
    pub(crate) fn window(&mut self, probe: &Probe) -> Result<Figures> {
        let name = self.name();
        let context = || format!("{}, mode {name}", probe.name);
        let before = self.mode.path_packets().with_context(context)?;
        let pair = match probe.placement {
            Placement::CrossHost => &mut self.cross_host,
            Placement::SameHost => self.same_host.as_mut().context("the mode has no same-host containers")?,
        };
        let figures = match &mut self.generator {
            Some(generator) => generator.window(pair, probe.window),
            None => pair.window(probe.window),
        };
        let figures = figures.with_context(context)?;
        let passed = self.mode.path_packets().with_context(context)?.saturating_sub(before);
        if probe.placement == Placement::CrossHost {
            check_path(passed, probe.min_path_packets(&figures), &self.path()).with_context(context)?;
        }
        Ok(figures)
    }
}

/// Fails if the path's counter increased by less than the traffic requires.
fn check_path(passed: u64, min_packets: u64, path: &str) -> Result<()> {
    if passed < min_packets {
        bail!(
            "the traffic did not take the expected path ({path}): {passed} packets were counted on it, at least {min_packets} were sent"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_on_a_different_path_is_an_error() {
        assert!(check_path(10, 10, "eth0 - eth0").is_ok());
        let error = check_path(9, 10, "eth0 - eth0").expect_err("one is missing");
        assert!(error.to_string().contains("did not take the expected path (eth0 - eth0)"), "{error}");
    }
}
