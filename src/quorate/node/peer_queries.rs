//! What this manager holds beside the state, and the way to what the others hold.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use futures::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{
    api::PeerQueries,
    control::EngineTrips,
    model::{ContainerId, ManagerId, Neighbours, RoundTrip, SampleHistory, SettingsReport, Timestamp},
    peers::{ConnectionKind, PeerRequest, PeerResponses, Peers, QuestionId},
    session::{Samples, SessionRegistry, Streams},
};

/// For each manager to answer, a connection included.
const ANSWER: Duration = Duration::from_secs(1);

/// Requests a manager's samples of a container, from a given time on.
#[derive(Debug, Serialize, Deserialize)]
struct SamplesRequest {
    container: ContainerId,
    since: Timestamp,
}

impl PeerRequest for SamplesRequest {
    const ID: QuestionId = QuestionId(51);
    type Answer = SampleHistory;
}

/// Requests a manager's view of its neighbours.
#[derive(Debug, Serialize, Deserialize)]
struct NeighboursRequest;

impl PeerRequest for NeighboursRequest {
    const ID: QuestionId = QuestionId(52);
    type Answer = Neighbours;
}

/// Requests how a manager's configuration relates to the cluster's settings.
#[derive(Debug, Serialize, Deserialize)]
struct SettingsRequest;

impl PeerRequest for SettingsRequest {
    const ID: QuestionId = QuestionId(59);
    type Answer = SettingsReport;
}

/// What this manager holds.
#[derive(Debug)]
pub(super) struct Local {
    pub samples: Arc<Samples>,
    pub roster: Arc<SessionRegistry>,
    pub streams: Arc<Streams>,
    pub engines: Arc<EngineTrips>,
    pub settings: ArcSwap<SettingsReport>,
    /// Why this manager cannot adopt containers although its settings enable that.
    pub adoption_problem: watch::Sender<Option<String>>,
    /// The architecture of the binary that it installs in containers.
    pub runner_architecture: watch::Sender<Option<&'static str>>,
    peers: Peers,
}

impl Local {
    /// From here on other managers are answered.
    pub fn start(peers: Peers) -> Arc<Self> {
        let roster = Arc::<SessionRegistry>::default();
        let local = Arc::new(Self {
            samples: Arc::default(),
            streams: Streams::start(roster.clone(), peers.clone()),
            roster,
            engines: Arc::default(),
            settings: ArcSwap::default(),
            adoption_problem: watch::Sender::default(),
            runner_architecture: watch::Sender::default(),
            peers: peers.clone(),
        });
        peers.answer(ConnectionKind::FORWARD, &local, |local, _, ask: SamplesRequest| async move {
            Ok(local.samples.history(ask.container, ask.since))
        });
        peers.answer(
            ConnectionKind::FORWARD,
            &local,
            |local, _, NeighboursRequest| async move { Ok(local.neighbours_here()) },
        );
        peers.answer(
            ConnectionKind::FORWARD,
            &local,
            |local, _, SettingsRequest| async move { Ok(SettingsReport::clone(&local.settings.load())) },
        );
        local
    }
}

impl PeerQueries for Local {
    fn samples_of(
        &self,
        managers: BTreeSet<ManagerId>,
        container: ContainerId,
        since: Timestamp,
    ) -> BoxFuture<'_, PeerResponses<SampleHistory>> {
        let (me, question) = (self.peers.me().id, SamplesRequest { container, since });
        async move {
            let others = managers.iter().copied().filter(|id| *id != me);
            let mut answers = self.peers.ask_each(others, &question, ANSWER).await;
            if managers.contains(&me) {
                answers
                    .answered
                    .insert(me, self.samples.history(container, since));
            }
            answers
        }
        .boxed()
    }

    fn neighbours_here(&self) -> Neighbours {
        let managers = self.peers.round_trips().into_iter();
        let engines = self.engines.all().into_iter();
        Neighbours {
            managers: managers
                .map(|(id, trip)| (id, trip.map(RoundTrip::from)))
                .collect(),
            engines: engines.map(|(id, took)| (id, RoundTrip::from(took))).collect(),
            sessions: self.roster.open(),
        }
    }

    fn runner_architecture(&self) -> Option<&'static str> {
        *self.runner_architecture.borrow()
    }

    fn has_settings_problem(&self) -> bool {
        self.settings.load().problem.is_some()
    }

    fn adoption_problem(&self) -> Option<String> {
        self.adoption_problem.borrow().clone()
    }

    fn neighbours_of_others(&self) -> BoxFuture<'_, PeerResponses<Neighbours>> {
        self.peers.ask_others(&NeighboursRequest, ANSWER).boxed()
    }

    fn settings_reports(&self) -> BoxFuture<'_, BTreeMap<ManagerId, SettingsReport>> {
        async move {
            let mut reports = self.peers.ask_others(&SettingsRequest, ANSWER).await.answered;
            reports.insert(self.peers.me().id, SettingsReport::clone(&self.settings.load()));
            reports
        }
        .boxed()
    }
}
