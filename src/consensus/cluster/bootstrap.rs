//! How a manager becomes a member of a cluster: it forms a new one, or joins one. Afterwards it watches
//! whether it is still a member.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use openraft::{ServerState, async_runtime::watch::WatchReceiver};
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::{
    address,
    status::{Fatal, Halt},
};
use crate::{
    command::{ClusterCommand, Command, Principal},
    core::Core,
    error::{MembershipError, ProposeError},
    handle::Consensus,
    model::{ManagerId, Member, PeerInfo, ShutOut},
    peers::ConnectionKind,
    replication::requests::{Join, Probe, ProbeResponse},
};

/// How often a manager without a cluster asks the others.
const ASK_EVERY: Duration = Duration::from_millis(250);

/// How often a manager without a leader asks whether it still is a member.
const DOUBT_EVERY: Duration = Duration::from_secs(2);

/// How often a manager that can't form its cluster yet says whom it waits for.
const TELL_EVERY: Duration = Duration::from_secs(10);

/// How a manager without any log gets its cluster.
#[derive(Debug, Clone)]
pub enum BootstrapMode {
    /// Forms a cluster with these managers, itself among them, once all of them answer and none has
    /// a cluster already. A single one forms it at once.
    Form(BTreeMap<ManagerId, PeerInfo>),
    /// Asks one of these managers to be added; its id was allocated before.
    Join(Vec<(ManagerId, PeerInfo)>),
}

/// Brings this manager into a cluster, and from then on watches whether it still belongs there.
pub(crate) async fn run(
    core: Arc<Core>,
    first: BootstrapMode,
    info: PeerInfo,
    is_detected: bool,
    fatal: Fatal,
) {
    let come_in = match first {
        BootstrapMode::Form(peers) => form(&core, peers).await,
        BootstrapMode::Join(peers) => join(&core, peers, info.clone()).await,
    };
    match come_in {
        Ok(()) => {
            tokio::join!(
                address::announce(&core, info, is_detected),
                watch_removal(core.clone(), fatal)
            )
            .1
        }
        Err(why) => fatal(Halt::Consensus(why)),
    }
}

/// Forms a cluster. Nobody begins before everybody was asked: a manager that lost its data must not
/// begin again beside a cluster that knows it.
async fn form(core: &Core, peers: BTreeMap<ManagerId, PeerInfo>) -> Result<(), String> {
    let lowest = peers.keys().next() == Some(&core.me.id);
    let mut told = Instant::now();
    while !matches!(core.raft.is_initialized().await, Ok(true)) {
        // Asked anew each time: who was wiped meanwhile has another incarnation.
        let (members, missing) = blank_members(core, &peers).await?;
        if lowest && missing.is_empty() {
            info!(managers = members.len(), "forming a cluster");
            if let Err(error) = core.raft.initialize(members).await {
                warn!(%error, "cannot form the cluster");
            }
        } else if !missing.is_empty() && told.elapsed() >= TELL_EVERY {
            told = Instant::now();
            warn!(
                missing = missing.join("; "),
                "waiting for all managers before forming the cluster"
            );
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
    Ok(())
}

/// Those of the managers that answer and have no cluster yet, this one among them, and why the others
/// are missing.
///
/// # Errors
/// When there is a cluster that this manager can't be part of.
async fn blank_members(
    core: &Core,
    peers: &BTreeMap<ManagerId, PeerInfo>,
) -> Result<(BTreeMap<ManagerId, Member>, Vec<String>), String> {
    let me = core.me;
    let mut members = BTreeMap::new();
    let mut missing = Vec::new();
    for (id, info) in peers {
        let incarnation = if *id == me.id {
            me.incarnation
        } else {
            let (incarnation, probe) = match ask_standing(core, *id, info).await {
                Ok(answer) => answer,
                Err(error) => {
                    missing.push(format!("manager {id} at {}: {error}", info.peer));
                    continue;
                }
            };
            // Whoever lives there may have taken the place of one that was removed: what it knows
            // counts all the same.
            match (probe.initialized, probe.knows) {
                (false, _) if probe.id != *id => {
                    missing.push(format!(
                        "manager {id}: found manager {} at {} instead, check the peer addresses",
                        probe.id, info.peer
                    ));
                    continue;
                }
                (false, _) => incarnation,
                // Known as itself: the others will be in touch.
                (true, Some(known)) if known == me.incarnation => {
                    missing.push(format!(
                        "manager {id} is already in a cluster that includes this manager, and will contact it"
                    ));
                    continue;
                }
                (true, Some(_)) => {
                    return Err(format!(
                        "manager {} is registered in the cluster with a different data directory: its data was \
                         lost, so it cannot rejoin under the same id; remove it and join it as a new manager",
                        me.id
                    ));
                }
                (true, None) => {
                    return Err(format!(
                        "manager {} at {} belongs to a cluster that does not include manager {}: join that \
                         cluster with a join token instead",
                        probe.id, info.peer, me.id
                    ));
                }
            }
        };
        let info = info.clone();
        members.insert(*id, Member { info, incarnation });
    }
    Ok((members, missing))
}

/// Asks the manager at an address what it knows, whichever manager that is by now; returns its
/// incarnation too.
async fn probe(core: &Core, id: ManagerId, info: &PeerInfo) -> io::Result<(u64, ProbeResponse)> {
    let incarnation = core.peers.incarnation_at(id, info).await?;
    let member = Member {
        info: info.clone(),
        incarnation,
    };
    let link = core.peers.link(ConnectionKind::JOIN, id, member);
    let probed = link.ask(&Probe, Duration::from_secs(1)).await;
    probed
        .map(|probed| (incarnation, probed))
        .map_err(io::Error::other)
}

/// As [`probe`]. Who does not let this one in says by that what it knows of it.
async fn ask_standing(core: &Core, id: ManagerId, info: &PeerInfo) -> io::Result<(u64, ProbeResponse)> {
    let error = match probe(core, id, info).await {
        Ok(answer) => return Ok(answer),
        Err(error) => error,
    };
    let knows = match core.peers.shut_out(&error) {
        Some(ShutOut::Removed) => None,
        // Any but this one's.
        Some(ShutOut::OtherKey) => Some(!core.me.incarnation),
        None => return Err(error),
    };
    let initialized = true;
    // Its own incarnation matters of those alone that have no cluster.
    Ok((
        0,
        ProbeResponse {
            id,
            initialized,
            knows,
        },
    ))
}

/// Asks the known managers in turn to be added, until a committed membership has this manager: one that
/// was only appended may have fallen with its leader.
async fn join(core: &Core, peers: Vec<(ManagerId, PeerInfo)>, info: PeerInfo) -> Result<(), String> {
    let me = core.me;
    let member = Member {
        info,
        incarnation: me.incarnation,
    };
    let mut told: Option<Instant> = None;
    for (id, info) in peers.iter().cycle() {
        if is_committed_member(core) {
            break;
        }
        let probed = probe(core, *id, info).await;
        if let Err(error) = &probed
            && core.peers.shut_out(error).is_some()
        {
            return Err(format!(
                "manager {} is not allowed to join: it was removed, or is registered with a different key; start \
                 it with an empty data directory and a join token",
                me.id
            ));
        }
        if let Err(error) = &probed
            && told.is_none_or(|told| told.elapsed() >= TELL_EVERY)
        {
            told = Some(Instant::now());
            warn!(manager = id, %error, "another manager has not admitted this manager yet; retrying");
        }
        if let Ok((incarnation, _)) = probed {
            let theirs = Member {
                info: info.clone(),
                incarnation,
            };
            let link = core.peers.link(ConnectionKind::JOIN, *id, theirs);
            let member = member.clone();
            match link.ask(&Join { member }, Duration::from_secs(10)).await {
                Ok(Ok(())) => info!(manager = me.id, "this manager has joined the cluster"),
                Ok(Err(MembershipError::Invalid(why))) => return Err(why),
                other => {
                    debug!(answer = ?other, "this manager has not been added to the cluster yet; retrying")
                }
            }
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
    Ok(())
}

fn is_committed_member(core: &Core) -> bool {
    let metrics = core.raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics
        .committed_membership_config
        .membership()
        .get_node(&core.me.id)
        .is_some()
}

/// Proposes the first commands of the cluster while this manager leads one that lacks them. The last one makes it a
/// cluster: what has to hold from its beginning comes before.
pub(crate) async fn found(consensus: Consensus, bootstrap: Vec<ClusterCommand>) {
    if bootstrap.is_empty() {
        return;
    }
    let mut leadership = consensus.watch_leadership();
    while leadership.wait_for(Option::is_some).await.is_ok() {
        if consensus.state().cluster_id().is_some() {
            return;
        }
        if let Err(error) = try_to_found(&consensus, &bootstrap).await {
            warn!(%error, "the cluster is not initialized yet; retrying");
            tokio::time::sleep(ASK_EVERY).await;
        }
    }
}

/// A second one, of an earlier leader, is rejected by apply and does no harm.
async fn try_to_found(consensus: &Consensus, bootstrap: &[ClusterCommand]) -> Result<(), ProposeError> {
    // After a restart the log may not be applied yet. Only an operator finalizes an existing cluster above the floor.
    let state = consensus
        .read()
        .await
        .map_err(|error| ProposeError::NotTaken(error.to_string()))?;
    if state.cluster_id().is_some() {
        return Ok(());
    }
    // This comes first, so that every feature is enabled when the cluster serves its first request.
    match consensus.finalize().await {
        Ok(()) => {}
        Err(error @ MembershipError::Conflict(_)) => {
            warn!(%error, "the new cluster starts at the lowest supported version; run `quorate cluster finalize` to enable all features");
        }
        Err(error) => return Err(ProposeError::NotTaken(error.to_string())),
    }
    for command in bootstrap {
        let founding = Command::Cluster(command.clone());
        consensus.propose(Principal::Manager, None, founding).await?;
    }
    Ok(())
}

/// Ends a manager that was removed while it could not be told: nobody replicates to it any more, so it
/// would stand for election for ever. It is sure when most of the others say so.
async fn watch_removal(core: Arc<Core>, fatal: Fatal) {
    loop {
        tokio::time::sleep(DOUBT_EVERY).await;
        let others: Vec<_> = {
            let metrics = core.raft.metrics();
            let metrics = metrics.borrow_watched();
            // Silence counts: raft remembers the last leader for ever.
            if metrics.state == ServerState::Leader || core.silence() < DOUBT_EVERY {
                continue;
            }
            let nodes = metrics.membership_config.membership().nodes();
            let others = nodes.filter(|(id, _)| **id != core.me.id);
            others.map(|(id, member)| (*id, member.info.clone())).collect()
        };
        let (id, mut removed, mut replaced) = (core.me.id, 0, 0);
        for (other, info) in &others {
            match ask_standing(&core, *other, info).await {
                Ok((_, probe)) if !probe.initialized => {}
                Ok((_, ProbeResponse { knows: None, .. })) => removed += 1,
                Ok((_, ProbeResponse { knows, .. })) if knows != Some(core.me.incarnation) => replaced += 1,
                _ => {}
            }
        }
        let why = if removed > others.len() / 2 {
            format!("manager {id} was removed from its cluster")
        } else if replaced > others.len() / 2 {
            format!(
                "manager {id} is registered in the cluster with a different key: its original key was lost, \
             so remove the manager from the cluster first"
            )
        } else {
            continue;
        };
        return fatal(Halt::Consensus(format!(
            "{why}; to join again, start this manager with an empty data directory and a join token"
        )));
    }
}
