//! The indexes of the tables. Each change updates them. They are not in snapshots, and are rebuilt when one is loaded.

use std::{collections::BTreeSet, thread};

use imbl::{OrdMap, OrdSet};

use super::{journal::Journal, parallel::Job};
use crate::{
    ByState, State,
    access::namespaces::Holdings,
    agents::{placement::ByReplica, replica, shared_memory::SharedMemory, sleep::SleepIndex},
    checkpoints::inline::InlineUsage,
    hub::HubIndex,
    migrations::drain_index::DrainIndex,
    model::{
        AgentId, Blob, BlobId, BundleId, ContainerId, EngineId, HostName, InputKey, JoinTokenId, MigrationId,
        Name, NamespaceName, Placement, PlacementId, PlacementRole, ReplicaId, Resources, Timestamp,
    },
};

/// From this many placements on, they are indexed on a thread of their own.
const MANY_PLACEMENTS: usize = 1_000;

/// What can be computed from the tables, kept for speed.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Index {
    pub container_names: OrdMap<Name, ContainerId>,
    pub engine_containers: OrdMap<String, ContainerId>,
    /// The sum of what all records of containers take.
    pub container_bytes: u64,
    pub agent_names: OrdMap<Name, AgentId>,
    /// The agents whose current spec has `expose`.
    pub exposed: OrdMap<Name, AgentId>,
    /// The agent of each host in the `expose.hosts` of a current spec.
    pub hosts: OrdMap<HostName, AgentId>,
    /// The sum of what all specs take.
    pub spec_bytes: u64,
    /// How many replicas all agents have.
    pub replicas: usize,
    /// The sum of the restarts of all replicas.
    pub restarts: u64,
    /// How many agents have a placement.
    pub placed_agents: usize,
    pub placed: OrdMap<ContainerId, Placed>,
    /// Not computed from the tables: it is empty after a snapshot has been read.
    pub journal: Journal,
    pub shared_memory: SharedMemory,
    pub by_replica: ByReplica,
    pub pending: OrdSet<ReplicaId>,
    /// Replicas that wait to be moved after their runner gave up.
    pub crashed: OrdSet<ReplicaId>,
    /// Placements that have lost their room and are not told to stop yet.
    pub displaced: OrdSet<PlacementId>,
    /// Placements whose last periodic save failed.
    pub failing_saves: OrdSet<PlacementId>,
    /// Agents with a roll-out under way.
    pub rolling: OrdSet<AgentId>,
    /// Agents whose spec has links.
    pub linking: OrdSet<AgentId>,
    /// The next time of each job whose schedule is active.
    pub due_runs: OrdSet<(Timestamp, AgentId)>,
    pub sleep: SleepIndex,
    /// Agents that an emergency stop has yet to pause or resume.
    pub due_holds: OrdSet<AgentId>,
    /// Which agents name which config or secret.
    pub readers: OrdSet<(InputKey, AgentId)>,
    pub by_state: ByState,
    pub engine_names: OrdMap<Name, EngineId>,
    /// Candidates of scans by their keys.
    pub fingerprints: OrdMap<String, ContainerId>,
    /// Approved ones, and those that a runner is brought into, by the token that lets it in.
    pub invitations: OrdMap<JoinTokenId, ContainerId>,
    /// How many containers there are whose runners joined with a token.
    pub joined: OrdMap<JoinTokenId, usize>,
    /// The blobs that are named, and by how many checkpoints, bundles and letters.
    pub blobs: OrdMap<BlobId, (Blob, u32)>,
    /// The total size of checkpoints, bundles and packed states.
    pub blob_bytes: u64,
    pub inline: InlineUsage,
    /// Which agents have a generation with which bundle.
    pub bundle_pins: OrdSet<(BundleId, AgentId)>,
    /// The agents whose current spec names each image, by image key.
    pub image_users: OrdMap<String, OrdSet<AgentId>>,
    /// The migrations that are under way.
    pub moving: OrdMap<ReplicaId, MigrationId>,
    pub last_migration: OrdMap<ReplicaId, MigrationId>,
    /// Containers with a drain that have not become empty.
    pub draining: DrainIndex,
    pub hub: HubIndex,
    /// The objects and the usage of each namespace.
    pub namespaces: OrdMap<NamespaceName, Holdings>,
}

/// The placements in one container, and what they ask for together.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Placed {
    /// The placements.
    pub placements: OrdSet<PlacementId>,
    /// The sum of their requested resources.
    pub used: Resources,
    /// The ports that they listen on.
    pub ports: OrdSet<u16>,
    /// How many of them have ended.
    pub ended: usize,
    /// How many of them are active and have not been told to leave.
    pub staying: usize,
}

impl State {
    /// Whether nothing that placements depend on differs between two states. Compares by identity:
    /// `false` may be wrong, `true` never is.
    pub fn same_placing(&self, other: &Self) -> bool {
        self.containers.ptr_eq(&other.containers)
            && self.index.pending.ptr_eq(&other.index.pending)
            && self.index.placed.ptr_eq(&other.index.placed)
    }

    pub(crate) fn compute_index(&self) -> Index {
        let mut index = Index::default();
        for container in self.containers.values() {
            index.note_container(container);
            index.by_state.note_container(container.state);
        }
        self.index_agents_and_placements(&mut index);
        for (id, engine) in &self.engines {
            index.engine_names.insert(engine.name.clone(), *id);
        }
        let replicas = self
            .checkpoints
            .keys()
            .chain(self.chunks.keys().map(|(replica, _)| replica));
        for replica in replicas.collect::<BTreeSet<_>>() {
            self.blobs_of(*replica)
                .into_iter()
                .for_each(|blob| index.note_blob(blob));
            self.segments_of(*replica)
                .into_iter()
                .for_each(|one| index.note_segment(one));
        }
        index.inline = InlineUsage::of(&self.inline_deltas);
        let parts = self.bundles.values().flat_map(|bundle| &bundle.parts);
        parts.for_each(|part| index.note_blob(*part));
        self.migrations.values().for_each(|one| index.note_migration(one));
        self.index_hub(&mut index);
        index.namespaces = self.count_holdings(self.namespaces.keys(), &index.agent_names);
        index
    }

    /// Indexes the agents and their placements in key order. Ids are random, so with any other order each lookup and each
    /// insertion in a large state misses the processor's caches.
    fn index_agents_and_placements(&self, index: &mut Index) {
        let mut placements: Vec<_> = self
            .placements
            .values()
            .map(|one| (one.replica, &**one))
            .collect();
        placements.sort_unstable_by_key(|(replica, _)| *replica);
        let (placements, with_containers) = (&placements[..], index.clone());
        let placed = thread::scope(|scope| {
            let placed = Job::start(scope, placements.len() >= MANY_PLACEMENTS, move || {
                let mut placed = with_containers;
                for (_, one) in placements {
                    placed.note_placement(one, self.holding(one).as_deref());
                }
                placed
            });
            self.index_agents(placements, index);
            placed.join()
        });
        // These are the fields that `note_placement` writes.
        index.restarts += placed.restarts;
        index.placed_agents = placed.placed_agents;
        index.placed = placed.placed;
        index.by_replica = placed.by_replica;
        index.displaced = placed.displaced;
        index.failing_saves = placed.failing_saves;
        index.shared_memory = placed.shared_memory;
        index.draining = placed.draining;
    }

    /// `placements` are sorted by replica.
    fn index_agents(&self, placements: &[(ReplicaId, &Placement)], index: &mut Index) {
        let mut placements = placements.iter().copied().peekable();
        let mut names = Vec::with_capacity(self.agents.len());
        for agent in self.agents.values() {
            names.push((agent.spec.name.clone(), agent.id));
            index.note_agent_except_name(agent);
            if self.holds.get(&agent.id).is_some_and(|hold| hold.is_due(agent)) {
                index.due_holds.insert(agent.id);
            }
            for (id, replica) in agent.replica_ids().zip(agent.replicas.iter()) {
                let mut active = None;
                while let Some((owner, placement)) = placements.next_if(|(owner, _)| *owner <= id) {
                    if owner == id && placement.role == PlacementRole::Active {
                        active = Some(placement);
                    }
                }
                let state = replica::state_of(agent, id, replica, active);
                index.by_state.note_replica(state);
                index.note_replica(id, Some(agent), active);
            }
        }
        names.sort_unstable();
        index.agent_names = names.into_iter().collect();
    }
}
