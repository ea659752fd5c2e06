//! Which tables each command has changed, and how many objects there are in which state.
//!
//! No command says beforehand what it touches: the tables are held against what they were before it. So nobody can
//! forget to say it, and a command that changes nothing touches nothing, and wakes nobody who waits for a change. Only the
//! cluster's own few fields are not compared: each accepted command about them counts as a change.
//!
//! Agents and placements are too many to search for differences, so their few writers record the keys in [`Written`].

use std::{collections::BTreeSet, sync::Arc};

use imbl::{OrdMap, ordmap::DiffItem};

use super::idempotency::IdempotencyCache;
use crate::{
    model::{
        Agent, AgentId, AgentState, Container, ContainerId, ContainerState, Engine, EngineId, Migration,
        MigrationId, Name, ObjectKind, Placement, PlacementId, Pool, PoolId, ReplicaId, Revision, Tables,
    },
    state::{
        Index, PARTS, State, access::audit::Audit, agents::replica::ReplicaStatus, cluster::events::Events,
    },
};

/// The revision of the last change of each table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TableRevisions([Revision; ObjectKind::ALL.len()]);

impl TableRevisions {
    /// As after a snapshot, which doesn't tell them apart.
    pub(in crate::state) fn all(revision: Revision) -> Self {
        Self([revision; ObjectKind::ALL.len()])
    }

    pub(in crate::state) fn note(&mut self, touched: Tables, revision: Revision) {
        for kind in touched.kinds() {
            self.0[kind as usize] = revision;
        }
    }

    /// The last change of any of these tables.
    pub fn of(&self, tables: Tables) -> Revision {
        let revisions = tables.kinds().map(|kind| self.0[kind as usize]);
        revisions.max().unwrap_or_default()
    }

    /// The tables that changed since.
    pub fn since(&self, older: &Self) -> Tables {
        let changed = |kind: &ObjectKind| self.0[*kind as usize] != older.0[*kind as usize];
        ObjectKind::ALL.into_iter().filter(changed).collect()
    }
}

/// The keys of the agents and placements that the current command has written. Debug builds check that none is missing.
#[derive(Debug, Clone, Default)]
pub(in crate::state) struct Written {
    pub agents: Vec<AgentId>,
    pub placements: Vec<PlacementId>,
}

/// An object as it was and as it is; `None` while it was not there.
pub(in crate::state) type Change<K, V> = (K, Option<Arc<V>>, Option<Arc<V>>);

/// The objects that a command changed, made or removed, of those that events are about.
pub(in crate::state) struct Changed {
    pub containers: Vec<Change<ContainerId, Container>>,
    pub agents: Vec<AgentChange>,
    pub engines: Vec<Change<EngineId, Engine>>,
    pub migrations: Vec<Change<MigrationId, Migration>>,
    pub pools: Vec<Change<PoolId, Pool>>,
}

/// What changed in an agent. It becomes another one with each change of its placements.
pub(in crate::state) struct AgentChange {
    pub id: AgentId,
    pub name: Name,
    /// Whether the agent is still there.
    pub remains: bool,
    /// Whether it had or has more than one replica.
    pub several: bool,
    /// The replicas that may have changed, in order, as they were and as they are. A report is about one of a thousand.
    pub replicas: Vec<(Option<ReplicaStatus>, Option<ReplicaStatus>)>,
}

impl State {
    /// The state as it was, to compare with. Costs some reference counts. Left out is what would only be copied when
    /// it changes, and compared with nothing.
    pub(in crate::state) fn before(&self) -> Self {
        Self {
            answers: IdempotencyCache::default(),
            events: Events::default(),
            audit: Audit::default(),
            refusals: Audit::default(),
            index: Index {
                by_replica: self.index.by_replica.clone(),
                ..Index::default()
            },
            ..self.clone()
        }
    }

    /// Finds what a command about anything but configs has changed, counts it, and notes which tables that touched.
    pub(in crate::state) fn note_changes(&mut self, before: &Self, cluster: bool) -> Changed {
        let written = std::mem::take(&mut self.written);
        let placements = changes_at(written.placements, &before.placements, &self.placements);
        let agents = changes_at(written.agents, &before.agents, &self.agents);
        self.update_journal(before, &placements, &agents);
        let changed = Changed {
            containers: changes(&before.containers, &self.containers),
            agents: self.changed_agents(before, agents, &placements),
            engines: changes(&before.engines, &self.engines),
            migrations: changes(&before.migrations, &self.migrations),
            pools: changes(&before.pools, &self.pools),
        };
        // Tables that are known to have changed are not compared again.
        let known = [
            (ObjectKind::Cluster, cluster),
            (ObjectKind::Container, !changed.containers.is_empty()),
            (ObjectKind::Agent, !changed.agents.is_empty()),
            (ObjectKind::Placement, !placements.is_empty()),
        ];
        let known: Tables = known
            .into_iter()
            .filter(|(_, is)| *is)
            .map(|(kind, _)| kind)
            .collect();
        let parts = PARTS
            .iter()
            .filter(|part| !part.kinds.is_empty() && !known.meets(Tables::of(part.kinds)));
        let touched = parts.filter(|part| (part.differs)(before, self));
        let touched = touched.flat_map(|part| part.kinds).copied();
        let touched = touched.chain(known.kinds()).collect();
        self.tables.note(touched, self.revision);
        self.count(&changed);
        changed
    }

    fn changed_agents(
        &self,
        before: &Self,
        agents: Vec<Change<AgentId, Agent>>,
        placements: &[Change<PlacementId, Placement>],
    ) -> Vec<AgentChange> {
        let reported: BTreeSet<_> = placements
            .iter()
            .filter_map(|(_, was, is)| Some(is.as_ref().or(was.as_ref())?.replica))
            .collect();
        let changed = agents.into_iter().filter_map(|(id, was, is)| {
            let (was, is) = (was.as_deref(), is.as_deref());
            let larger = was.into_iter().chain(is).max_by_key(|one| one.replicas.len())?;
            let of = |ordinal| ReplicaId { agent: id, ordinal };
            let replicas = match was.zip(is).filter(|(was, is)| want_the_same(was, is)) {
                Some((was, is)) => {
                    let reported = reported.range(of(0)..=of(u32::MAX)).copied();
                    BTreeSet::from_iter(was.replicas.differing(&is.replicas).map(of).chain(reported))
                }
                None => larger.replica_ids().collect(),
            };
            Some(AgentChange {
                id,
                name: larger.spec.name.clone(),
                remains: is.is_some(),
                several: larger.replicas.len() > 1,
                replicas: replicas
                    .into_iter()
                    .map(|id| (before.replica(id), self.replica(id)))
                    .collect(),
            })
        });
        changed.collect()
    }

    fn count(&mut self, changed: &Changed) {
        let by_state = &mut self.index.by_state;
        for (_, was, is) in &changed.containers {
            was.iter().for_each(|was| by_state.forget_container(was.state));
            is.iter().for_each(|is| by_state.note_container(is.state));
        }
        for (was, is) in changed.agents.iter().flat_map(|agent| &agent.replicas) {
            was.iter().for_each(|was| by_state.forget_replica(was.state));
            is.iter().for_each(|is| by_state.note_replica(is.state));
        }
    }

    /// When which table changed last.
    pub fn tables(&self) -> &TableRevisions {
        &self.tables
    }

    /// How many objects there are in which state.
    pub fn by_state(&self) -> &ByState {
        &self.index.by_state
    }
}

/// Whether two versions of an agent agree in what the statuses of all its replicas depend on.
fn want_the_same(was: &Agent, is: &Agent) -> bool {
    was.desired == is.desired
        && was.spec.replicas == is.spec.replicas
        && was.is_between_runs() == is.is_between_runs()
}

/// What differs between two tables. Takes as long as there are changes, not objects.
fn changes<K: Ord + Copy, V: PartialEq>(
    before: &OrdMap<K, Arc<V>>,
    now: &OrdMap<K, Arc<V>>,
) -> Vec<Change<K, V>> {
    let items = before.diff(now).map(|item| match item {
        DiffItem::Add(key, new) => (*key, None, Some(new.clone())),
        DiffItem::Remove(key, old) => (*key, Some(old.clone()), None),
        DiffItem::Update { old, new } => (*new.0, Some(old.1.clone()), Some(new.1.clone())),
    });
    items.collect()
}

/// Like [`changes`], for tables that can differ only at `keys`.
fn changes_at<K: Ord + Copy, V: PartialEq>(
    mut keys: Vec<K>,
    before: &OrdMap<K, Arc<V>>,
    now: &OrdMap<K, Arc<V>>,
) -> Vec<Change<K, V>> {
    keys.sort_unstable();
    keys.dedup();
    let pairs = keys.into_iter().map(|key| (key, before.get(&key), now.get(&key)));
    let differing = pairs.filter(|(_, was, is)| was != is);
    let found: Vec<_> = differing
        .map(|(key, was, is)| (key, was.cloned(), is.cloned()))
        .collect();
    debug_assert!(found == changes(before, now), "a write was not recorded");
    found
}

/// How many containers and replicas there are in which state. Kept in step with each change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ByState {
    containers: [usize; ContainerState::ALL.len()],
    replicas: [usize; AgentState::ALL.len()],
}

impl ByState {
    /// Containers in a state.
    pub fn containers(&self, state: ContainerState) -> usize {
        self.containers[state as usize]
    }

    /// Replicas in a state.
    pub fn replicas(&self, state: AgentState) -> usize {
        self.replicas[state as usize]
    }

    pub(in crate::state) fn note_container(&mut self, state: ContainerState) {
        self.containers[state as usize] += 1;
    }

    fn forget_container(&mut self, state: ContainerState) {
        self.containers[state as usize] -= 1;
    }

    pub(in crate::state) fn note_replica(&mut self, state: AgentState) {
        self.replicas[state as usize] += 1;
    }

    fn forget_replica(&mut self, state: AgentState) {
        self.replicas[state as usize] -= 1;
    }
}
