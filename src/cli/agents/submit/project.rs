//! What the spec of a project inherits from the agent that it replaces.

use crate::{
    model::{AgentSpec, Bundles, Labels},
    project::{directory::git::DIRTY, drafts::SOURCE_LABEL},
};

pub(super) fn successor(mut spec: AgentSpec, current: &AgentSpec) -> AgentSpec {
    // Commits and checkouts that do not touch the code would otherwise push working generations out of the history.
    if let (Some(new), Some(old)) = (&mut spec.bundles, &current.bundles)
        && new.ids().eq(old.ids())
    {
        let is_clean = |bundles: &Bundles| bundles.git_commit.as_ref().is_some_and(|id| !id.ends_with(DIRTY));
        if is_clean(old) || !is_clean(new) {
            new.git_commit.clone_from(&old.git_commit);
        }
        let others = spec.labels.iter().filter(|(key, _)| *key != SOURCE_LABEL);
        let source = current.labels.iter().filter(|(key, _)| *key == SOURCE_LABEL);
        let pairs = others
            .chain(source)
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        spec.labels = Labels::lenient(pairs).0;
    }
    spec
}
