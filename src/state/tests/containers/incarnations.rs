//! Tests of runner admission with copied keys, dead runners and stale session requests.

use crate::tests::*;

/// A start of container 1's runner.
#[derive(Clone, Copy)]
struct Runner {
    boot: u64,
    /// On which machine it is.
    host: u64,
    start: IncarnationClaim,
}

impl StateFixture {
    /// Its next session, asked for when `as_of` was applied; gives whether it is open, and otherwise whether it may
    /// be asked for again.
    fn ask_as_of(&mut self, runner: &mut Runner, as_of: Revision) -> std::result::Result<(), bool> {
        runner.start.session += 1;
        let mut command = self.connecting(1, runner.boot, None, Resources::default());
        if let Command::Container(ContainerCommand::Connect {
            start,
            as_of: applied,
            address,
            ..
        }) = &mut command
        {
            (*start, *applied) = (runner.start, as_of);
            *address = format!("10.0.0.{}:{}", runner.host, runner.start.session);
        }
        match self.apply(command) {
            Ok(Outcome::NotAdmitted { retry, .. }) => Err(retry),
            Ok(_) => {
                runner.start.after = self.container(1).starts.number;
                Ok(())
            }
            Err(_) => Err(true),
        }
    }

    fn ask(&mut self, runner: &mut Runner) -> std::result::Result<(), bool> {
        self.ask_as_of(runner, self.revision)
    }
}

/// A runner on a machine of its own, with the directory of another one.
fn copy(boot: u64, of: &Runner) -> Runner {
    Runner {
        boot,
        host: boot,
        start: IncarnationClaim {
            after: of.start.after,
            claim: boot,
            lock: boot,
            session: 0,
        },
    }
}

fn first() -> Runner {
    copy(
        1,
        &Runner {
            boot: 0,
            host: 0,
            start: IncarnationClaim::default(),
        },
    )
}

fn fence(bench: &mut StateFixture) {
    bench.judge(1, ContainerState::Lost, true).unwrap();
}

/// Two copies of a machine took the session from each other for ever, and both ran its exclusive agents.
#[test]
fn a_runner_that_another_one_has_followed_never_comes_back() {
    let mut bench = StateFixture::new();
    bench.enroll(1, "web", None).unwrap();
    let mut runner = first();
    bench.ask(&mut runner).unwrap();
    let mut copied = copy(2, &runner);
    assert_eq!(bench.ask(&mut copied), Err(true), "the runner may act");
    fence(&mut bench);
    bench.ask(&mut copied).unwrap();
    assert_eq!(bench.container(1).boot, 2);
    // It was only cut off. Nor does what its directory holds help another start, also when the other one is gone.
    let mut again = copy(3, &runner);
    for _ in 0..2 {
        assert_eq!(bench.ask(&mut runner), Err(false));
        assert_eq!(bench.ask(&mut again), Err(false));
        fence(&mut bench);
    }
    let known = bench.container(1);
    assert_eq!(known.boot, 2);
    let why = known.cloned.as_deref().unwrap();
    assert!(
        why.contains("duplicate runner key") && why.contains("10.0.0.3"),
        "{why}"
    );
    // Whoever joins anew has another key.
    assert_eq!(
        bench.enroll(9, "web", None),
        Ok(Outcome::Enrolled(ContainerId(9)))
    );
    assert_eq!(bench.named("web").cloned, None);
}

#[test]
fn a_runner_that_answers_keeps_its_place_from_a_copy() {
    let mut bench = StateFixture::new();
    bench.enroll(1, "web", None).unwrap();
    let mut runner = first();
    bench.ask(&mut runner).unwrap();
    bench.deploy(1, |_| {}).unwrap();
    assert!(bench.place(1, 1));
    bench.report(1, 1, AgentState::Running).unwrap();
    let before = bench.agent(1);
    let mut copied = copy(2, &runner);
    assert_eq!(bench.ask(&mut copied), Err(true));
    let expose = |boot, rival| ContainerCommand::Expose {
        id: ContainerId(1),
        boot,
        rival,
    };
    bench.container_command(expose(2, 2)).unwrap_err();
    bench.container_command(expose(1, 3)).unwrap();
    assert_eq!(bench.ask(&mut copied), Err(true), "about another one");
    bench.container_command(expose(1, 2)).unwrap();
    assert_eq!(bench.ask(&mut copied), Err(false));
    assert_eq!(bench.agent(1), before, "its agents notice nothing");
    // For good, whatever becomes of the runner.
    fence(&mut bench);
    assert_eq!(bench.ask(&mut copied), Err(false));
    bench.ask(&mut runner).unwrap();
    assert_eq!(bench.container(1).boot, 1);
}

#[test]
fn a_runner_that_starts_anew_in_its_place_has_its_session_at_once() {
    let mut bench = StateFixture::new();
    bench.enroll(1, "web", None).unwrap();
    let mut runner = first();
    bench.ask(&mut runner).unwrap();
    // It was killed, which nobody has noticed; its lock is free.
    let mut next = copy(2, &runner);
    next.start.lock = runner.start.lock;
    // A machine that was copied while it ran has that lock, too, and there the runner was started again.
    let mut elsewhere = next;
    assert_eq!(bench.ask(&mut elsewhere), Err(true), "the first one may act");
    next.host = runner.host;
    bench.ask(&mut next).unwrap();
    // The machine lost its power when the next one was admitted, and before that one had kept its number.
    let mut unaware = copy(3, &runner);
    unaware.start.claim = next.start.claim;
    assert_eq!(bench.ask(&mut unaware), Err(true), "its lock is of another boot");
    fence(&mut bench);
    bench.ask(&mut unaware).unwrap();
    // It said goodbye, and its directory was moved to another machine.
    let leave = ContainerCommand::Leave {
        id: ContainerId(1),
        boot: 3,
    };
    bench.container_command(leave).unwrap();
    bench.ask(&mut copy(4, &unaware)).unwrap();
    assert_eq!(bench.container(1).cloned, None);
}

/// A container that was killed together with the leader was lost, and then ready once more: its session had been asked
/// for before.
#[test]
fn a_session_that_was_asked_for_before_the_runner_s_death_does_not_open() {
    let mut bench = StateFixture::new();
    bench.engine(1).unwrap();
    bench.observe(1, "aa", ObservedState::Running).unwrap();
    let id = bench.named("aa").id;
    let mut asked = bench.connecting(id.0, 5, None, Resources::default());
    bench.apply(asked.clone()).unwrap();
    for later in [5, 6] {
        if let Command::Container(ContainerCommand::Connect { boot, start, .. }) = &mut asked {
            *boot = later;
            start.session += 1;
        }
        bench.observe(1, "aa", ObservedState::Dead).unwrap();
        assert!(matches!(bench.apply(asked.clone()), Err(Rejection::Busy(_))));
        assert!(bench.container(id.0).fenced);
        // Who asks now lives now.
        bench.connect(id.0, later, None).unwrap();
        assert_eq!(bench.container(id.0).state, ContainerState::Ready);
    }
}

#[test]
fn an_earlier_session_of_a_start_takes_no_later_ones_place() {
    let mut bench = StateFixture::new();
    bench.enroll(1, "web", None).unwrap();
    let first = bench.connecting(1, 7, None, Resources::default());
    bench.apply(first.clone()).unwrap();
    let opened = bench.container(1).connected;
    // Proposed again, as its answer was lost.
    bench.apply(first.clone()).unwrap();
    assert_eq!(bench.container(1).connected, opened);
    bench.connect(1, 7, None).unwrap();
    let later = bench.container(1).connected;
    assert!(later > opened);
    bench.apply(first).unwrap_err();
    assert_eq!(
        (bench.container(1).connected, &bench.container(1).cloned),
        (later, &None)
    );
}

/// A manager that had been cut off passed on that the job runs, when it had ended.
#[test]
fn an_earlier_report_does_not_make_a_finished_job_run_again() {
    let mut bench = StateFixture::new();
    bench.ready(1);
    bench.deploy(1, |_| {}).unwrap();
    assert!(bench.place(1, 1));
    let tell = |bench: &mut StateFixture, boot, number, state| {
        let report = PlacementReport {
            number,
            ..bench.seen(1, state)
        };
        bench.say(1, boot, report).unwrap();
        bench.agent(1).state
    };
    use AgentState::{Failed, Running, Starting, Stopped};
    assert_eq!(tell(&mut bench, 1, 3, Running), Running);
    assert_eq!(tell(&mut bench, 1, 2, Starting), Running);
    // Another start counts anew.
    bench.connect(1, 2, None).unwrap();
    assert_eq!(tell(&mut bench, 2, 1, Running), Running);
    assert_eq!(tell(&mut bench, 2, 4, Stopped), Stopped);
    for (number, state) in [(2, Running), (5, Running), (6, Failed)] {
        assert_eq!(tell(&mut bench, 2, number, state), Stopped);
    }
}
