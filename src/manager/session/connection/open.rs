//! From a runner's hello to its open session.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    net::TcpStream,
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tokio_rustls::server::TlsStream;
use tracing::Instrument;

use super::{
    accept::complain,
    channel::Channel,
    outbox::Waiting,
    registry::Handle,
    serve::{HelloReports, Session},
};
use crate::{
    command::{Command, ContainerCommand, Outcome, Rejection},
    consensus::ReadError,
    model::{
        ContainerId, KeyFingerprint, Revision,
        session::{Hello, LIST_PART, PlacementReport},
    },
    security::{Fingerprint, PeerIdentity},
    session::{
        Core, Refusal,
        access::{admit, certificates, limits::RunnerLimits, proposer::RunnerProposer},
        agents::{
            desired,
            reports::{self, Reports, bounded},
        },
        containers::{host_info, location},
    },
    task::SpawnBoxed,
};

/// The timeout for opening a session. A runner waits a little longer.
pub(super) const OPENING: Duration = Duration::from_secs(5);

/// The sessions that a manager registers at a time. So runners are admitted as fast as it applies their entries, and the log never
/// has a backlog of them that would time out and be proposed again.
pub(in crate::session) const OPENINGS: usize = 256;

/// The parameters with which a session was opened.
#[derive(Debug, Clone, Copy)]
pub(in crate::session) struct SessionParams {
    /// The revision of the session's `Connect` command.
    pub opened: Revision,
    /// The incarnation number of the runner process.
    pub start: Revision,
    /// The expiry time of the runner's certificate.
    pub not_after: SystemTime,
    /// The certificate's public key.
    pub key: KeyFingerprint,
    /// The CA that signed the certificate.
    pub ca: Option<Fingerprint>,
    /// The negotiated session protocol version.
    pub version: u16,
}

/// Opens the session and serves it to its end.
pub(in crate::session) async fn serve(
    core: &Arc<Core>,
    stream: TlsStream<TcpStream>,
    address: SocketAddr,
    identity: PeerIdentity,
    allowance: Arc<RunnerLimits>,
    id: ContainerId,
    (version, hello): (u16, Hello),
) {
    let (name, boot, proof) = (hello.name.clone(), hello.boot, hello.engine_proof.clone());
    let author = RunnerProposer::new(core, allowance, id, boot, address.ip());
    let deadline = Instant::now() + OPENING;
    let mut channel = Channel::new(stream);
    let opening = async {
        if core.streams.is_draining() {
            return Err(super::serve::stopping());
        }
        let late = |_| Refusal::for_now("the managers did not confirm the session in time");
        timeout_at(
            deadline,
            open(core, &author, id, &identity, address, hello, deadline),
        )
        .await
        .unwrap_or_else(|elapsed| Err(late(elapsed)))
    };
    let opened = tokio::select! {
        biased;
        // Looked at before anything is proposed: a runner that has gone must not take the place of one that came
        // after it.
        () = channel.closed() => {
            tracing::debug!(container = %id, %address, "a runner disconnected before its session was open");
            return;
        }
        () = core.shutdown.cancelled() => Err(super::serve::stopping()),
        opened = opening => opened,
    };
    let (opened, start, deferred) = match opened {
        Ok(opened) => opened,
        Err(refusal) => {
            if core.shutdown.is_cancelled() || core.streams.is_draining() {
                // Every runner is sent away then.
            } else if refusal.retry {
                // Without a quorum this happens to all runners, and the log takes their lines for one.
                tracing::warn!(tried = %name, error = %refusal.reason, "cannot open a session at the moment");
            } else {
                complain(core, address, &refusal.reason);
            }
            return channel.farewell(&refusal.into()).await;
        }
    };
    tracing::info!(container = %id, %name, %address, "a session is open");
    let terms = SessionParams {
        opened,
        start,
        not_after: identity.not_after,
        key: identity.key,
        ca: identity.ca,
        version,
    };
    let handle = Arc::new(Handle::new(id, boot).with(&terms));
    // Before the state is read for the first list, so that no change is missed.
    let entered = core.roster.enter(handle.clone());
    let sampled = core.samples.open(id);
    let mut finding = JoinSet::new();
    finding.spawn_boxed(location::find(core.clone(), author.clone(), id, boot, proof));
    let session = Session::new(core, handle, author, terms, channel, deferred).run();
    let end = session
        .instrument(tracing::debug_span!("session", container = %name))
        .await;
    drop((entered, sampled, finding));
    tracing::info!(container = %id, %name, %address, "a session closed: {end}");
}

/// Registers the session. Returns the revision of that entry, the runner's incarnation number, and the hello's reports that the
/// session still has to propose.
async fn open(
    core: &Core,
    author: &RunnerProposer,
    id: ContainerId,
    identity: &PeerIdentity,
    address: SocketAddr,
    hello: Hello,
    deadline: Instant,
) -> Result<(Revision, Revision, HelloReports), Refusal> {
    let boot = hello.boot;
    // First of all: who is not known must not take a session's place.
    recognize(core, author, id, identity).await?;
    let results = crate::session::agents::results::JobResults::of(&hello);
    results.commit(core, author).await;
    // This runner's lease is running out, while those that wait for their first list are already renewing theirs.
    core.first_lists.give_way();
    let connect = Command::Container(ContainerCommand::Connect {
        id,
        boot,
        manager: core.consensus.id(),
        address: address.to_string(),
        engine_container: admit::engine_id(hello.engine_container),
        labels: hello.labels,
        capabilities: hello.capabilities,
        resources: host_info::possible(id, hello.resources),
        start: hello.start,
        as_of: core.consensus.objects().revision(),
    });
    // The semaphore is never closed.
    let slot = core.openings.acquire().await;
    let resumes = core
        .consensus
        .objects()
        .container(id)
        .is_some_and(|known| known.holds(boot));
    let reply = author.insist(&connect).await;
    let opened = reply.revision;
    match reply.result {
        Ok(Outcome::NotAdmitted { reason, retry }) => return Err(Refusal { reason, retry }),
        Ok(_) => {}
        Err(rejection) => return Err(refused(id, rejection)),
    }
    let mut known = opened;
    if let Some(found) = hello.assessment {
        let found = host_info::within_bounds(id, found, &mut false);
        let news = host_info::news(&core.consensus.objects(), id, boot, &found);
        if let Some(news) = news {
            known = told(author, &news).await?;
        }
    }
    let late = |error: ReadError| Refusal::for_now(error.to_string());
    // This state has every placement that the runner received before it asked for this session.
    core.consensus.at_least(known, deadline).await.map_err(late)?;
    drop(slot);
    // A placement may have ended meanwhile, and the runner deletes its result with the first list.
    results.commit(core, author).await;
    if resumes && may_check_later(core, &hello.placements) {
        let start = desired::standing(&core.consensus.objects(), id, boot, opened)?
            .starts
            .number;
        return Ok((opened, start, HelloReports::Unchecked(hello.placements)));
    }
    let (mut placements, held) = {
        let _turn = core.hellos.turn().await;
        let state = core.consensus.state();
        desired::standing(&state, id, boot, opened)?;
        let abandoned = state.abandoned_placements(id, &hello.placements);
        let held = hello
            .placements
            .into_iter()
            .filter(|report| state.report_matters(id, report));
        (abandoned, held.map(bounded).collect::<Vec<_>>())
    };
    // No heartbeat is acknowledged before the session is open, so the opening must not wait behind a backlog of reports. Those of
    // placements that the runner holds can follow the first list, like any later report.
    let (permit, mut deferred) = (
        core.reports.try_admit(held.len().min(reports::BATCH)),
        Reports::default(),
    );
    match permit {
        Some(_) => placements.extend(held),
        None => deferred.put_back(held),
    }
    for reports in placements.chunks(reports::BATCH) {
        let report = author.report(reports.iter().cloned().map(bounded).collect());
        known = told(author, &report).await?;
    }
    drop(permit);
    let state = core.consensus.at_least(known, deadline).await.map_err(late)?;
    let container = desired::standing(&state, id, boot, opened)?;
    Ok((opened, container.starts.number, HelloReports::Checked(deferred)))
}

/// Whether the comparison of a hello with the state can wait until the first list, so that the runner renews its lease first.
/// The result of a job cannot wait, because the runner may be about to leave.
fn may_check_later(core: &Core, reports: &[PlacementReport]) -> bool {
    core.first_lists.is_busy()
        && reports.len() <= LIST_PART
        && !reports.iter().any(|one| one.state.is_terminal())
}

/// That the runner is the one that has joined. A certificate is not enough: the CA's key may be in other hands.
async fn recognize(
    core: &Core,
    author: &RunnerProposer,
    id: ContainerId,
    identity: &PeerIdentity,
) -> Result<(), Refusal> {
    if core.consensus.objects().runner_pin(id).is_none() {
        // This manager may be behind the one that has let it join.
        let state = core.consensus.read().await;
        let state =
            state.map_err(|error| Refusal::for_now(format!("cannot look up the container: {error}")))?;
        let imported = state.container(id).is_some_and(|known| known.is_imported());
        if state.runner_pin(id).is_none() && !imported {
            return Err(desired::unknown(&state, id));
        }
    }
    let ca = identity.ca.unwrap_or(Fingerprint::from_bytes([0; 32]));
    let news = certificates::news(&core.consensus.objects(), id, identity.key, ca);
    match news {
        Some(news) => {
            let reply = author.insist(&news).await;
            reply.result.map(drop).map_err(|rejection| refused(id, rejection))
        }
        None => Ok(()),
    }
}

fn refused(id: ContainerId, rejection: Rejection) -> Refusal {
    match rejection {
        Rejection::NotFound { .. } => desired::removed(id),
        Rejection::Refused(why) => Refusal::for_good(why),
        other => Refusal::for_now(other.to_string()),
    }
}

/// Proposes what the runner tells besides, and gives the revision.
async fn told(author: &RunnerProposer, command: &Command) -> Result<Revision, Refusal> {
    let reply = author.insist(command).await;
    let refused = |rejection: Rejection| Refusal::for_now(rejection.to_string());
    reply.result.map_err(refused).map(|_| reply.revision)
}
