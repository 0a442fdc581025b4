//! Holds all findings, and decides which of them `status` shows, with which severity and which remedy.

use std::{collections::BTreeMap, time::Duration};

use overlay_model::problem::{Finding, ProblemCode, Setup, Severity, StatusCode};

/// Who reports a finding. A source replaces only its own findings, so no finding hides an independent one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::agent) enum Source {
    /// The cluster and the underlay, as the agent's state has them.
    State,
    Engine,
    StateFiles,
    /// The check of a manager that looks for this kind of problem.
    Check(StatusCode),
    /// A client of the API, such as the Docker driver.
    Plugin,
    Datapath,
    Tasks,
    Schedule,
    Nodes,
    Networks,
    Policies,
    Edits,
    Dns,
    Services,
    Flows,
}

/// A part that waits is only a symptom: any other problem says more about the cause.
const SYMPTOM: StatusCode = StatusCode::Released(ProblemCode::FallingBehind);
/// A symptom is shown once it is older than this.
const SYMPTOM_DELAY: Duration = Duration::from_secs(10);

/// The findings of each source. A finding's message names its subject, and tells it from the others of that source.
#[derive(Default)]
pub(in crate::agent) struct Registry(BTreeMap<Source, Vec<Finding>>);

impl Registry {
    /// Replaces the findings of a source.
    pub(in crate::agent) fn replace(
        &mut self,
        source: Source,
        findings: impl IntoIterator<Item = impl Into<Finding>>,
    ) {
        let own = self.0.entry(source).or_default();
        own.clear();
        for finding in findings.into_iter().map(Into::into) {
            if !own.contains(&finding) {
                own.push(finding);
            }
        }
    }

    pub(super) fn of(&self, source: &Source) -> &[Finding] {
        self.0.get(source).map_or(&[], Vec::as_slice)
    }

    /// The findings that degrade the node.
    pub(in crate::agent) fn problems(&self, setup: Setup) -> Vec<Finding> {
        let all = self.worded(setup).filter(|it| it.code.severity() != Severity::Note);
        let (mut symptoms, causes): (Vec<_>, Vec<_>) = all.partition(|it| it.code == SYMPTOM);
        symptoms.retain(|it| it.age > SYMPTOM_DELAY);
        if causes.is_empty() { symptoms } else { causes }
    }

    /// The findings that leave the node healthy.
    pub(in crate::agent) fn notes(&self, setup: Setup) -> Vec<Finding> {
        self.worded(setup).filter(|it| it.code.severity() == Severity::Note).collect()
    }

    /// All findings, each with the remedy for this kind of installation.
    fn worded(&self, setup: Setup) -> impl Iterator<Item = Finding> {
        self.0.values().flatten().cloned().map(move |finding| {
            match finding.code.released().and_then(|code| setup.remedy(code)) {
                Some(fix) => finding.with_fix(fix),
                None => finding,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::problem::{ExtendedCode, Problem};

    use super::*;

    #[test]
    fn any_two_independent_causes_both_appear() {
        let all = |subject: &'static str| {
            let released = ProblemCode::ALL.map(|code| Finding::from(Problem::new(code, subject)));
            released
                .into_iter()
                .chain(ExtendedCode::ALL.map(|code| Finding::new(code, subject)))
                .filter(|it| it.code != SYMPTOM)
        };
        let count =
            |registry: &Registry| registry.problems(Setup::File).len() + registry.notes(Setup::File).len();
        for first in all("first") {
            for second in all("second") {
                let mut registry = Registry::default();
                registry.replace(Source::Plugin, [first.clone(), second.clone(), first.clone()]);
                assert_eq!(count(&registry), 2);
                registry.replace(Source::Plugin, [first.clone()]);
                assert_eq!(count(&registry), 1);
                registry.replace(Source::Engine, [second]);
                assert_eq!(count(&registry), 2);
            }
        }
    }
}
