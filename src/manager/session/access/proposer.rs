//! Proposes commands on behalf of a session's runner, within that runner's rate limits.

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use smol_str::SmolStr;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{admit, limits::RunnerLimits};
use crate::{
    command::{
        AgentCommand, Command, ContainerCommand, DenialReason, HubCommand, MigrationCommand, Principal, Reply,
    },
    consensus::{Consensus, DEADLINE, ProposeError},
    model::{ContainerId, PlacementId, session::PlacementReport},
    session::{Core, agents::report_window::ReportWindow, connection::outbox::Answer},
    task::spawn_boxed,
};

/// Between attempts to propose.
const PAUSE: Duration = Duration::from_millis(100);

/// Proposes commands on behalf of one runner process of a container.
#[derive(Clone)]
pub(in crate::session) struct RunnerProposer {
    consensus: Consensus,
    pub container: ContainerId,
    pub boot: u64,
    by: Principal,
    /// The runner's rate limits.
    pub allowance: Arc<RunnerLimits>,
}

impl RunnerProposer {
    pub(in crate::session) fn new(
        core: &Core,
        allowance: Arc<RunnerLimits>,
        container: ContainerId,
        boot: u64,
        from: IpAddr,
    ) -> Self {
        Self {
            consensus: core.consensus.clone(),
            container,
            boot,
            by: Principal::Runner { container, from },
            allowance,
        }
    }

    /// Proposes once.
    pub(in crate::session) fn propose(&self, command: Command) -> BoxFuture<'static, Answer> {
        let author = self.clone();
        Box::pin(async move {
            author.allowance.afford(&command).await;
            author.try_once(command).await
        })
    }

    /// Proposes status reports once, when the window has room for them.
    pub(in crate::session) fn propose_reports(
        &self,
        reports: Vec<PlacementReport>,
        window: ReportWindow,
    ) -> BoxFuture<'static, Answer> {
        let (author, count) = (self.clone(), reports.len());
        // Spawned, so that the permit is released even while the session is handling a frame.
        let task = AbortOnDropHandle::new(spawn_boxed(async move {
            let command = author.report(reports);
            author.allowance.afford(&command).await;
            let _permit = window.admit(count).await;
            let answer = author.try_once(command).await;
            if let Ok(reply) = &answer {
                // The reply is the leader's. A follower that applies more slowly must slow down its own sessions.
                let _ = author
                    .consensus
                    .at_least(reply.revision, Instant::now() + DEADLINE)
                    .await;
            }
            answer
        }));
        Box::pin(async move {
            task.await
                .unwrap_or_else(|error| Err(ProposeError::Unknown(error.to_string())))
        })
    }

    async fn try_once(&self, command: Command) -> Answer {
        self.consensus.propose(self.by.clone(), None, command).await
    }

    /// Proposes until there is an answer; the caller sets the bound. Only for commands that may be repeated.
    pub(in crate::session) async fn insist(&self, command: &Command) -> Reply {
        self.allowance.afford(command).await;
        loop {
            match self.try_once(command.clone()).await {
                Ok(reply) => return reply,
                Err(error) => {
                    let _ = admit::unanswered(&error);
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Puts a refusal into the audit, unless this runner has had too many of them lately. It is refused either way.
    pub(in crate::session) fn note_refusal(
        &self,
        placement: PlacementId,
        offence: DenialReason,
        target: Option<SmolStr>,
    ) -> Option<impl Future<Output = ()> + use<>> {
        self.allowance.may_note_refusal().then_some(())?;
        tracing::warn!(container = %self.container, %placement, target = target.as_deref(), "{}", offence.operation());
        let noting = self.propose(Command::Hub(HubCommand::NoteRefusal {
            placement,
            offence,
            target,
        }));
        Some(async move {
            if let Err(error) = noting.await {
                tracing::warn!(%error, "a denied request may be missing from the audit log");
            }
        })
    }

    /// What the runner observed of placements, in a form that every manager of the cluster can decode.
    pub(in crate::session) fn report(&self, mut reports: Vec<PlacementReport>) -> Command {
        if !self.consensus.state().is_v5() {
            reports = reports.into_iter().map(PlacementReport::into_sentences).collect();
        }
        Command::Agent(AgentCommand::Report {
            container: self.container,
            boot: self.boot,
            reports,
        })
    }

    /// That the runner has answered while another start wanted its place.
    pub(in crate::session) fn expose(&self, rival: u64) -> Command {
        Command::Container(ContainerCommand::Expose {
            id: self.container,
            boot: self.boot,
            rival,
        })
    }

    /// That the runner has stopped its agents and leaves.
    pub(in crate::session) fn leave(&self) -> Command {
        Command::Container(ContainerCommand::Leave {
            id: self.container,
            boot: self.boot,
        })
    }

    /// That the runner is to end, and wants its replicas moved before.
    pub(in crate::session) fn drain(&self) -> Command {
        Command::Migration(MigrationCommand::DrainOwn {
            id: self.container,
            boot: self.boot,
        })
    }

    /// That the runner was sent away for what it did.
    pub(in crate::session) fn cut_off(&self, reason: &str) -> Command {
        Command::Container(ContainerCommand::CutOff {
            id: self.container,
            boot: self.boot,
            reason: reason.to_owned(),
        })
    }
}
