//! Updates the addresses of a manager in the membership when its configuration has changed.
//!
//! The manager asks to join again. Its key and its data directory identify it, so the leader only has to check that it has moved.
//!
//! A manager that stops during the change may never receive it, so its own membership cannot tell whether the leader has stored it.
//! A marker file makes it ask again, even at its old addresses. It does not ask without a marker or a change: an outdated copy of its
//! data directory at the old address would then replace the moved manager whenever that one is down.

use std::{collections::BTreeMap, fs, path::Path, time::Duration};

use openraft::{ChangeMembers, async_runtime::watch::WatchReceiver};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::{
    core::Core,
    error::MembershipError,
    handle::MembershipRequest,
    model::{ManagerId, Member, PeerInfo},
    peers::ConnectionKind,
    replication::{
        requests::{Join, StatusRequest},
        runtime::blocking,
    },
    storage::durable::sync_dir,
};

/// The pauses between attempts are a tenth of the time so far, within these limits.
const SHORTEST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// How long attempts fail before a warning.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// The time limit for one request, and for the leader's check of an address.
const REQUEST: Duration = Duration::from_secs(10);
const CHECK: Duration = Duration::from_secs(2);

/// The file in the log's directory that exists from before the first request until the change is confirmed.
const MARKER: &str = "address-change";

/// Returns once the membership has this manager at `info`. `is_detected` says that no operator has chosen these addresses.
pub(super) async fn announce(core: &Core, info: PeerInfo, is_detected: bool) {
    let (id, began) = (core.me.id, Instant::now());
    let member = Member {
        info,
        incarnation: core.me.incarnation,
    };
    let is_outdated = || core.member(id).is_some_and(|known| known.info != member.info);
    if !is_outdated() && !core.log.dir().is_some_and(|dir| dir.join(MARKER).exists()) {
        return;
    }
    set_marker(core, true).await;
    while let Some(known) = core.member(id) {
        let attempt = async {
            if is_detected && known.info.peer != member.info.peer {
                check_log_is_complete(core).await?;
            }
            request(core, &member).await
        };
        let why = match attempt.await {
            Ok(()) if !is_outdated() => break,
            Ok(()) => "the leader has not applied the change".to_owned(),
            Err(why) => why,
        };
        if began.elapsed() >= WARN_AFTER {
            warn!(registered = %known.info, configured = %member.info, error = %why, "cannot update this manager's addresses");
        }
        sleep((began.elapsed() / 10).clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
    }
    set_marker(core, false).await;
}

/// Fails if the leader has seen a longer log of this manager. A clone must not replace an original that is only switched off.
async fn check_log_is_complete(core: &Core) -> Result<(), String> {
    let id = core.me.id;
    if core.leader() == Some(id) {
        return Ok(());
    }
    for other in core.peers.others().into_keys() {
        // Only the leader responds.
        let question = StatusRequest(core.rooms.own());
        let Ok(status) = core.peers.ask(other, &question, CHECK).await else {
            continue;
        };
        let own = core.raft.metrics().borrow_watched().last_log_index;
        if status.managers.get(&id).is_some_and(|known| known.applied > own) {
            return Err(format!(
                "this is an older copy of manager {id}: run `sudo quorate leave --local --force` here; if it is the original, \
                 repeat its `quorate setup` or `quorate join` command with --address"
            ));
        }
        return Ok(());
    }
    Err(
        "no leader responds: if the other managers have new addresses too, give them their old ones, or see \
         `quorate cluster recover --help`"
            .into(),
    )
}

/// Creates or removes the marker durably. A failure does not stop the change, which needs the marker only if it is interrupted.
async fn set_marker(core: &Core, is_changing: bool) {
    let Some(dir) = core.log.dir().map(Path::to_owned) else {
        return;
    };
    let written = blocking(move || {
        match is_changing {
            true => fs::File::create(dir.join(MARKER))?.sync_all()?,
            false => fs::remove_file(dir.join(MARKER))?,
        }
        sync_dir(&dir)
    });
    if let Ok(Err(error)) = written.await {
        warn!(%error, file = MARKER, "cannot record the progress of this manager's address change");
    }
}

/// Asks through each other manager in turn, because the leader cannot contact this one.
async fn request(core: &Core, member: &Member) -> Result<(), String> {
    let (id, mut failure) = (core.me.id, "no leader is known".to_owned());
    if core.leader() == Some(id) {
        let change = core.change(MembershipRequest::Add {
            id,
            member: member.clone(),
        });
        return change.await.map_err(|error| error.to_string());
    }
    for (other, theirs) in core.peers.others() {
        let link = core.peers.link(ConnectionKind::JOIN, other, theirs);
        match link
            .ask(
                &Join {
                    member: member.clone(),
                },
                REQUEST,
            )
            .await
        {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => failure = error.to_string(),
            Err(error) => failure = format!("manager {other}: {error}"),
        }
    }
    Err(failure)
}

/// Whether two `HOST:PORT` name the same socket, such as an IP address and its host name.
#[cfg(not(feature = "simulation"))]
async fn are_aliases(one: &str, other: &str) -> bool {
    let resolve = async |address: &str| {
        let (host, port) = address.rsplit_once(':')?;
        timeout(
            CHECK,
            quorate_runtime::dns::resolve(host.trim_matches(['[', ']']), port.parse().ok()?),
        )
        .await
        .ok()?
        .ok()
    };
    let (one, other) = (resolve(one).await, resolve(other).await);
    one.zip(other)
        .is_some_and(|(one, other)| one.iter().any(|socket| other.contains(socket)))
}

/// The simulation has no host names.
#[cfg(feature = "simulation")]
fn are_aliases(_: &str, _: &str) -> std::future::Ready<bool> {
    std::future::ready(false)
}

impl Core {
    fn member(&self, id: ManagerId) -> Option<Member> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_node(&id).cloned()
    }

    /// Stores the addresses of a member, if they have changed. Only the leader calls this.
    pub(super) async fn readdress(&self, id: ManagerId, member: Member) -> Result<(), MembershipError> {
        let Some(known) = self.member(id).filter(|known| known.info != member.info) else {
            return Ok(());
        };
        let is_at = async |info| {
            let found = timeout(CHECK, self.peers.incarnation_at(id, info)).await;
            matches!(found, Ok(Ok(incarnation)) if incarnation == member.incarnation)
        };
        let (old, new) = (&known.info.peer, &member.info.peer);
        // The only manager has made the request itself, and may be unable to reach its own address through NAT.
        let needs_check = old != new && self.members().1.len() > 1;
        // A copy of the data directory must not replace a manager that is still running.
        if needs_check && is_at(&known.info).await && !are_aliases(old, new).await {
            return Err(MembershipError::Conflict(format!(
                "manager {id} still responds at {old}"
            )));
        }
        if needs_check && !is_at(&member.info).await {
            return Err(MembershipError::Conflict(format!(
                "the leader cannot reach manager {id} at {new}"
            )));
        }
        self.finish_earlier().await?;
        info!(manager = id, from = %known.info, to = %member.info, "changing the addresses of a manager");
        self.change_members(ChangeMembers::SetNodes(BTreeMap::from([(id, member)])), true)
            .await
    }
}
