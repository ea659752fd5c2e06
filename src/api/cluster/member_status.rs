//! Reports the current status of all managers: the manager that serves a status request polls the others.
//!
//! Raft's view of the managers is meant for decisions, and lags on purpose. A new leader has not heard from any manager yet, and
//! a dead manager counts as healthy for two more seconds. That view is therefore used only for a manager that neither responds
//! in time nor is known to be unreachable.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::{sync::Mutex, time::Instant};

use crate::{
    Deps, PeerQueries,
    api_types::{DiskView, ManagerView},
    blobs::{BlobCounts, Blobs},
    consensus::{Consensus, ManagerStatus, Status},
    model::{ManagerId, Revision, Timestamp, named::named},
    otlp,
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId, RequestError},
    security::{Credentials, Leaf},
};

/// For a manager to answer. A longer silence would make `peers` drop a connection that others share.
const ANSWER: Duration = Duration::from_millis(250);

/// For one that is not healthy and has let [`ANSWER`] pass within [`REMEMBERED`]: it must not hold up every call.
const BRIEFLY: Duration = Duration::from_millis(20);
const REMEMBERED: Duration = Duration::from_secs(3);

/// Requests a manager's report of its own status.
#[derive(Debug, Serialize, Deserialize)]
struct MemberReportRequest;

impl PeerRequest for MemberReportRequest {
    const ID: QuestionId = QuestionId(60);
    type Answer = Report;
}

/// What a manager says of itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
struct Report {
    release: String,
    applied: Revision,
    led: bool,
    certificate_ends_at: Timestamp,
    /// Free bytes, and all.
    disk: Option<(u64, u64)>,
    short: Option<String>,
    blobs: Option<BlobCounts>,
    #[serde(default)]
    adoption_problem: Option<String>,
    #[serde(default)]
    export_problems: Vec<String>,
}

named!(Report, omit & []);

/// The result of polling one manager.
#[derive(Debug, Clone)]
enum PollResult {
    Said(Report),
    /// There is no connection to the manager.
    Away,
    /// The manager is slow, or does not support the request.
    Nothing,
}

/// The last time that all were asked.
#[derive(Debug, Default)]
struct Round {
    began: Option<Instant>,
    heard: BTreeMap<ManagerId, PollResult>,
    /// When each one last let all of its time pass.
    silent: BTreeMap<ManagerId, Instant>,
}

/// Polls the other managers for their status, and responds to their polls.
pub(crate) struct MemberStatusPoller {
    consensus: Consensus,
    credentials: Arc<Credentials>,
    blobs: Arc<Blobs>,
    peers: Peers,
    peer_queries: Arc<dyn PeerQueries>,
    last: Mutex<Round>,
}

impl MemberStatusPoller {
    /// From here on other managers are answered.
    pub(crate) fn start(
        Deps {
            consensus,
            credentials,
            blobs,
            peers,
            peer_queries,
            ..
        }: Deps,
    ) -> Arc<Self> {
        let roll = Arc::new(Self {
            consensus,
            credentials,
            blobs,
            peers: peers.clone(),
            peer_queries,
            last: Mutex::default(),
        });
        peers.answer(
            ConnectionKind::FORWARD,
            &roll,
            |roll, _, MemberReportRequest| async move { Ok(roll.report()) },
        );
        roll
    }

    /// The status, and its managers as they are after this call began.
    pub(crate) async fn take(&self) -> (Status, Vec<ManagerView>) {
        let mut heard = self.round().await;
        let status = self.consensus.status();
        heard.insert(status.id, PollResult::Said(self.report()));
        let views = status.managers.values().map(|manager| {
            let heard = heard.remove(&manager.id).unwrap_or(PollResult::Nothing);
            view(manager, status.leader, heard)
        });
        let views = views.collect();
        (status, views)
    }

    fn report(&self) -> Report {
        let vitals = self.consensus.vitals();
        Report {
            release: env!("CARGO_PKG_VERSION").into(),
            applied: self.consensus.state().revision(),
            led: vitals.led,
            certificate_ends_at: self.credentials.with_leaf(Leaf::not_after).into(),
            disk: vitals.disk.map(|disk| (disk.free, disk.size)),
            short: vitals.short,
            blobs: Some(self.blobs.counts()),
            adoption_problem: self.peer_queries.adoption_problem(),
            export_problems: otlp::problems(),
        }
    }

    /// One round is under way at a time, and all who waited for it share the next: callers can't flood the managers.
    async fn round(&self) -> BTreeMap<ManagerId, PollResult> {
        let arrived = Instant::now();
        let mut last = self.last.lock().await;
        if last.began.is_some_and(|began| began > arrived) {
            return last.heard.clone();
        }
        let (began, status) = (Instant::now(), self.consensus.status());
        last.silent.retain(|_, at| at.elapsed() < REMEMBERED);
        let others = status.managers.values().filter(|other| other.id != status.id);
        let asked = others.map(|other| {
            let is_silent = !other.healthy && last.silent.contains_key(&other.id);
            self.ask(other.id, if is_silent { BRIEFLY } else { ANSWER })
        });
        let asked: Vec<_> = asked.collect();
        let heard: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
        for (id, heard) in &heard {
            if matches!(heard, PollResult::Nothing) {
                last.silent.entry(*id).or_insert(began);
            } else {
                last.silent.remove(id);
            }
        }
        (last.began, last.heard) = (Some(began), heard.clone());
        heard
    }

    async fn ask(&self, id: ManagerId, limit: Duration) -> (ManagerId, PollResult) {
        let began = Instant::now();
        let heard = match self.peers.ask_aside(id, &MemberReportRequest, limit).await {
            Ok(report) => PollResult::Said(report),
            Err(RequestError::Refused(_)) => PollResult::Nothing,
            Err(RequestError::Lost(_)) if began.elapsed() >= limit => PollResult::Nothing,
            Err(RequestError::Lost(_) | RequestError::NotSent(_)) => PollResult::Away,
        };
        (id, heard)
    }
}

/// The managers by what raft knows alone.
pub(crate) fn unasked(status: &Status) -> Vec<ManagerView> {
    let managers = status.managers.values();
    managers
        .map(|manager| view(manager, status.leader, PollResult::Nothing))
        .collect()
}

fn view(known: &ManagerStatus, leader: Option<ManagerId>, heard: PollResult) -> ManagerView {
    let (unwell, report) = match heard {
        PollResult::Said(report) => ((!report.led).then_some("has no known leader"), Some(report)),
        PollResult::Away => (Some("cannot be reached"), None),
        PollResult::Nothing => ((!known.healthy).then_some("does not respond"), None),
    };
    let report = report.as_ref();
    let disk = report.and_then(|report| report.disk);
    ManagerView {
        id: known.id,
        api: known.info.api.clone(),
        peer: known.info.peer.clone(),
        session: known.info.session.clone(),
        voter: known.voter,
        leader: leader == Some(known.id),
        healthy: unwell.is_none(),
        reason: unwell.map(str::to_owned),
        answered: report.is_some(),
        applied: report.map(|report| report.applied).or(known.applied),
        version: known.version,
        release: report.map(|report| report.release.clone()),
        certificate_ends_at: report.map(|report| report.certificate_ends_at),
        disk: disk.map(|(free_bytes, size_bytes)| DiskView {
            free_bytes,
            size_bytes,
        }),
        blobs: report.and_then(|report| report.blobs),
        no_room: report.and_then(|report| report.short.clone()),
        adoption_problem: report.and_then(|report| report.adoption_problem.clone()),
        export_problems: report
            .map(|report| report.export_problems.clone())
            .unwrap_or_default(),
        clock_ahead: known.clock_ahead,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a hand-over the living read unhealthy, and after a death the dead one read healthy.
    #[test]
    fn what_is_heard_now_counts_before_what_raft_knows() {
        let said = |led| {
            PollResult::Said(Report {
                release: "1.0.0".into(),
                applied: 9,
                led,
                certificate_ends_at: Timestamp::default(),
                disk: None,
                short: None,
                blobs: None,
                adoption_problem: None,
                export_problems: Vec::new(),
            })
        };
        for (by_raft, heard, expected) in [
            (false, said(true), (true, Some(9))),
            (true, said(false), (false, Some(9))),
            (true, PollResult::Away, (false, Some(5))),
            (true, PollResult::Nothing, (true, Some(5))),
            (false, PollResult::Nothing, (false, Some(5))),
        ] {
            let known = ManagerStatus {
                id: 2,
                info: Default::default(),
                voter: true,
                healthy: by_raft,
                applied: Some(5),
                version: None,
                clock_ahead: None,
            };
            let shown = view(&known, Some(1), heard.clone());
            assert_eq!((shown.healthy, shown.applied), expected, "{by_raft} {heard:?}");
        }
    }
}
