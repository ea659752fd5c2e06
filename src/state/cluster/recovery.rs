//! A new cluster from the state of one surviving manager, or from a backup.
//!
//! That state may lack the last entries, and others have acted on them. So every counter jumps past the values that the lost
//! cluster can have used. A fixed jump is not enough, because the state does not know of later recoveries. Instead the new
//! revision is derived from the wall clock, at a rate that no cluster reaches, and the other counters follow it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    State,
    command::{AgentCommand, Command},
    model::{
        AgentState, ContainerId, DisconnectPolicy, ManagerId, Placement, PlacementRole, Revision,
        StatusDetails, Timestamp, session::PlacementReport,
    },
};

/// The time of revision zero: 1 January 2020.
const ORIGIN: Timestamp = Timestamp(1_577_836_800_000);
/// More entries, and more placements, than a cluster makes in a second.
const PER_SECOND: Revision = 100_000;
/// Allows for 500,000 messages a second. Their numbers stay below those of transient messages for 2^32 seconds.
const MESSAGES_PER_REVISION: u64 = 5;
/// Allows for ten new containers a second in each pool.
const REVISIONS_PER_CONTAINER: Revision = PER_SECOND / 10;
/// The jump when the clock is of no use: the entries of three days at 36,000 a second.
const REVISIONS: Revision = 10_000_000_000;
/// More than there can have been elections without it. It is less than the leap that managers take of each other, so that a
/// recovery that fails half-way does not shut this one out.
const TERMS: u64 = 500_000;
/// More than can have joined without it.
const MANAGERS: ManagerId = 100;

const RECOVERED: &str = "the cluster was recovered";

fn revisions_in(time: Duration) -> Revision {
    time.as_secs().min(u32::MAX.into()) * PER_SECOND
}

impl State {
    /// As [`Self::recover_at`] with `keep_running`, for a caller without a clock.
    pub fn recover(&mut self, cluster_id: String, survivor: ManagerId, members: BTreeSet<ManagerId>) {
        self.recover_at(self.now, cluster_id, survivor, members, true);
    }

    /// As [`Self::restore_at`] with `keep_running`, at `age` after the last entry.
    pub fn restore(&mut self, cluster_id: String, members: BTreeSet<ManagerId>, age: Duration) -> ManagerId {
        self.restore_at(self.now.after(age), cluster_id, members, true)
    }

    /// Makes this the first state of a new cluster, whose only manager is `survivor`. `members` are those of the lost one.
    /// It is not a command, because there is no quorum to commit one. An old state is [finalized](Self::raise_to_floor) first.
    ///
    /// `at_least_once` agents that have a mailbox restart from their checkpoints, unless `keep_running` is set.
    pub fn recover_at(
        &mut self,
        now: Timestamp,
        cluster_id: String,
        survivor: ManagerId,
        members: BTreeSet<ManagerId>,
        keep_running: bool,
    ) {
        self.raise_to_floor();
        let before = self.before();
        self.advance(self.recovered_revision(now), self.term + TERMS);
        self.cluster_id = cluster_id;
        self.recovered = self.revision;
        self.unsaved.clear();
        self.next_placement.0 = self.next_placement.0.max(self.revision);
        self.next_manager += MANAGERS;
        let mut others = members;
        others.extend(self.allocated.keys().chain(self.manager_pins.keys()));
        others.remove(&survivor);
        others.into_iter().for_each(|id| self.retire_manager(id));
        self.forget_all_events();
        self.recover_hub(self.revision * MESSAGES_PER_REVISION, now.max(self.now));
        self.recover_placements(keep_running);
        self.recover_pools();
        self.forget_backups();
        self.note_changes(&before, true);
        self.wake_for_load(&Command::Agent(AgentCommand::Advance(Vec::new())));
    }

    /// As [`Self::recover_at`], for a new manager. Returns its id.
    pub fn restore_at(
        &mut self,
        now: Timestamp,
        cluster_id: String,
        members: BTreeSet<ManagerId>,
        keep_running: bool,
    ) -> ManagerId {
        let id = self.next_manager + MANAGERS - 1;
        self.recover_at(now, cluster_id, id, members, keep_running);
        id
    }

    /// Adds a token to a state that is being restored, and that no manager has loaded yet.
    pub fn add_token_at_restore(&mut self, token: &crate::model::Token) {
        self.insert_token(token);
    }

    /// Whether this cluster was made by a recovery or a restore.
    pub fn was_recovered(&self) -> bool {
        self.recovered > 0
    }

    fn recovered_revision(&self, now: Timestamp) -> Revision {
        let by_clock = revisions_in(now.max(self.now).since(ORIGIN));
        if now > self.now && by_clock > self.revision {
            return by_clock;
        }
        // This clock is behind, or the clock of an earlier recovery was ahead.
        by_clock.max(self.revision) + REVISIONS + revisions_in(now.since(self.now))
    }

    /// A pool removes the containers whose numbers it has passed and does not know.
    fn recover_pools(&mut self) {
        for (id, mut known) in self.pools.clone() {
            let pool = Arc::make_mut(&mut known);
            pool.next = pool.next.max(self.revision / REVISIONS_PER_CONTAINER);
            pool.version = self.revision;
            self.pools.insert(id, known);
        }
    }

    /// No process may start under an old epoch, because its replica may have had a greater one since.
    fn recover_placements(&mut self, keep_running: bool) {
        for known in self.placements.clone().values() {
            if !self.shall_run(known) || known.is_terminal() {
                continue;
            }
            // Such a process has stopped with its lease.
            let spec = self.spec_of(known);
            let exclusive = spec.is_some_and(|spec| spec.on_disconnect == DisconnectPolicy::Exclusive);
            // Its mailbox goes back, so its state has to as well.
            let rewinds = !keep_running && self.mailboxes_of(known.replica.agent).next().is_some();
            match known.role {
                PlacementRole::Incoming => {}
                PlacementRole::Outgoing => self.stop_placement(known, RECOVERED),
                PlacementRole::Active if exclusive || rewinds || known.reported == 0 => {
                    self.renew_epoch(known)
                }
                PlacementRole::Active => self.replace_placement(known, unconfirmed(known)),
            }
        }
    }

    fn renew_epoch(&mut self, known: &Arc<Placement>) {
        if self.starts_at_most_once(known.replica) {
            return self.stop_placement(known, RECOVERED);
        }
        let renewed = Placement {
            epoch: self.revision,
            reported: 0,
            running_since: None,
            ..unconfirmed(known)
        };
        self.replace_placement(known, renewed);
        self.begin_epoch(known.replica);
    }

    /// Whether a placement was reported before a recovery, and not since. Its runner may have given it up.
    fn is_unconfirmed(&self, placement: &Placement) -> bool {
        // The lookups come last, because every session that opens checks all placements of its container.
        let acts = || placement.role == PlacementRole::Active && self.shall_run(placement);
        placement.reporter == 0 && placement.reported > 0 && self.is_v2() && acts()
    }

    /// A `Pending` report for each unconfirmed placement of a container that is not among those that its runner `holds`. A
    /// session proposes them before its first list, which then has new epochs for them.
    pub fn abandoned_placements(
        &self,
        container: ContainerId,
        holds: &[PlacementReport],
    ) -> Vec<PlacementReport> {
        // The lost cluster has ordered such a stop, and may have started a successor.
        let is_dismissed = |one: &PlacementReport| {
            matches!(one.state, AgentState::Stopping | AgentState::Stopped) && one.exit_code.is_none()
        };
        let held: BTreeSet<_> = holds
            .iter()
            .filter(|one| !is_dismissed(one))
            .map(|one| (one.placement, one.epoch))
            .collect();
        self.placements_in(container)
            .filter(|one| self.is_unconfirmed(one) && !held.contains(&(one.id, one.epoch)))
            .map(|one| PlacementReport {
                placement: one.id,
                replica: one.replica,
                epoch: one.epoch,
                generation: one.generation,
                state: AgentState::Pending,
                reason: String::new(),
                restarts: 0,
                number: 0,
                exit_code: None,
                details: StatusDetails::default(),
            })
            .collect()
    }

    /// Applies the reports of [`Self::abandoned_placements`], and ignores all others.
    pub(crate) fn renew_abandoned(&mut self, container: ContainerId, reports: &[PlacementReport]) {
        for report in reports.iter().filter(|one| one.state == AgentState::Pending) {
            if let Some(known) = self.placements.get(&report.placement).cloned()
                && known.container == container
                && self.is_unconfirmed(&known)
            {
                self.renew_epoch(&known);
            }
        }
    }
}

fn unconfirmed(known: &Placement) -> Placement {
    Placement {
        state: AgentState::Assigned,
        reason: RECOVERED.into(),
        details: StatusDetails::default(),
        reporter: 0,
        activity: None,
        ..known.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture::StateFixture,
        model::{
            Desired, EventId,
            hub::{Address, Delivery, FIRST_IN_NATS, FIRST_TRANSIENT, Message, OutgoingMessage},
        },
    };

    #[test]
    fn nothing_that_the_lost_cluster_gave_out_is_given_again() {
        let mut bench = StateFixture::with_containers(1);
        bench.deploy(1, |_| {}).unwrap();
        bench
            .deploy(2, |spec| spec.on_disconnect = DisconnectPolicy::AtLeastOnce)
            .unwrap();
        for agent in [1, 2] {
            assert!(bench.place(agent, 1));
            bench.report(1, agent, AgentState::Running).unwrap();
        }
        let (behind, untouched) = (bench.state.clone(), bench.agent(2));
        bench.desire(1, Desired::Stopped).unwrap();
        bench.report(1, 1, AgentState::Stopped).unwrap();
        bench.desire(1, Desired::Running).unwrap();
        assert!(bench.place(1, 1));
        let (lost, last) = (bench.agent(1), std::mem::replace(&mut bench.state, behind));

        bench.state.recover("new".into(), 2, [1, 2, 3].into());
        let state = &bench.state;
        state.check().unwrap();
        assert!(bench.agent(1).epoch > lost.epoch);
        assert!(state.next_placement > last.next_placement && state.term() > last.term());
        let kept = bench.agent(2);
        assert_eq!(
            (kept.placement, kept.epoch),
            (untouched.placement, untouched.epoch)
        );
        assert_eq!(
            [1, 2, 3].map(|id| state.manager_pin(id).retired),
            [true, false, true]
        );
        assert!(state.authority().wanted.is_some(), "the others have the keys");
        assert!(state.events(Some(EventId::end_of(last.revision()))).is_err());
    }

    fn minute(number: u64) -> Timestamp {
        ORIGIN.after(Duration::from_secs(200_000_000 + 60 * number))
    }

    fn restored(backup: &State, now: Timestamp) -> State {
        let mut state = backup.clone();
        state.restore_at(now, "new".into(), BTreeSet::new(), false);
        state.check().unwrap();
        state.at(now)
    }

    fn assert_grown(old: &State, new: &State) {
        // The old cluster went on for a while.
        assert!(new.revision > old.revision + 1_000_000);
        assert!(new.next_placement.0 > old.next_placement.0 + 1_000_000);
        assert!(new.hub.last_number > old.hub.last_number + 1_000_000);
        assert!(new.hub.last_number < FIRST_TRANSIENT);
    }

    #[test]
    fn an_old_state_is_finalized_at_the_floor_and_a_newer_one_keeps_its_version() {
        for (old, new) in [(1, 4), (3, 4), (4, 4), (5, 5)] {
            let state = restored(&StateFixture::new().at_version(old).state, minute(1));
            assert_eq!(state.cluster_version(), new);
            assert!(state.was_recovered());
        }
    }

    #[test]
    fn counters_grow_when_an_older_backup_follows_a_newer_one() {
        let backup = StateFixture::new().state.at(minute(0));
        let once = restored(&backup, minute(1));
        let twice = restored(&once, minute(2));
        assert_grown(&once, &twice);
        assert_grown(&twice, &restored(&backup, minute(3)));
    }

    #[test]
    fn counters_pass_those_of_the_backup_whatever_the_clock_says() {
        let backup = restored(&StateFixture::new().state, minute(5));
        for wrong in [Timestamp(0), minute(4), minute(1_000_000_000)] {
            let once = restored(&backup, wrong);
            assert_grown(&backup, &once);
            assert_grown(&once, &restored(&once, minute(6)));
        }
    }

    #[test]
    fn only_durable_messages_from_before_the_restore_are_marked() {
        let state = restored(&StateFixture::new().state, minute(1));
        for (number, at, deliveries) in [
            (1, 0, 2),
            (state.hub.last_number + 1, 0, 1),
            (FIRST_TRANSIENT, 0, 1),
            (FIRST_IN_NATS, 0, 2),
            (FIRST_IN_NATS, 2, 1),
        ] {
            let message =
                Message::of_cluster(number, minute(at), OutgoingMessage::new("id", Address::All, ""));
            let mut answer = [Delivery {
                message: Arc::new(message),
                deliveries: 1,
                attempts: 0,
            }];
            state.mark_recovered(&mut answer);
            assert_eq!(answer[0].deliveries, deliveries, "{number} at minute {at}");
        }
    }

    #[test]
    fn an_abandoned_placement_gets_one_new_epoch_from_version_2_on() {
        for (mut bench, renews) in [(StateFixture::v1(), false), (StateFixture::new(), true)] {
            bench.ready(1);
            bench
                .deploy(1, |spec| spec.on_disconnect = DisconnectPolicy::AtLeastOnce)
                .unwrap();
            assert!(bench.place(1, 1));
            bench.report(1, 1, AgentState::Running).unwrap();
            let (old, held) = (bench.agent(1).epoch, [bench.seen(1, AgentState::Running)]);
            assert_eq!(bench.state.abandoned_placements(ContainerId(1), &[]), []);
            let version = bench.state.cluster_version;
            bench.state = restored(&bench.state, minute(0));
            // Earlier releases kept the version, and their logs are still replayed.
            bench.state.cluster_version = version;
            bench.revision = bench.state.revision;
            assert_eq!(bench.state.abandoned_placements(ContainerId(1), &held), []);
            let stopping = [bench.seen(1, AgentState::Stopping)];
            let abandoned = bench.state.abandoned_placements(ContainerId(1), &stopping);
            assert_eq!(abandoned.len(), usize::from(renews));
            let expected = if renews { bench.revision + 1 } else { old };
            for _ in 0..2 {
                bench.report(1, 1, AgentState::Pending).unwrap();
                assert_eq!(bench.agent(1).epoch, expected);
            }
        }
    }
}
