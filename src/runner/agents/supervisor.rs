//! All placements of this container: the list of what shall run, turned into orders.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use tokio::{sync::watch, task::JoinHandle, time::sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{
    assignment::Assignment,
    context::AgentContext,
    placement::{Actor, DesiredPlacement, TargetState},
    record::{PreviousProcess, Record},
};
use crate::{
    blocking,
    bundles::provide::prefetch,
    connection::list::{ListUpdate, Listed},
    files::{ReplicaFiles, directory::unused},
    model::{BundleId, ContainerId, FilesPolicy, Handover, PlacementId, PlacementRole, ReplicaId, Revision},
    process::handle::Process,
    task::spawn_boxed,
};

/// Gives orders to one task a placement.
pub(crate) struct Supervisor {
    context: AgentContext,
    placements: BTreeMap<PlacementId, PlacementTask>,
    /// Tasks that get no more orders, until their process has stopped. A new task of the same replica
    /// waits for them.
    ending: Vec<Departure>,
    /// Placements of which an earlier start has left a directory, until the first list.
    left: BTreeMap<PlacementId, Option<PreviousProcess>>,
    /// The tasks that fetch and hold the bundles of placements' successors.
    prefetches: BTreeMap<PlacementId, AbortOnDropHandle<()>>,
    /// The placements that save their files for their successors.
    carried: BTreeMap<PlacementId, Box<FilesPolicy>>,
    /// The newest list that was taken.
    revision: Revision,
    _review: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct PlacementTask {
    replica: ReplicaId,
    orders: watch::Sender<DesiredPlacement>,
    assignment: Weak<Assignment>,
    task: JoinHandle<()>,
}

#[derive(Debug)]
struct Departure {
    /// Unknown where only a directory is left.
    replica: Option<ReplicaId>,
    task: JoinHandle<()>,
}

impl Supervisor {
    /// Takes up the processes that an earlier start has left. The first list says what becomes of them.
    pub(crate) async fn new(context: AgentContext) -> Self {
        let facilities = context.facilities.clone();
        let ids = blocking(move || facilities.dirs.placements()).await;
        let found = join_all(
            ids.iter()
                .map(|id| PreviousProcess::find(&context.facilities.dirs, *id)),
        )
        .await;
        let mut left: BTreeMap<_, _> = ids.into_iter().zip(found).collect();
        for (id, earlier) in &mut left {
            // This runner was another container then. Its new lease must not cover that one's agents.
            if let Some(foreign) = earlier.take_if(|earlier| earlier.record.container != context.container) {
                foreign.kill().await;
            }
            if let Some(PreviousProcess {
                record,
                process: Some(_),
            }) = earlier
            {
                context.facilities.gpus.note(*id, &record.gpus);
            }
        }
        let review = unused::review(context.facilities.clone(), context.container);
        Self {
            _review: AbortOnDropHandle::new(spawn_boxed(review)),
            left,
            context,
            placements: BTreeMap::new(),
            ending: Vec::new(),
            prefetches: BTreeMap::new(),
            carried: BTreeMap::new(),
            revision: 0,
        }
    }

    /// The container whose placements these are.
    pub(crate) fn container(&self) -> ContainerId {
        self.context.container
    }

    /// The shims that were taken up and have no order yet.
    pub(crate) fn taken_up(&self) -> Vec<i32> {
        self.left
            .values()
            .filter_map(|earlier| Some(earlier.as_ref()?.process.as_ref()?.pid()))
            .collect()
    }

    /// The revision of the list in effect.
    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// Takes a whole list, or the changes to the list in effect, and stops the placements that are no longer listed. A list
    /// older than the one in effect, from a manager that lags behind, changes nothing and gives false.
    pub(crate) fn take(&mut self, revision: Revision, update: ListUpdate) -> bool {
        if revision < self.revision {
            tracing::info!(
                revision,
                in_effect = self.revision,
                "ignored an older list of placements"
            );
            return false;
        }
        self.revision = revision;
        let (changed, removed) = match update {
            ListUpdate::Partial { changed, removed } => (changed, removed),
            ListUpdate::Whole(list) => {
                let removed = self.unlisted(&list);
                (list, removed)
            }
        };
        for held in removed.iter().filter_map(|id| self.placements.get(id)) {
            held.orders.send_modify(|order| order.want = TargetState::Leave);
        }
        self.let_go(&removed);
        for one in changed {
            self.order(one);
        }
        self.carried.retain(|id, _| self.placements.contains_key(id));
        self.prefetches.retain(|id, _| self.placements.contains_key(id));
        let services = self.context.facilities.clone();
        if services.bundles.may_shrink() {
            spawn_boxed(blocking(move || services.bundles.sweep()));
        }
        true
    }

    /// Returns the placements that a whole list omits, and kills the omitted ones that an earlier start has left.
    fn unlisted(&mut self, list: &[Listed]) -> Vec<PlacementId> {
        let listed: BTreeSet<PlacementId> = list.iter().map(|(one, ..)| one.placement).collect();
        let left = std::mem::take(&mut self.left).into_iter();
        let unlisted: BTreeMap<_, _>;
        (self.left, unlisted) = left.partition(|(id, _)| listed.contains(id));
        for (id, earlier) in unlisted {
            // Managers have given it up while no runner was here, and may have placed its replica elsewhere.
            let replica = earlier.as_ref().map(|earlier| earlier.record.replica);
            let vacated = self.context.facilities.clone().vacate(id);
            let task = spawn_boxed(async {
                join_all(earlier.map(PreviousProcess::kill)).await;
                vacated.await;
            });
            self.ending.push(Departure { replica, task });
        }
        let held = self.placements.keys().copied();
        held.filter(|id| !listed.contains(id)).collect()
    }

    /// Starts to fetch the bundles of a placement's successor, in place of any earlier ones.
    pub(crate) fn prefetch(&mut self, placement: PlacementId, rollout: Revision, bundles: Vec<BundleId>) {
        let services = self.context.facilities.clone();
        let holds = services.bundles.hold_all(bundles);
        let task = spawn_boxed(prefetch(services, placement, rollout, holds));
        self.prefetches.insert(placement, AbortOnDropHandle::new(task));
    }

    /// Makes a placement that the next list stops save its files for its successor.
    pub(crate) fn carry_over(&mut self, placement: PlacementId, files: Box<FilesPolicy>) {
        self.carried.insert(placement, files);
    }

    /// Makes a placement ask the managers for its latest save, which they have lost.
    pub(crate) fn report_lost_save(&self, placement: PlacementId) {
        let held = self.placements.get(&placement);
        if let Some(assignment) = held.and_then(|held| held.assignment.upgrade()) {
            assignment.is_save_lost.store(true, Ordering::Relaxed);
        }
    }

    fn order(&mut self, (assignment, spec, inputs, checkpoint): Listed) {
        let want = match (assignment.role, spec.handover) {
            _ if !assignment.run => TargetState::Stop,
            (PlacementRole::Incoming, Handover::Cold) => TargetState::Prepare,
            (PlacementRole::Incoming, Handover::Standby) => TargetState::StandBy,
            (PlacementRole::Active | PlacementRole::Outgoing, _) => TargetState::Run,
        };
        let order = DesiredPlacement {
            epoch: assignment.epoch,
            generation: assignment.generation,
            want,
            spec,
            inputs,
            checkpoint,
            carried: self.carried.get(&assignment.placement).cloned(),
        };
        let (id, replica) = (assignment.placement, assignment.replica);
        if let Some(held) = self.placements.get(&id) {
            held.orders.send_if_modified(|now| {
                let news = *now != order;
                if news {
                    *now = order;
                }
                news
            });
            return;
        }
        let bundles = self.context.facilities.bundles.hold_all(order.spec.bundle_ids());
        let (orders, receiver) = watch::channel(order);
        let before = self
            .ending
            .extract_if(.., |ending| ending.replica == Some(replica));
        let assignment = Arc::new(Assignment {
            id,
            replica,
            orders: receiver,
            context: self.context.clone(),
            is_muted: false.into(),
            has_unsaved_success: false.into(),
            is_save_lost: false.into(),
        });
        let weak = Arc::downgrade(&assignment);
        let actor = Actor {
            files: ReplicaFiles::new(&assignment),
            assignment,
            _bundles: bundles,
        };
        let task = spawn_boxed(actor.run(
            before.map(|ending| ending.task).collect(),
            self.left.remove(&id).flatten(),
        ));
        let held = PlacementTask {
            replica,
            orders,
            assignment: weak,
            task,
        };
        self.placements.insert(id, held);
    }

    /// Gives no more orders to these placements; each stops its process with its grace.
    fn let_go(&mut self, ids: &[PlacementId]) {
        self.ending.retain(|ending| !ending.task.is_finished());
        let gone = ids.iter().filter_map(|id| self.placements.remove(id));
        self.ending.extend(gone.map(|held| Departure {
            replica: Some(held.replica),
            task: held.task,
        }));
    }

    /// Stops everything for the runner's own end: graces that would go on after `limit` end then.
    pub(crate) async fn stop_all_within(&mut self, limit: Duration) {
        self.context.exiting.cancel();
        let hurry = self.context.hurry.clone();
        let mut stopping = pin!(self.stop_all());
        tokio::select! {
            () = &mut stopping => return,
            () = sleep(limit) => hurry.cancel(),
        }
        stopping.await;
    }

    /// Stops everything, each placement with its grace, and returns when nothing runs.
    pub(crate) async fn stop_all(&mut self) {
        let all: Vec<_> = self.placements.keys().copied().collect();
        self.let_go(&all);
        // Without a list nothing is known of their graces.
        for (id, earlier) in std::mem::take(&mut self.left) {
            if let Some(running) =
                earlier.filter(|earlier| earlier.process.as_ref().is_some_and(Process::lives))
            {
                running.kill().await;
                let home = self.context.facilities.dirs.home(id);
                blocking(move || Record::forget(&home)).await;
            }
        }
        for ending in std::mem::take(&mut self.ending) {
            if let Err(error) = ending.task.await {
                tracing::error!(%error, "a placement's task failed; its process was killed");
            }
        }
    }
}
