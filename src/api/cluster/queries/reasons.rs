//! Builds the reasons in query results, without the process output that the caller may not see.

use super::digests::AgentDigest;
use crate::{
    agents::reasons::Reasons,
    api_types::ReplicaView,
    model::{Agent, text::without_output},
    request::context::RequestContext,
    security::Action,
    state::{ReplicaStatus, State},
    views,
};

/// Whether a caller may see the process output that reasons quote.
#[derive(Debug, Clone, Copy)]
pub(super) enum Output {
    Visible,
    Hidden,
}

impl Output {
    pub(super) fn for_caller(call: &RequestContext) -> Self {
        if call.caller.role.allows(Action::Write) {
            Self::Visible
        } else {
            Self::Hidden
        }
    }

    /// Returns `reason` as the caller may see it.
    pub(super) fn filter(self, reason: &str) -> String {
        match self {
            Self::Visible => reason.to_owned(),
            Self::Hidden => without_output(reason),
        }
    }
}

/// Explains the agents and replicas of one response.
pub(super) struct Explainer<'a> {
    state: &'a State,
    reasons: Reasons<'a>,
    output: Output,
}

impl<'a> Explainer<'a> {
    pub(super) fn new(state: &'a State, output: Output) -> Self {
        let reasons = Reasons::new(state);
        Self {
            state,
            reasons,
            output,
        }
    }

    /// The reason for an agent's state. Only its worst replica is read.
    pub(super) fn agent(&mut self, digest: &'a AgentDigest) -> String {
        let Some(status) = self.state.replica(digest.worst) else {
            return String::new();
        };
        let mut worst = self.view(status);
        self.reasons.of_agent(&digest.agent, &mut worst)
    }

    /// A replica's status, with the current reason if it is waiting.
    pub(super) fn replica(&mut self, agent: &'a Agent, status: ReplicaStatus) -> ReplicaView {
        let mut view = self.view(status);
        self.reasons.complete_replica(agent, &mut view);
        view
    }

    fn view(&self, status: ReplicaStatus) -> ReplicaView {
        let mut view = views::replica(status, self.state);
        view.reason = self.output.filter(&view.reason);
        view
    }
}
