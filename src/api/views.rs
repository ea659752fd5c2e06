//! Builds the response types that need the replicated state, which `api_types` does not depend on.

use crate::{
    api_types::{
        AgentView, AuditView, HubStats, MailboxView, MigrationView, PoolState, PoolView, ReplicaCounts,
        ReplicaView, ScheduleView, SecretView,
    },
    command::Principal,
    model::{
        Agent, AgentState, ContainerState, InputKey, Migration, MigrationStep, PlacementRole, Pool, Scope,
        Secret, Timestamp,
        hub::{LetterCounts, MailboxId},
        whole_millis,
    },
    state::{AuditRecord, MAX_HUB_BYTES, Mailbox, ReplicaStatus, State},
};

/// Describes an agent and the status of its replicas.
pub(crate) fn agent(agent: &Agent, state: &State) -> AgentView {
    let replicas: Vec<_> = state
        .replicas(agent)
        .into_iter()
        .map(|status| replica(status, state))
        .collect();
    // An agent has at least one replica. Without one, it would be shown as pending.
    let first = replicas.first();
    let worst = most_urgent(&replicas);
    let reason = worst.map(|replica| agent_reason(replica, replicas.len()));
    AgentView {
        id: agent.id,
        name: agent.spec.name.clone(),
        version: agent.version,
        state: worst.map_or(AgentState::Pending, |replica| replica.state),
        sleeping: state.is_agent_sleeping(agent),
        reason: reason.unwrap_or_default(),
        desired: agent.desired,
        generation: agent.generation,
        container: first.and_then(|first| first.container),
        container_name: first.and_then(|first| first.container_name.clone()),
        epoch: first.map_or(0, |first| first.epoch),
        restarts: replicas
            .iter()
            .map(|replica| replica.restarts)
            .fold(0, u32::saturating_add),
        counts: replica_counts(agent, state, &replicas),
        rollout: agent.rollout.clone(),
        schedule: schedule(agent),
        replicas,
        deployed_at: agent.deployed_at,
        spec: agent.spec.clone(),
    }
}

fn schedule(agent: &Agent) -> Option<ScheduleView> {
    let progress = agent.runs.as_ref()?;
    let mut runs: Vec<_> = progress.past.iter().chain(&progress.current).copied().collect();
    runs.sort_unstable_by_key(|run| std::cmp::Reverse(run.number));
    let is_active = agent.desired == crate::model::Desired::Running;
    Some(ScheduleView {
        next_run: progress.next_run().filter(|_| is_active),
        last_success: progress.last_success(),
        skipped: progress.skipped,
        skipped_total: progress.skipped_total,
        runs,
    })
}

/// Returns the first replica among those that most need attention.
pub(crate) fn most_urgent(replicas: &[ReplicaView]) -> Option<&ReplicaView> {
    replicas.iter().min_by_key(|replica| urgency(replica.state))
}

/// Formats a replica's reason as the reason of an agent that has `replicas` replicas.
pub(crate) fn agent_reason(replica: &ReplicaView, replicas: usize) -> String {
    match replicas {
        1 => replica.reason.clone(),
        _ => format!("replica {}: {}", replica.ordinal, replica.reason),
    }
}

/// Describes one replica.
pub(crate) fn replica(status: ReplicaStatus, state: &State) -> ReplicaView {
    let container = status.container();
    let active = status.active.as_ref();
    let agent = state.agent(status.id.agent);
    let replica = agent.and_then(|agent| agent.replica(status.id.ordinal));
    ReplicaView {
        ordinal: status.id.ordinal,
        placement: active.map(|placement| placement.id),
        container,
        container_name: container
            .and_then(|id| state.container(id))
            .map(|container| container.name.clone()),
        epoch: status.epoch,
        generation: active.map(|placement| placement.generation),
        state: status.state,
        sleeping: state.is_sleeping(status.id),
        reason: status.reason.to_string(),
        restarts: status.restarts(),
        exit_code: status.exit_code,
        went_back: state.went_back(status.id),
        attempts: replica.map_or(0, |one| one.attempts),
        outcome_unknown: replica.is_some_and(|one| one.outcome_unknown),
        save_failure: state.save_failure(status.id).map(str::to_owned),
        not_listening: active.is_some_and(|placement| placement.details.not_listening),
        files_notes: active.map_or_else(Vec::new, |placement| placement.details.files_notes.clone()),
    }
}

fn replica_counts(agent: &Agent, state: &State, replicas: &[ReplicaView]) -> ReplicaCounts {
    let count = |state| replicas.iter().filter(|replica| replica.state == state).count();
    ReplicaCounts {
        pending: count(AgentState::Pending),
        running: count(AgentState::Running),
        updated: state
            .placements_of(agent.id)
            .filter(|one| one.role == PlacementRole::Active && !agent.is_outdated(one))
            .count(),
        crash_loop: count(AgentState::CrashLoop),
        unschedulable: count(AgentState::Unschedulable),
    }
}

/// Ranks states by their need for an operator's attention. Lower is more urgent.
pub(crate) fn urgency(state: AgentState) -> u8 {
    use AgentState as S;
    match state {
        S::CrashLoop | S::Failed => 0,
        S::Unschedulable => 1,
        S::Pending | S::Assigned | S::Starting | S::Stopping => 2,
        S::Running => 3,
        S::Paused | S::Stopped => 4,
    }
}

/// Describes a migration, with the current names of its containers.
pub(crate) fn migration(migration: &Migration, state: &State) -> MigrationView {
    let frozen_at = migration
        .frozen_at
        .filter(|_| migration.step == MigrationStep::Done);
    let running_at = migration.running_at.unwrap_or(migration.stepped_at);
    let is_starting = matches!(migration.step, MigrationStep::Prepare | MigrationStep::Verify);
    let target = state.placement(migration.target);
    MigrationView {
        id: migration.id,
        version: migration.version,
        agent: migration.replica.agent,
        agent_name: migration.agent.clone(),
        replica: migration.replica.ordinal,
        cause: migration.cause,
        from: state.container_name(migration.from),
        to: state.container_name(migration.to),
        step: migration.step,
        reason: state.awaited(migration),
        not_listening: is_starting && target.is_some_and(|one| one.details.not_listening),
        began_at: migration.began_at,
        stepped_at: migration.stepped_at,
        downtime_millis: frozen_at.map(|at| whole_millis(running_at.since(at))),
    }
}

/// Describes a pool and the status of its containers.
pub(crate) fn pool(pool: &Pool, state: &State) -> PoolView {
    let records: Vec<_> = pool
        .staying()
        .map(|number| state.pool_container(pool, number))
        .collect();
    let doing = if pool.deleted {
        PoolState::Deleting
    } else if pool.trouble.is_some() {
        PoolState::Failing
    } else if records
        .iter()
        .any(|one| one.is_none_or(|one| one.waits_for_runner()))
    {
        PoolState::Growing
    } else if records.len() < pool.members.len() {
        PoolState::Shrinking
    } else {
        PoolState::Steady
    };
    PoolView {
        id: pool.id,
        name: pool.spec.name.clone(),
        version: pool.version,
        state: doing,
        reason: pool.trouble.as_ref().unwrap_or(&pool.reason).clone(),
        size: pool.members.len(),
        ready: records
            .iter()
            .flatten()
            .filter(|one| one.state == ContainerState::Ready)
            .count(),
        digest: pool.digest.clone(),
        created_at: pool.created_at,
        spec: pool.spec.clone(),
    }
}

/// Describes a secret, and the agents in a scope that use it.
pub(crate) fn secret(secret: &Secret, state: &State, scope: &Scope) -> SecretView {
    let readers = state.readers(&InputKey::Secret(secret.name.clone()));
    let readers = readers.filter(|agent| scope.covers(&agent.spec.name));
    SecretView {
        name: secret.name.clone(),
        version: secret.version,
        updated_at: secret.updated_at,
        agents: readers.take(10).map(|agent| agent.spec.name.clone()).collect(),
        latest_key: state.has_latest_key(secret),
    }
}

/// Describes an audit record, with the current name of its container.
pub fn audit_record(record: &AuditRecord, state: &State) -> AuditView {
    let container = match record.by {
        Principal::Runner { container, .. } => Some(container),
        _ => None,
    };
    let (token, token_name, from) = match &record.by {
        Principal::Token { id, name, from } => (Some(*id), Some(name.clone()), *from),
        Principal::Member(member) => (Some(member.id), Some(member.name.clone()), member.from),
        Principal::Runner { from, .. } => (None, None, Some(*from)),
        _ => (None, None, None),
    };
    AuditView {
        revision: record.revision,
        at: record.at,
        token,
        token_name,
        role: record.role,
        identity: match &record.by {
            Principal::Member(member) => member.identity.as_deref().cloned(),
            _ => None,
        },
        container,
        container_name: container.and_then(|id| Some(state.container(id)?.name.clone())),
        from,
        operation: record.operation.to_string(),
        object: record.object.as_ref().map(ToString::to_string),
        name: record.name.clone(),
    }
}

/// Describes a mailbox at the time `now`. Returns `None` for a mailbox of replies, which has no address.
pub(crate) fn mailbox(
    id: &MailboxId,
    mailbox: &Mailbox,
    state: &State,
    now: Timestamp,
) -> Option<MailboxView> {
    let (usage, dead) = (mailbox.usage(), state.dead_letters_of(id));
    let oldest_at = mailbox.messages().next().map(|oldest| oldest.at);
    Some(MailboxView {
        address: state.address_of(id)?,
        waiting: usage.messages,
        in_flight: mailbox.taken(),
        bytes: usage.bytes + dead.bytes,
        dead_letters: dead.messages,
        oldest_at,
        oldest_age_seconds: oldest_at.map(|at| now.since(at).as_secs()),
        subscriptions: mailbox.subscriptions().cloned().collect(),
        policy: mailbox.policy,
        counts: mailbox.counts,
    })
}

/// The totals of the whole hub.
pub(crate) fn hub_stats(state: &State) -> HubStats {
    let totals = state.hub_totals();
    HubStats {
        waiting: totals.waiting.messages,
        dead_letters: totals.dead.messages,
        bytes: totals.bytes,
        max_bytes: MAX_HUB_BYTES,
        subscriptions: totals.subscriptions as u64,
        inboxes: totals.inboxes as u64,
        counts: totals.counts,
    }
}

/// The totals of a scope. In namespaces, `counts` covers only the mailboxes that still exist.
pub(crate) fn hub_stats_within(state: &State, scope: &Scope) -> HubStats {
    if scope.is_cluster() {
        return hub_stats(state);
    }
    let names = scope.namespaces().iter();
    let mut stats = HubStats {
        waiting: 0,
        dead_letters: state.count_dead_letters_in(scope),
        bytes: names
            .map(|name| state.namespace_usage(name.as_str()).mailbox_bytes)
            .sum(),
        max_bytes: MAX_HUB_BYTES,
        subscriptions: 0,
        inboxes: 0,
        counts: LetterCounts::default(),
    };
    for (id, mailbox) in state.mailboxes_in(scope, MailboxId::FIRST) {
        stats.waiting += mailbox.usage().messages;
        stats.subscriptions += mailbox.subscriptions().count() as u64;
        stats.inboxes += u64::from(matches!(id, MailboxId::Inbox(_)));
        let (sum, more) = (&mut stats.counts, mailbox.counts);
        sum.accepted += more.accepted;
        sum.refused += more.refused;
        sum.redelivered += more.redelivered;
        sum.acknowledged += more.acknowledged;
        sum.dead_lettered += more.dead_lettered;
        sum.resent += more.resent;
        sum.purged += more.purged;
    }
    stats
}
