//! Moves sessions to other managers: some after a manager has returned or joined, and all if this manager stops or cannot store saves.
//!
//! A manager that has clearly more than its share of sessions redirects some runners to the manager with the fewest. The target
//! has just confirmed that it is serving, and a runner moves only if it can reach the target. Sessions with streams are not moved.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::{
    model::save::MAX_SEGMENT_BYTES,
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId},
    session::Core,
};

/// Between two looks.
const PERIOD: Duration = Duration::from_secs(15);

/// The time between two checks of this manager's room.
const ROOM_PERIOD: Duration = Duration::from_secs(1);

/// Sessions that are sent away at a time. Each costs a handshake and an entry.
const AT_ONCE: usize = 50;

/// Fewer sessions than this are no load.
const FEW: usize = 4;

/// For a linearizable read.
const ANSWER: Duration = Duration::from_secs(3);

/// The time between two rounds of a drain.
const DRAIN_ROUND: Duration = Duration::from_millis(50);

/// A drain waits this long for another manager to respond, and twice as long for the next runner to move.
const DRAIN_PATIENCE: Duration = Duration::from_secs(1);

/// Requests a manager's number of sessions. Only a manager that can accept another session responds.
#[derive(Debug, Serialize, Deserialize)]
struct SessionCountRequest;

impl PeerRequest for SessionCountRequest {
    const ID: QuestionId = QuestionId(55);
    type Answer = usize;
}

pub(in crate::session) async fn run(core: Arc<Core>, peers: Peers) {
    peers.answer(
        ConnectionKind::FORWARD,
        &core,
        |core, _, SessionCountRequest| async move {
            if core.streams.is_draining() {
                return Err("this manager is stopping".to_owned());
            }
            let serves = core.consensus.read().await;
            serves
                .map(|_| core.roster.count())
                .map_err(|error| error.to_string())
        },
    );
    tokio::join!(spread(&core, &peers), leave_while_full(&core, &peers));
}

/// Sends all runners to managers that can store their saves, while this one cannot.
async fn leave_while_full(core: &Core, peers: &Peers) {
    loop {
        sleep(ROOM_PERIOD).await;
        if core.blobs.accepts_saves() || core.roster.count() == 0 {
            continue;
        }
        let mut others = core.blobs.shortfalls(0).await;
        others.retain(|_, lacking| *lacking == 0);
        let others = peers
            .ask_each(others.into_keys(), &SessionCountRequest, ANSWER)
            .await
            .answered;
        for address in others.keys().filter_map(|id| core.blobs.session_address(*id)) {
            core.roster.send_to(
                &address,
                core.roster.count().div_ceil(others.len()).min(AT_ONCE),
                true,
            );
        }
    }
}

async fn spread(core: &Core, peers: &Peers) {
    loop {
        sleep(PERIOD).await;
        if core.roster.count() < FEW {
            continue;
        }
        // A manager without room for a large save would send the runner back.
        let shortfalls = core.blobs.shortfalls(MAX_SEGMENT_BYTES.into()).await;
        let mut others = peers.ask_others(&SessionCountRequest, ANSWER).await.answered;
        others.retain(|id, _| shortfalls.get(id).is_none_or(|lacking| *lacking == 0));
        let counts = Vec::from_iter(others.values().copied());
        let emptiest = others.iter().min_by_key(|(_, count)| **count);
        if let Some(member) = emptiest.and_then(|(id, _)| peers.others().remove(id)) {
            core.roster
                .send_to(&member.info.session, surplus(core.roster.count(), &counts), false);
        }
    }
}

/// Moves all sessions to other managers. Returns when they have moved, or when the remaining ones do not.
pub(in crate::session) async fn hand_over(core: &Core, peers: &Peers) {
    if core.roster.count() == 0 {
        return;
    }
    let serving = peers
        .ask_others(&SessionCountRequest, DRAIN_PATIENCE)
        .await
        .answered;
    let targets = Vec::from_iter(serving.keys().filter_map(|id| peers.others().remove(id)));
    let (mut left, mut moved_at) = (usize::MAX, Instant::now());
    for target in targets.iter().cycle() {
        let now = core.streams.dependents();
        if now < left {
            (left, moved_at) = (now, Instant::now());
        }
        if left == 0 || moved_at.elapsed() >= 2 * DRAIN_PATIENCE {
            return;
        }
        let share = core.roster.count().div_ceil(targets.len());
        core.roster
            .send_to(&target.info.session, share.min(AT_ONCE), true);
        sleep(DRAIN_ROUND).await;
    }
}

/// How many sessions go to the emptiest of the others.
fn surplus(own: usize, others: &[usize]) -> usize {
    let share = others
        .iter()
        .fold(own, |sum, count| sum.saturating_add(*count))
        .div_ceil(others.len() + 1);
    let room = share.saturating_sub(others.iter().copied().min().unwrap_or(share));
    // Two that are as full may both send some.
    let fuller = 1 + others.iter().filter(|count| **count > share).count();
    if room <= 1 + share / 5 {
        return 0;
    }
    own.saturating_sub(share).min(room.div_ceil(fuller)).min(AT_ONCE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_clearly_too_much_is_sent_away() {
        assert_eq!(surplus(6, &[6, 0]), 2);
        assert_eq!(surplus(12, &[0, 0]), 4);
        assert_eq!(surplus(2_500, &[2_500, 0]), AT_ONCE);
        for (own, others) in [(5, &[4, 3][..]), (110, &[100, 90]), (4, &[8, 0]), (9, &[])] {
            assert_eq!(surplus(own, others), 0, "{own} beside {others:?}");
        }
    }
}
