//! Takes proposals to the leader, in batches, wherever it is.
//!
//! What may become of a proposal, and what the client is told:
//!
//! - no leader took it before its deadline: it certainly had no effect (`NotTaken`);
//! - a leader refused it before append (`ForwardToLeader`), or the frame never left: it is offered
//!   again, to whoever leads then;
//! - it was appended, or may have been, and its fate is not known at the deadline, or its leader
//!   fell: `Unknown`, unless it carries an idempotency key, when offering it again is safe.

use std::{sync::Arc, time::Duration};

use futures::{
    StreamExt,
    future::{join, join_all},
};
use openraft::{error::ClientWriteError, raft::WriteOption, storage::RaftLogStorage};
use tokio::{
    sync::{Semaphore, mpsc},
    task::yield_now,
    time::{Instant, timeout_at},
};

use super::requests::{ForwardError, Propose};
use crate::{
    command::{Command, HubCommand, IdempotencyKey, Proposal, Reply},
    core::{Core, LeaderLinks, Route},
    error::ProposeError,
    handle::{DEADLINE, Pending},
    peers::RequestError,
    task::spawn_boxed,
};

/// Proposals that travel together at most.
const BATCH: usize = 512;

/// Bytes that travel together at most.
const BATCH_BYTES: usize = 8 << 20;

/// Batches on their way to another leader at most; what comes meanwhile travels together.
const UNDER_WAY: usize = 3;

/// How long the answer of a leader may take beyond the deadline of the proposals themselves.
const MARGIN: Duration = Duration::from_millis(200);

/// Before proposals that nobody took are offered again, unless the leader changes earlier.
const AGAIN: Duration = Duration::from_millis(20);

/// The same, where the leader's disk has fallen behind.
const UNTIL_WRITTEN: Duration = Duration::from_millis(250);

/// Drains what waits and carries it on, until the handle is gone.
pub(crate) async fn run(core: Arc<Core>, mut queue: mpsc::UnboundedReceiver<Pending>) {
    let places = Arc::new(Semaphore::new(UNDER_WAY));
    let mut waiting = Vec::with_capacity(BATCH);
    loop {
        if waiting.is_empty() && queue.recv_many(&mut waiting, BATCH).await == 0 {
            return;
        }
        // Tokio runs the most recently woken task first. Without this, each of many ready requests would be a batch of its own.
        yield_now().await;
        // In the order of their deadlines. Who waits for a place is answered in time like any other.
        let first = waiting
            .first()
            .map_or_else(Instant::now, |p: &Pending| p.deadline);
        let place = timeout_at(first, places.clone().acquire_owned()).await;
        // What came meanwhile travels along.
        while waiting.len() < BATCH
            && let Ok(more) = queue.try_recv()
        {
            waiting.push(more);
        }
        let Ok(Ok(place)) = place else {
            let now = Instant::now();
            waiting
                .extract_if(.., |p| p.deadline <= now)
                .for_each(Pending::give_up);
            continue;
        };
        waiting.sort_by_key(|p| rank(&p.proposal));
        // Raft batches by itself: the leader's own proposals need no places.
        let mut place = (!matches!(core.route(), Route::Here)).then_some(place);
        while !waiting.is_empty() {
            let (core, batch, place) = (core.clone(), take_batch(&mut waiting), place.take());
            spawn_boxed(async move {
                carry(&core, batch).await;
                drop(place);
            });
        }
    }
}

/// The order of the proposals that wait together: the cluster's own commands, then those of clients, then batches of messages.
fn rank(proposal: &Proposal) -> u8 {
    match proposal.command {
        Command::Hub(HubCommand::Batch(_)) => 2,
        _ => proposal.by.is_client().into(),
    }
}

/// Removes the first proposals that fit into [`BATCH_BYTES`], and at least one.
fn take_batch(waiting: &mut Vec<Pending>) -> Vec<Pending> {
    let mut bytes = 0;
    let fitting = waiting.iter().take_while(|one| {
        bytes += one.bytes;
        bytes <= BATCH_BYTES
    });
    let count = fitting.count().max(1);
    waiting.drain(..count).collect()
}

/// Offers a batch until each proposal is answered.
async fn carry(core: &Core, mut batch: Vec<Pending>) {
    loop {
        let now = Instant::now();
        batch
            .extract_if(.., |p| p.deadline <= now)
            .for_each(Pending::give_up);
        if batch.is_empty() {
            return;
        }
        batch = match core.route() {
            Route::Here => offer_here(core, batch).await,
            Route::There(links) => offer_there(core, &links, batch).await,
            Route::Nowhere => batch,
        };
        if !batch.is_empty() {
            let behind = batch.iter().any(|p| p.behind);
            core.leader_change(if behind { UNTIL_WRITTEN } else { AGAIN })
                .await;
        }
    }
}

/// The result of one attempt to pass a proposal to the leader.
pub(crate) enum ForwardResult {
    Answered(Reply),
    NotTaken,
    /// Like `NotTaken`, but because the leader's disk has fallen behind. Another manager may become the leader soon.
    Behind,
    /// The managers have too little disk space or memory for the proposal.
    NoRoom(String),
    Unknown(String),
}

impl Pending {
    /// Answers at the deadline.
    fn give_up(self) {
        let why = if self.behind {
            format!(
                "the leader's disk has fallen behind, and no other manager became the leader within {DEADLINE:?}"
            )
        } else {
            format!("timed out after {DEADLINE:?}")
        };
        // An earlier offer may still take effect.
        let error = if self.uncertain {
            ProposeError::Unknown(why)
        } else {
            ProposeError::NotTaken(why)
        };
        let _ = self.answer.send(Err(error));
    }

    /// Passes the answer on, or gives the proposal back to be offered again.
    fn settle(mut self, offered: ForwardResult) -> Option<Self> {
        let answer = match offered {
            ForwardResult::Answered(reply) => Ok(reply),
            ForwardResult::NotTaken | ForwardResult::Behind => {
                self.behind = matches!(offered, ForwardResult::Behind);
                return Some(self);
            }
            // An earlier offer may still take effect.
            ForwardResult::NoRoom(why) if self.uncertain => Err(ProposeError::Unknown(why)),
            ForwardResult::NoRoom(why) => Err(ProposeError::NoRoom(why)),
            ForwardResult::Unknown(why) if planted!(TimeoutAsFailed) => Err(ProposeError::NotTaken(why)),
            // With a key the next offer finds the first one's answer, if it had one.
            ForwardResult::Unknown(_)
                if (self.proposal.key.is_some() || planted!(RetryWithoutKey))
                    && self.deadline > Instant::now() =>
            {
                self.uncertain = true;
                return Some(self);
            }
            ForwardResult::Unknown(why) => Err(ProposeError::Unknown(why)),
        };
        failpoint!("reply");
        // Nobody waits any more: the client went away, the effect stays.
        let _ = self.answer.send(answer);
        None
    }
}

/// Offers a batch to the raft core here. Returns what was not taken.
async fn offer_here(core: &Core, batch: Vec<Pending>) -> Vec<Pending> {
    let deadline = latest(&batch);
    let proposals = batch.iter().map(|p| Arc::clone(&p.proposal)).collect();
    let offers = admit(core, proposals, deadline).await;
    batch
        .into_iter()
        .zip(offers)
        .filter_map(|(pending, offered)| pending.settle(offered))
        .collect()
}

/// Appends the proposals that there is room for, and waits for each one's fate until `deadline`.
async fn admit(core: &Core, proposals: Vec<Arc<Proposal>>, deadline: Instant) -> Vec<ForwardResult> {
    // A repeat adds nothing: it gets the first answer.
    let repeats = |one: &Proposal| {
        one.key
            .as_ref()
            .is_some_and(|key| first_answer(core, key).is_some())
    };
    let (mut refused, mut admitted) = (Vec::with_capacity(proposals.len()), proposals);
    admitted.retain(|one| {
        let why = core.rooms.refuses(one).filter(|_| !repeats(one));
        let is_admitted = why.is_none();
        refused.push(why.map(|why| (why, one.key.clone())));
        is_admitted
    });
    let appended = async {
        match admitted.is_empty() {
            true => Vec::new(),
            false => append(core, admitted, deadline).await,
        }
    };
    let may_repeat = refused.iter().flatten().any(|(_, key)| key.is_some());
    let applied = async { may_repeat && all_applied(core, deadline).await };
    let (offered, applied) = join(appended, applied).await;
    let mut offered = offered.into_iter();
    let each = refused.into_iter().map(|refused| match refused {
        None => offered.next(),
        Some((why, None)) => Some(ForwardResult::NoRoom(why)),
        Some((_, Some(_))) if !applied => Some(ForwardResult::Unknown(
            "the managers are low on disk space or memory, but an earlier attempt may still take effect"
                .into(),
        )),
        Some((why, Some(key))) => {
            Some(first_answer(core, &key).map_or(ForwardResult::NoRoom(why), ForwardResult::Answered))
        }
    });
    each.flatten().collect()
}

/// What a repeat is answered, once the first attempt is applied.
fn first_answer(core: &Core, key: &IdempotencyKey) -> Option<Reply> {
    let first = core.shared.state().answered(key)?;
    Some(Reply {
        replayed: true,
        ..first
    })
}

/// Waits until all that the log holds now is applied, and says whether it was before `deadline`.
async fn all_applied(core: &Core, deadline: Instant) -> bool {
    // What raft was given before this is in the log then.
    if core.vote().await.is_none() {
        return false;
    }
    let Ok(log) = core.log.clone().get_log_state().await else {
        return false;
    };
    let last = log.last_log_id.map_or(0, |last| last.index);
    let mut applied = core.shared.applied.subscribe();
    let reached = timeout_at(deadline, applied.wait_for(|now| *now >= last)).await;
    matches!(reached, Ok(Ok(_)))
}

/// Appends proposals and waits for each one's fate until `deadline`.
async fn append(core: &Core, mut proposals: Vec<Arc<Proposal>>, deadline: Instant) -> Vec<ForwardResult> {
    planted!(CommitOnAppend => return super::injected_bugs::answered_early(core, proposals).await;);
    let count = proposals.len();
    if core.log.is_full() {
        return proposals.iter().map(|_| ForwardResult::Behind).collect();
    }
    // One clock for all: the leader's. A follower's that is wrong must not move log time.
    let now = core.log_time().await;
    proposals
        .iter_mut()
        .for_each(|proposal| Arc::make_mut(proposal).at = now);
    let mut offers = Vec::with_capacity(count);
    let mut results = match core
        .raft
        .client_write_many(proposals, WriteOption::default())
        .await
    {
        // Fused: raft that stops ends it early, and it may not be asked again then.
        Ok(results) => results.fuse(),
        Err(fatal) => {
            offers.resize_with(count, || ForwardResult::Unknown(fatal.to_string()));
            return offers;
        }
    };
    while offers.len() < count {
        offers.push(match timeout_at(deadline, results.next()).await {
            Ok(Some(Ok(Ok(written)))) => ForwardResult::Answered(written.response),
            Ok(Some(Ok(Err(ClientWriteError::ForwardToLeader(_))))) => ForwardResult::NotTaken,
            Ok(Some(Ok(Err(error)))) => ForwardResult::Unknown(error.to_string()),
            Ok(Some(Err(fatal))) => ForwardResult::Unknown(fatal.to_string()),
            Ok(None) => ForwardResult::Unknown("Raft returned no result".into()),
            Err(_) => ForwardResult::Unknown("no quorum confirmed the request in time".into()),
        });
    }
    offers
}

/// Offers a batch to the leader elsewhere. Returns what was not taken.
async fn offer_there(core: &Core, links: &LeaderLinks, batch: Vec<Pending>) -> Vec<Pending> {
    let together = batch.len() > 1;
    match ask_leader(core, links, batch).await {
        // One that this leader can't read must not fail the others.
        Err(refused) if together => {
            let each = refused.into_iter().map(|one| ask_leader(core, links, vec![one]));
            let each = join_all(each).await.into_iter();
            each.flat_map(|left| match left {
                Ok(left) | Err(left) => left,
            })
            .collect()
        }
        Ok(left) | Err(left) => left,
    }
}

/// Sends a batch to the leader elsewhere. Returns what was not taken; as an error if it refused the batch unread.
async fn ask_leader(
    core: &Core,
    links: &LeaderLinks,
    batch: Vec<Pending>,
) -> Result<Vec<Pending>, Vec<Pending>> {
    let proposals = Propose(batch.iter().map(|p| Arc::clone(&p.proposal)).collect());
    let limit = latest(&batch).saturating_duration_since(Instant::now()) + MARGIN;
    let settle_all = |batch: Vec<Pending>, offered: &dyn Fn() -> ForwardResult| {
        batch
            .into_iter()
            .filter_map(|pending| pending.settle(offered()))
            .collect()
    };
    failpoint!("forward");
    // A leader that fell silently must not hold its proposals until their deadline.
    let answer = tokio::select! {
        answer = links.proposals.ask(&proposals, limit) => answer,
        () = core.leads_no_more(links.leader) => Err(RequestError::Lost("the leader has changed".into())),
    };
    failpoint!("forwarded");
    Ok(match answer {
        Ok(results) if results.len() == batch.len() => {
            let offered = results.into_iter().map(|result| match result {
                Ok(reply) => ForwardResult::Answered(reply),
                Err(ForwardError::NotTaken(_)) => ForwardResult::NotTaken,
                Err(ForwardError::Behind) => ForwardResult::Behind,
                Err(ForwardError::Unknown(why)) => ForwardResult::Unknown(why),
                Err(ForwardError::NoRoom(why)) => ForwardResult::NoRoom(why),
            });
            batch
                .into_iter()
                .zip(offered)
                .filter_map(|(pending, offered)| pending.settle(offered))
                .collect()
        }
        Err(RequestError::NotSent(_)) => batch,
        Err(RequestError::Refused(_)) => return Err(batch),
        Ok(_) => settle_all(batch, &|| {
            ForwardResult::Unknown("the leader sent an invalid response".into())
        }),
        Err(error) => settle_all(batch, &|| {
            ForwardResult::Unknown(format!(
                "lost contact with the leader during the request: {error}"
            ))
        }),
    })
}

/// The leader's side of a forwarded batch: one offer, and no passing on, so that no frame circles.
pub(crate) async fn take_forwarded(
    core: &Core,
    proposals: Vec<Arc<Proposal>>,
) -> Vec<Result<Reply, ForwardError>> {
    let into_result = |offered| match offered {
        ForwardResult::Answered(reply) => Ok(reply),
        ForwardResult::NotTaken => Err(ForwardError::NotTaken("this manager is not the leader".into())),
        ForwardResult::Behind => Err(ForwardError::Behind),
        ForwardResult::NoRoom(why) => Err(ForwardError::NoRoom(why)),
        ForwardResult::Unknown(why) => Err(ForwardError::Unknown(why)),
    };
    planted!(ForwardAnsweredEarly => {
        let early = super::injected_bugs::answered_early(core, proposals).await;
        return early.into_iter().map(into_result).collect();
    });
    let offered = admit(core, proposals, Instant::now() + DEADLINE).await;
    failpoint!("reply-forwarded");
    offered.into_iter().map(into_result).collect()
}

fn latest(batch: &[Pending]) -> Instant {
    batch
        .iter()
        .map(|p| p.deadline)
        .max()
        .unwrap_or_else(Instant::now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        command::{ClusterCommand, Principal},
        model::{Timestamp, TokenId},
    };

    #[test]
    fn batches_of_messages_go_after_the_commands_of_the_cluster_and_of_clients() {
        let rank_of = |by, command| {
            rank(&Proposal {
                at: Timestamp::default(),
                by,
                key: None,
                command,
            })
        };
        let client = Principal::Token {
            id: TokenId(1),
            name: "ops".parse().unwrap(),
            from: None,
        };
        let control = || Command::Cluster(ClusterCommand::Finalize { version: 2 });
        let of_client = rank_of(client, control());
        assert!(rank_of(Principal::Manager, control()) < of_client);
        assert!(of_client < rank_of(Principal::Manager, Command::Hub(HubCommand::Batch(Vec::new()))));
    }
}
