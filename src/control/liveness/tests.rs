//! Tests of the heartbeat table and the liveness loop.

use super::{super::fixture::SingleNode, *};

const ID: ContainerId = ContainerId(1);

fn digest(from: ManagerId, boot: u64, seq: u64) -> HeartbeatBatch {
    HeartbeatBatch {
        from,
        heartbeats: vec![(ID, boot, seq)],
    }
}

struct Bench {
    alone: SingleNode,
    table: LivenessTable,
    watched: Watched,
    start: Instant,
}

impl Bench {
    fn new() -> Self {
        let alone = SingleNode::new();
        alone.ready(ID, 7);
        let table = LivenessTable::default();
        let start = Instant::now();
        table.grant(start);
        let mut bench = Self {
            alone,
            table,
            watched: Watched::default(),
            start,
        };
        assert_eq!(bench.look(0.0), None);
        bench
    }

    fn at(&self, seconds: f64) -> Instant {
        self.start + Duration::from_secs_f64(seconds)
    }

    fn hear(&self, seconds: f64, digest: &HeartbeatBatch) {
        self.table.count_at(digest, self.at(seconds));
    }

    /// Judges, and puts the verdict into effect.
    fn look(&mut self, seconds: f64) -> Option<(ContainerState, bool)> {
        let (now, state) = (self.at(seconds), self.alone.state());
        let look = self
            .watched
            .look(&state, &self.table, &LivenessTimeouts::default(), false, now);
        let (container, judgement) = look.verdicts.into_iter().next()?;
        let (state, fenced) = (judgement.state, judgement.fenced);
        self.alone
            .apply(Command::Container(ContainerCommand::Judge {
                id: container.id,
                version: container.version,
                term: super::super::fixture::TERM,
                state,
                fenced,
                reason: judgement.reason,
            }))
            .result
            .unwrap();
        Some((state, fenced))
    }
}

const READY: Option<(ContainerState, bool)> = Some((ContainerState::Ready, false));
const SUSPECT: Option<(ContainerState, bool)> = Some((ContainerState::Suspect, false));
const LOST: Option<(ContainerState, bool)> = Some((ContainerState::Lost, false));
const FENCED: Option<(ContainerState, bool)> = Some((ContainerState::Lost, true));

#[test]
fn a_silence_goes_through_the_windows_once() {
    let mut bench = Bench::new();
    bench.hear(1.0, &digest(1, 7, 1));
    assert_eq!(bench.look(3.9), None);
    assert_eq!(bench.look(4.0), SUSPECT);
    assert_eq!(bench.look(4.3), None);
    assert_eq!(bench.look(7.0), LOST);
    assert_eq!(bench.look(10.9), None);
    assert_eq!(bench.look(11.0), FENCED);
    assert_eq!(bench.look(60.0), None);
    bench.hear(61.5, &digest(1, 7, 9));
    assert_eq!(bench.look(61.5), READY);
    assert_eq!(bench.look(61.7), None, "ready again is a fresh window");
}

#[test]
fn crowded_containers_become_suspect_a_few_at_a_time() {
    use crate::{
        command::{AgentCommand, Binding},
        model::{AgentId, ReplicaId},
    };

    let mut bench = Bench::new();
    for n in 1..=3 {
        bench.alone.ready(ContainerId(n), 7);
        bench.alone.change(|fixture| {
            fixture.deploy(n, |spec| spec.replicas = 1_000).unwrap();
            let (first, agent) = (fixture.binding(n, n), AgentId(n));
            let bindings = (1..=1_000).map(|ordinal| Binding {
                replica: ReplicaId { agent, ordinal },
                ..first
            });
            let place = AgentCommand::Place(bindings.collect());
            fixture.apply(Command::Agent(place)).unwrap();
        });
    }
    assert_eq!(bench.look(0.0), None);
    let due = |bench: &mut Bench| {
        let (state, now) = (bench.alone.state(), bench.at(4.0));
        let timeouts = LivenessTimeouts::default();
        let check = bench.watched.look(&state, &bench.table, &timeouts, false, now);
        Vec::from_iter(check.verdicts.iter().map(|(container, _)| container.id.0))
    };
    assert_eq!(due(&mut bench), [1, 2]);
    assert_eq!(bench.look(4.0), SUSPECT);
    assert_eq!(due(&mut bench), [2, 3]);
}

#[test]
fn a_heartbeat_that_is_repeated_is_no_new_one() {
    let mut bench = Bench::new();
    for tenth in 1..=40 {
        // Two managers, one with a session that is dead already, tell the same over and over.
        bench.hear(f64::from(tenth) / 10.0, &digest(1, 7, 57));
        bench.hear(f64::from(tenth) / 10.0, &digest(2, 7, 5));
    }
    assert_eq!(bench.look(4.0), SUSPECT);
}

#[test]
fn numbers_start_again_with_each_session() {
    let mut bench = Bench::new();
    bench.hear(1.0, &digest(1, 7, 900));
    bench.hear(2.5, &digest(1, 7, 1));
    assert_eq!(bench.look(5.0), None);
}

#[test]
fn a_heartbeat_of_an_older_start_counts_for_nothing() {
    let mut bench = Bench::new();
    bench.hear(2.9, &digest(1, 6, 1));
    assert_eq!(bench.look(3.0), SUSPECT);
}

#[test]
fn a_new_session_starts_a_fresh_window() {
    let mut bench = Bench::new();
    assert_eq!(bench.look(20.0), FENCED);
    bench.alone.ready(ID, 7);
    assert_eq!(bench.look(21.0), None);
    assert_eq!(bench.look(23.9), None);
    assert_eq!(bench.look(24.0), SUSPECT);
    bench.alone.ready(ID, 8);
    assert_eq!(bench.look(26.9), None);
    assert_eq!(bench.look(29.9), SUSPECT);
}

#[test]
fn a_leader_that_slept_grants_a_fresh_window() {
    let mut bench = Bench::new();
    bench.hear(1.0, &digest(1, 7, 1));
    bench.table.grant(bench.at(30.0));
    assert_eq!(
        bench.look(30.3),
        None,
        "swarmkit#2091: stale timers after a pause"
    );
    assert_eq!(bench.look(33.0), SUSPECT);
}

/// A container that its engine reports paused stays suspect although a heartbeat was on its way.
#[test]
fn a_late_heartbeat_does_not_revive_a_paused_container() {
    let mut bench = Bench::new();
    bench.hear(1.0, &digest(1, 7, 1));
    bench.alone.pause(ID);
    assert_eq!(bench.look(1.3), None);
    bench.hear(1.6, &digest(1, 7, 2));
    assert_eq!(bench.look(1.7), None);
    assert_eq!(bench.look(2.9), None);
    bench.hear(3.0, &digest(1, 7, 3));
    assert_eq!(bench.look(3.1), READY, "it was unpaused");
}

#[test]
fn the_table_forgets_whom_nobody_speaks_of() {
    let bench = Bench::new();
    let stranger = HeartbeatBatch {
        from: 1,
        heartbeats: vec![(ContainerId(99), 1, 1)],
    };
    bench.hear(0.0, &digest(1, 6, 1));
    bench.hear(0.0, &digest(1, 7, 1));
    bench.hear(299.0, &stranger);
    // Repeated: it is no sign of life, and its number must stay known.
    bench.hear(299.0, &digest(1, 7, 1));
    bench.table.tidy(&bench.alone.state(), bench.at(301.0));
    let inner = bench.table.lock();
    assert_eq!(inner.heard.keys().copied().collect::<Vec<_>>(), [(ID, 7)]);
    assert_eq!(inner.heard[&(ID, 7)].at, bench.at(0.0));
}

/// Two memories of the same containers: one looks at those who need it, the other at all.
struct Twins {
    alone: SingleNode,
    table: LivenessTable,
    few: Watched,
    all: Watched,
}

impl Twins {
    fn look(&mut self, now: Instant) {
        for (_, id) in mem::take(&mut self.all.calm) {
            self.all.seen.get_mut(&id).unwrap().calm_until = None;
            self.all.restless.insert(id);
        }
        let (state, windows) = (self.alone.state(), LivenessTimeouts::default());
        let mut looks = [&mut self.few, &mut self.all]
            .map(|watched| watched.look(&state, &self.table, &windows, false, now));
        let [few, all] = looks.each_mut();
        assert_eq!(few.tally, all.tally);
        assert_eq!(few.verdicts, all.verdicts);
        for (container, judgement) in few.verdicts.drain(..) {
            let judge = Command::Container(ContainerCommand::Judge {
                id: container.id,
                version: container.version,
                term: super::super::fixture::TERM,
                state: judgement.state,
                fenced: judgement.fenced,
                reason: judgement.reason,
            });
            self.alone.apply(judge).result.unwrap();
        }
    }

    fn change(&self, deed: u8, id: u64, now: Instant, seq: u64) {
        let id = ContainerId(id);
        match deed {
            0 => self.alone.ready(id, 1),
            1 => self.alone.ready(id, seq),
            2 if self.alone.state().container(id).is_some() => self.alone.pause(id),
            3 => self.table.grant(now),
            4 => {
                let remove = ContainerCommand::Remove {
                    id,
                    condition: crate::command::Precondition::Any,
                };
                // There may be none.
                self.alone.apply(Command::Container(remove));
            }
            _ => {
                let boot = self.alone.state().container(id).map_or(1, |known| known.boot);
                let heartbeats = vec![(id, boot, seq)];
                self.table.count_at(&HeartbeatBatch { from: 1, heartbeats }, now);
            }
        }
    }
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(256))]

    #[test]
    fn a_look_at_those_who_need_it_sees_all_there_is(
        steps in proptest::collection::vec((0..12_u8, 1..6_u64, 0..9_u64), 1..120),
    ) {
        let mut twins = Twins {
            alone: SingleNode::new(),
            table: LivenessTable::default(),
            few: Watched::default(),
            all: Watched::default(),
        };
        let mut now = Instant::now();
        for (seq, (deed, id, tenths)) in (2..).zip(steps) {
            now += Duration::from_millis(tenths * 250);
            twins.change(deed, id, now, seq);
            twins.look(now);
        }
    }
}

/// A manager that lags behind may still have the session of a runner whose place another one has, and with it the agents.
#[test]
fn only_the_start_that_the_state_holds_is_counted_and_only_while_it_may_act() {
    let bench = Bench::new();
    let strangers = |boot| digest(1, boot, 1).take_strangers(&bench.alone.state());
    assert_eq!((strangers(7), strangers(6)), (vec![], vec![ID]));
    bench.alone.ready(ID, 8);
    assert_eq!((strangers(7), strangers(8)), (vec![ID], vec![]));
    bench
        .alone
        .apply(Command::Container(ContainerCommand::Judge {
            id: ID,
            version: bench.alone.state().container(ID).unwrap().version,
            term: super::super::fixture::TERM,
            state: ContainerState::Lost,
            fenced: true,
            reason: "silent".into(),
        }))
        .result
        .unwrap();
    assert_eq!(strangers(8), [ID]);
}
