//! Reduces several windows of a workload to a figure and its spread, and prints them.

use anyhow::Result;

use super::profile;

/// Windows per figure, after one warm-up window.
const WINDOWS: usize = 5;

/// Prints the figures of one mode. A window returns the cost of one operation.
#[derive(Clone, Copy)]
pub(super) struct Meter {
    pub(super) mode: &'static str,
    /// Whether each figure is also split by symbol.
    pub(super) profile: bool,
}

impl Meter {
    /// The cheapest window, because background activity can only add to the cost.
    pub(super) fn least(self, figure: &str, window: impl FnMut() -> Result<f64>) -> Result<()> {
        self.least_beyond(0.0, figure, window)
    }

    /// Like `least`, without the part of the cost that `generator` gives. The profile includes that part.
    pub(super) fn least_beyond(
        self,
        generator: f64,
        figure: &str,
        mut window: impl FnMut() -> Result<f64>,
    ) -> Result<()> {
        let costs: Vec<f64> = windows(&mut window)?.iter().map(|cost| cost - generator).collect();
        self.print(figure, minimum(&costs), &costs);
        self.print_profile(figure, minimum(&costs) + generator, window)
    }

    /// The mean, for consecutive windows of one stream: buffered data moves cost from one window to the next.
    pub(super) fn mean(self, figure: &str, mut window: impl FnMut() -> Result<f64>) -> Result<()> {
        let costs = windows(&mut window)?;
        // The windows are equally long, so the mean cost is the harmonic one.
        let mean = costs.len() as f64 / costs.iter().map(|cost| cost.recip()).sum::<f64>();
        self.print(figure, mean, &costs);
        self.print_profile(figure, mean, window)
    }

    fn print(self, figure: &str, cost: f64, costs: &[f64]) {
        println!("count: {}: {figure}: {cost:.0}", self.mode);
        println!("spread: {}: {figure}: {:.1}", self.mode, 100.0 * range(costs) / cost);
    }

    fn print_profile(self, figure: &str, cost: f64, mut window: impl FnMut() -> Result<f64>) -> Result<()> {
        if self.profile {
            for (symbol, percent) in profile::record(|| windows(&mut window).map(drop))? {
                println!("profile: {}: {figure} {symbol}: {:.0}", self.mode, cost * percent / 100.0);
            }
        }
        Ok(())
    }
}

/// The results of the windows after the warm-up.
pub(super) fn windows(mut window: impl FnMut() -> Result<f64>) -> Result<Vec<f64>> {
    window()?;
    (0..WINDOWS).map(|_| window()).collect()
}

pub(super) fn minimum(costs: &[f64]) -> f64 {
    costs.iter().copied().fold(f64::INFINITY, f64::min)
}

fn range(costs: &[f64]) -> f64 {
    costs.iter().copied().fold(f64::NEG_INFINITY, f64::max) - minimum(costs)
}
