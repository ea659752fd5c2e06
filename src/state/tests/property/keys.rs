//! The invariants of commits, timers, schedules and sleep, and the outcomes that the property test has to reach.

use std::{collections::BTreeMap, ops::Bound};

use crate::{
    command::{HubCommand, HubOp, KeyCommand},
    model::{
        Blob,
        hub::{Commit, CommitResult, HubError, HubErrorKind, HubResponse, MailboxId, VersionedState},
    },
    tests::*,
};

/// The commit of an entry that has no other operation, and its answer.
fn lone_commit<'a>(
    command: &'a Command,
    reply: &'a Reply,
) -> Option<(&'a Commit, std::result::Result<&'a CommitResult, &'a HubError>)> {
    let (Command::Hub(HubCommand::Batch(ops)), Ok(Outcome::Errands(answers)), false) =
        (command, &reply.result, reply.replayed)
    else {
        return None;
    };
    match (&ops[..], &answers[..]) {
        ([(_, HubOp::Commit { commit, .. })], [Some(Ok(HubResponse::Committed(result)))]) => {
            Some((commit.as_ref(), Ok(result)))
        }
        ([(_, HubOp::Commit { commit, .. })], [Some(Err(refusal))]) => Some((commit.as_ref(), Err(refusal))),
        _ => None,
    }
}

/// The packs that hold states.
pub(super) fn packs(state: &State) -> Vec<Blob> {
    let all = state.key_stores().flat_map(|(_, store)| store.packs());
    all.map(|pack| pack.blob).collect()
}

pub(super) fn check_entry(before: &State, after: &State, command: &Command, reply: &Reply) {
    a_commit_is_atomic(before, after, command, reply);
    versions_only_grow(before, after);
    no_timer_fires_early(after);
}

fn a_commit_is_atomic(before: &State, after: &State, command: &Command, reply: &Reply) {
    match lone_commit(command, reply) {
        Some((commit, Ok(result))) if !result.repeated => {
            let mailboxes = after.mailboxes(MailboxId::FIRST);
            let waiting = Vec::from_iter(
                mailboxes
                    .flat_map(|(_, one)| one.messages())
                    .map(|one| one.number),
            );
            assert!(commit.ack.iter().all(|one| !waiting.contains(one)), "{commit:?}");
            assert!(
                result.sent.iter().all(|one| waiting.contains(&one.number)),
                "{commit:?}"
            );
            assert_eq!(result.sent.len(), commit.send.len());
        }
        Some((commit, _)) => assert!(
            before.key_stores == after.key_stores
                && before.mailboxes == after.mailboxes
                && before.sent == after.sent,
            "a refused or repeated commit had an effect: {commit:?}"
        ),
        None => {}
    }
}

/// A state changes only together with its version, which is then one that the cluster has never used. Packing keeps the size.
fn versions_only_grow(before: &State, after: &State) {
    for (agent, store) in after.key_stores() {
        for (owner, _) in store.records(Bound::Unbounded) {
            let old = before.key_store(agent.id).map(|old| old.state(owner));
            let (old, new) = (old.unwrap_or_default(), store.state(owner));
            let is_same = (old.version, old.value.bytes()) == (new.version, new.value.bytes());
            // A commit can delete a key, and create it again by a message.
            let is_empty = new == VersionedState::default();
            assert!(
                is_same || is_empty || new.version > before.hub.last_number,
                "{old:?} became {new:?}"
            );
        }
    }
}

fn no_timer_fires_early(after: &State) {
    for message in after
        .mailboxes(MailboxId::FIRST)
        .flat_map(|(_, one)| one.messages())
    {
        assert!(
            message.timer.iter().all(|firing| firing.due <= message.at),
            "{message:?}"
        );
    }
}

/// Adds one to the count of each outcome that an entry has, and lists the others with their counts unchanged.
pub(super) fn count_outcomes(
    counts: &mut BTreeMap<&'static str, u64>,
    (before, after): (&State, &State),
    command: &Command,
    reply: &Reply,
) {
    let commit = lone_commit(command, reply);
    let accepted = commit.and_then(|(commit, answer)| Some((commit, answer.ok()?.repeated)));
    let refusal = commit.and_then(|(_, answer)| Some(answer.err()?.kind));
    let key_command = match command {
        Command::Hub(HubCommand::Keys(command)) => Some(command),
        _ => None,
    };
    let has_fewer_keys = after.key_usage().keys < before.key_usage().keys;
    let is_sleep = matches!(command, Command::Agent(AgentCommand::Sleep(_)));
    let has_woken = after.sleeping_replicas() < before.sleeping_replicas();
    let in_runs = |state: &State| {
        let runs = state.agents(None).filter_map(|agent| agent.runs.as_ref());
        runs.filter(|runs| runs.current.is_some()).count()
    };
    let outcomes = [
        (
            "commit with ack",
            accepted.is_some_and(|(commit, repeated)| !repeated && !commit.ack.is_empty()),
        ),
        (
            "commit with messages",
            accepted.is_some_and(|(commit, repeated)| !repeated && !commit.send.is_empty()),
        ),
        (
            "commit of a fenced process",
            refusal == Some(HubErrorKind::Fenced),
        ),
        (
            "commit refused after its checks",
            matches!(refusal, Some(HubErrorKind::MailboxFull | HubErrorKind::Quota)),
        ),
        ("state put", matches!(reply.result, Ok(Outcome::StatePut { .. }))),
        (
            "key deleted",
            matches!(key_command, Some(KeyCommand::Delete { .. })) && has_fewer_keys,
        ),
        (
            "key expired",
            matches!(key_command, Some(KeyCommand::Expire { .. })) && has_fewer_keys,
        ),
        (
            "state packed",
            after.key_usage().unpacked < before.key_usage().unpacked
                && matches!(key_command, Some(KeyCommand::Pack { .. })),
        ),
        ("timer fired", after.key_counts().1 > before.key_counts().1),
        (
            "run started",
            matches!(command, Command::Agent(AgentCommand::Run(_))) && in_runs(after) > in_runs(before),
        ),
        (
            "fell asleep",
            is_sleep && after.sleeping_replicas() > before.sleeping_replicas(),
        ),
        ("woken by a call", is_sleep && has_woken),
        (
            "woken by a message",
            matches!(command, Command::Hub(_)) && has_woken,
        ),
        (
            "emergency stop",
            matches!(reply.result, Ok(Outcome::EmergencyStopped { paused: 1.., .. })),
        ),
    ];
    for (outcome, happened) in outcomes {
        *counts.entry(outcome).or_default() += u64::from(happened);
    }
}
