//! Loads programs in a thread. The verifier takes seconds on a busy host, and the tables must keep changing meanwhile.

use std::{
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use overlay_model::{datapath::DatapathError, tables::Program};
use tokio::sync::oneshot::{Receiver, channel, error::TryRecvError};

use super::{
    Bpf, TraceReader,
    errors::failed,
    growth::Replacement,
    stage::{self, Stage},
};

/// How long a failure stands: shorter than the interval of the audit, which retries.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(3);

pub(super) type Loaded = Result<Option<TraceReader>, DatapathError>;

/// What programs are loaded for.
pub(super) enum Purpose {
    /// A set with larger maps.
    Growth(Replacement),
    /// A set with the other variant of the programs, or with other capacities for translation.
    Variant(Replacement),
    /// One more program for the set in use.
    Program(Program),
}

/// Runs one load at a time.
#[derive(Default)]
pub(super) struct Loader {
    /// Tells the agent that a load has ended. Without it, the caller's thread loads.
    wake: Option<Arc<dyn Fn() + Send + Sync>>,
    running: Option<Running>,
    failures: Vec<Failure>,
}

struct Running {
    purpose: Purpose,
    result: Receiver<Loaded>,
}

struct Failure {
    program: Program,
    at: Instant,
    reason: String,
}

impl Loader {
    pub(super) const fn is_busy(&self) -> bool {
        self.running.is_some()
    }

    /// Takes the result of the running load, if that has ended and `is_wanted`.
    pub(super) fn take(&mut self, is_wanted: fn(&Purpose) -> bool) -> Option<(Purpose, Loaded)> {
        let running = self.running.as_mut().filter(|running| is_wanted(&running.purpose))?;
        let loaded = match running.result.try_recv() {
            Ok(loaded) => loaded,
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Closed) => {
                Err(DatapathError::NotLoaded { reason: "the loader has crashed".into() })
            }
        };
        Some((self.running.take()?.purpose, loaded))
    }

    pub(super) fn wake(&self) {
        if let Some(wake) = &self.wake {
            wake();
        }
    }
}

impl Bpf {
    /// From now on, a step that needs new programs fails with `DatapathError::Loading`. After each call of `wake`, call
    /// `finish_load` and repeat such steps.
    pub fn load_in_background(&mut self, wake: impl Fn() + Send + Sync + 'static) {
        self.loader.wake = Some(Arc::new(wake));
    }

    /// Puts the programs to use that steps were waiting for. After a failure, those steps report it.
    pub fn finish_load(&mut self) {
        if let Some((purpose, loaded)) = self.loader.take(|purpose| !matches!(purpose, Purpose::Variant(_))) {
            let _recorded_for_the_steps = self.finish(purpose, loaded);
        }
    }

    /// Loads a program unless the set in use has it.
    pub(super) fn ensure_loaded(&mut self, program: Program) -> Result<(), DatapathError> {
        if self.pins.progs(self.stage.progs()).join(program.name()).exists() {
            return Ok(());
        }
        self.loader.failures.retain(|failure| failure.at.elapsed() < RETRY_DELAY);
        if let Some(Failure { reason, .. }) =
            self.loader.failures.iter().find(|failure| failure.program == program)
        {
            return Err(DatapathError::NotLoaded { reason: reason.clone() });
        }
        let (pins, stage, options) = (Arc::clone(&self.pins), self.stage, self.options);
        self.load(Purpose::Program(program), move || {
            stage::add(&pins, stage, &options, program).map(|()| None)
        })
    }

    /// Runs `work` and puts its programs to use, or starts it and fails with `DatapathError::Loading`.
    pub(super) fn load(
        &mut self,
        purpose: Purpose,
        work: impl FnOnce() -> Loaded + Send + 'static,
    ) -> Result<(), DatapathError> {
        // No change takes effect before a staged set is complete, so it delays none.
        let (Some(wake), Stage::Committed) = (self.loader.wake.clone(), self.stage) else {
            return self.finish(purpose, work());
        };
        if !self.loader.is_busy() {
            let (sender, result) = channel();
            let spawned = thread::Builder::new().name("load".into()).spawn(move || {
                let _agent_may_have_stopped = sender.send(work());
                wake();
            });
            spawned.map_err(failed("start a thread"))?;
            self.loader.running = Some(Running { purpose, result });
        }
        Err(DatapathError::Loading)
    }

    pub(super) fn finish(&mut self, purpose: Purpose, loaded: Loaded) -> Result<(), DatapathError> {
        match purpose {
            Purpose::Growth(replacement) => self.finish_growth(&replacement, loaded),
            Purpose::Variant(replacement) => self.finish_switch(&replacement, loaded),
            Purpose::Program(program) => loaded.map(drop).inspect_err(|error| {
                self.loader.failures.push(Failure { program, at: Instant::now(), reason: error.to_string() });
            }),
        }
    }
}
