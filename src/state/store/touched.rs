//! Which tables each command has changed, and how many objects there are in which state.
//!
//! No command says beforehand what it touches: the tables are held against what they were before it. So nobody can
//! forget to say it, and a command that changes nothing touches nothing, and wakes nobody who waits for a change. Only the
//! cluster's own few fields are not compared: each accepted command about them counts as a change.
//!
//! Agents and placements are too many to compare, and an old version of their tables would make each write copy a path of
//! the tree. Their few writers record the old values in [`Written`] instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::{OrdMap, ordmap::DiffItem};

use super::idempotency::IdempotencyCache;
use crate::{
    Index, PARTS, State,
    access::audit::Audit,
    agents::replica::{self, ReplicaStatus},
    cluster::events::Events,
    model::{
        Agent, AgentId, AgentState, Container, ContainerId, ContainerState, Engine, EngineId, Migration,
        MigrationId, Name, ObjectKind, Placement, PlacementId, PlacementRole, Pool, PoolId, ReplicaId,
        Revision, Tables,
    },
};

/// The revision of the last change of each table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TableRevisions([Revision; ObjectKind::ALL.len()]);

impl TableRevisions {
    /// As after a snapshot, which doesn't tell them apart.
    pub(crate) fn all(revision: Revision) -> Self {
        Self([revision; ObjectKind::ALL.len()])
    }

    pub(crate) fn note(&mut self, touched: Tables, revision: Revision) {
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

/// The agents and placements that the current command has written, with their earlier values.
#[derive(Debug, Clone, Default)]
pub(crate) struct Written {
    pub agents: BTreeMap<AgentId, Option<Arc<Agent>>>,
    pub placements: BTreeMap<PlacementId, Option<Arc<Placement>>>,
    /// The earlier state including these tables, with which debug builds check the recorded changes.
    whole: Option<Arc<State>>,
}

/// An object as it was and as it is; `None` while it was not there.
pub(crate) type Change<K, V> = (K, Option<Arc<V>>, Option<Arc<V>>);

/// The objects that a command changed, made or removed, of those that events are about.
pub(crate) struct Changed {
    pub containers: Vec<Change<ContainerId, Container>>,
    pub agents: Vec<AgentChange>,
    pub engines: Vec<Change<EngineId, Engine>>,
    pub migrations: Vec<Change<MigrationId, Migration>>,
    pub pools: Vec<Change<PoolId, Pool>>,
}

/// What changed in an agent. It becomes another one with each change of its placements.
pub(crate) struct AgentChange {
    pub id: AgentId,
    pub name: Name,
    /// The agent before the command.
    pub was: Option<Arc<Agent>>,
    /// Whether the agent is still there.
    pub remains: bool,
    /// Whether it had or has more than one replica.
    pub several: bool,
    /// The replicas that may have changed, in order, as they were and as they are. A report is about one of a thousand.
    pub replicas: Vec<(Option<ReplicaStatus>, Option<ReplicaStatus>)>,
}

impl State {
    /// Begins to record changes, and returns the parts of the state that [`Self::note_changes`] compares. Agents, placements and
    /// indexes are not among them.
    pub(crate) fn before(&mut self) -> Self {
        self.written = Written::default();
        let before = Self {
            agents: OrdMap::new(),
            placements: OrdMap::new(),
            answers: IdempotencyCache::default(),
            events: Events::default(),
            audit: Audit::default(),
            refusals: Audit::default(),
            index: Index::default(),
            ..self.clone()
        };
        self.written.whole = cfg!(debug_assertions).then(|| {
            let mut whole = before.clone();
            (whole.agents, whole.placements) = (self.agents.clone(), self.placements.clone());
            whole.index.by_replica = self.index.by_replica.clone();
            Arc::new(whole)
        });
        before
    }

    /// Finds what a command about anything but configs has changed, counts it, and notes which tables that touched.
    pub(crate) fn note_changes(&mut self, before: &Self, cluster: bool) -> Changed {
        let written = std::mem::take(&mut self.written);
        let placements = changes_at(written.placements, &self.placements);
        let agents = changes_at(written.agents, &self.agents);
        if let Some(whole) = &written.whole {
            assert!(
                placements == changes(&whole.placements, &self.placements),
                "a placement was not recorded"
            );
            assert!(
                agents == changes(&whole.agents, &self.agents),
                "an agent was not recorded"
            );
        }
        self.update_journal(before, &placements, &agents);
        let changed = Changed {
            containers: changes(&before.containers, &self.containers),
            agents: self.changed_agents(before, agents, &placements),
            engines: changes(&before.engines, &self.engines),
            migrations: changes(&before.migrations, &self.migrations),
            pools: changes(&before.pools, &self.pools),
        };
        if let Some(whole) = &written.whole {
            for (was, is) in changed.agents.iter().flat_map(|agent| &agent.replicas) {
                let id = was.as_ref().or(is.as_ref()).map(|status| status.id);
                assert_eq!(*was, id.and_then(|id| whole.replica(id)));
            }
        }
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
        let mut reported: BTreeMap<ReplicaId, Vec<_>> = BTreeMap::new();
        for change @ (_, was, is) in placements {
            if let Some(placement) = is.as_ref().or(was.as_ref()) {
                reported.entry(placement.replica).or_default().push(change);
            }
        }
        let changed = agents.into_iter().filter_map(|(id, old, is)| {
            let (was, is) = (old.as_deref(), is.as_deref());
            let larger = was.into_iter().chain(is).max_by_key(|one| one.replicas.len())?;
            let of = |ordinal| ReplicaId { agent: id, ordinal };
            let replicas = match was.zip(is).filter(|(was, is)| want_the_same(was, is)) {
                Some((was, is)) => {
                    let reported = reported.range(of(0)..=of(u32::MAX)).map(|(id, _)| *id);
                    BTreeSet::from_iter(was.replicas.differing(&is.replicas).map(of).chain(reported))
                }
                None => larger.replica_ids().collect(),
            };
            let statuses = |id: ReplicaId| {
                let changes = reported.get(&id).map_or(&[][..], Vec::as_slice);
                let earlier = was.and_then(|was| {
                    let active = self.active_before(id, changes);
                    Some(replica::status(before, was, id, was.replica(id.ordinal)?, active))
                });
                (earlier, self.replica(id))
            };
            Some(AgentChange {
                id,
                name: larger.spec.name.clone(),
                remains: is.is_some(),
                several: larger.replicas.len() > 1,
                replicas: replicas.into_iter().map(statuses).collect(),
                was: old,
            })
        });
        changed.collect()
    }

    /// The active placement that a replica had before these changes of its placements.
    fn active_before(
        &self,
        id: ReplicaId,
        changes: &[&Change<PlacementId, Placement>],
    ) -> Option<Arc<Placement>> {
        let unchanged = self
            .placements_of_replica(id)
            .filter(|one| changes.iter().all(|(changed, ..)| *changed != one.id));
        let all = unchanged.chain(changes.iter().filter_map(|(_, was, _)| was.as_ref()));
        let active = all.filter(|one| one.role == PlacementRole::Active);
        active.min_by_key(|one| one.id).cloned()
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

/// Like [`changes`], from the earlier values of the keys that were `written`.
fn changes_at<K: Ord + Copy, V: PartialEq>(
    written: BTreeMap<K, Option<Arc<V>>>,
    now: &OrdMap<K, Arc<V>>,
) -> Vec<Change<K, V>> {
    let pairs = written
        .into_iter()
        .map(|(key, was)| (key, was, now.get(&key).cloned()));
    pairs.filter(|(_, was, is)| was != is).collect()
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

    pub(crate) fn note_container(&mut self, state: ContainerState) {
        self.containers[state as usize] += 1;
    }

    fn forget_container(&mut self, state: ContainerState) {
        self.containers[state as usize] -= 1;
    }

    pub(crate) fn note_replica(&mut self, state: AgentState) {
        self.replicas[state as usize] += 1;
    }

    fn forget_replica(&mut self, state: AgentState) {
        self.replicas[state as usize] -= 1;
    }
}
