use super::*;
use crate::{
    fixture::SingleNode,
    model::{ContainerId, ContainerState, Labels},
};

const ENGINE: EngineId = EngineId(1);

fn found(container: &str, state: ObservedState) -> ObservedContainer {
    ObservedContainer {
        id: ContainerId(rand::random()),
        container: container.into(),
        name: container.parse().unwrap(),
        image: "busybox".into(),
        labels: Labels::default(),
        labels_left_out: 0,
        networks: None,
        health: None,
        state,
        in_order: false,
        detail: "exited (137)".into(),
    }
}

/// With what the engine is to be asked about.
fn scribe() -> (EngineEventRecorder<SingleNode>, mpsc::Receiver<String>) {
    let alone = SingleNode::new();
    alone.apply(Command::Engine(EngineCommand::Add {
        id: ENGINE,
        name: "e".parse().unwrap(),
        url: "unix:///nowhere".parse().unwrap(),
    }));
    let (ask, asks) = mpsc::channel(ASKS);
    let scribe = EngineEventRecorder {
        replica: alone,
        engine: ENGINE,
        trips: RoundTripRecorder {
            trips: Arc::default(),
            engine: ENGINE,
        },
        proposed: TokenBucket::full(PROPOSED),
        revisions: Revisions::default(),
        doubts: BTreeMap::new(),
        ask,
        sightings: Arc::default(),
    };
    (scribe, asks)
}

impl EngineEventRecorder<SingleNode> {
    async fn list(&mut self, found: Vec<ObservedContainer>, untold: &[&str]) {
        let asked_at = Instant::now();
        let untold = untold.iter().map(|x| (*x).to_owned()).collect();
        self.take(EngineEvent::Listed {
            asked_at,
            round_trip: Duration::from_millis(1),
            found,
            untold,
        })
        .await;
    }

    /// The engine answers that this container has ended.
    async fn ended(&mut self, name: &str, asked_at: Instant) {
        let found = found(name, ObservedState::Dead);
        self.take(EngineEvent::Told { asked_at, found }).await;
    }

    fn state_of(&self, name: &str) -> Option<ContainerState> {
        self.replica.state().find_container(name).map(|c| c.state)
    }

    /// The runner of a container that was found opens its session.
    fn join(&mut self, name: &str, boot: u64) {
        let id = self.replica.state().find_container(name).unwrap().id;
        self.replica.ready(id, boot);
    }

    fn note(&mut self) {
        let revision = self.replica.state().revision();
        self.revisions.note(Instant::now(), revision);
    }
}

#[tokio::test]
async fn an_unchanged_engine_writes_nothing() {
    let (mut scribe, _asks) = scribe();
    let list = || {
        vec![
            found("a", ObservedState::Running),
            found("b", ObservedState::Paused),
        ]
    };
    scribe.list(list(), &[]).await;
    let before = scribe.replica.proposed().len();
    assert_eq!(before, 2, "the containers, and that the engine answers");
    scribe.list(list(), &[]).await;
    scribe.list(list(), &[]).await;
    assert_eq!(scribe.replica.proposed().len(), before);
}

/// It was dead, although its heartbeats were acknowledged.
#[tokio::test]
async fn what_is_missing_from_a_list_is_forgotten_unless_it_has_a_runner_or_its_state_is_not_told() {
    let (mut scribe, _asks) = scribe();
    let list = ["a", "b", "c"].map(|name| found(name, ObservedState::Running));
    scribe.list(list.to_vec(), &[]).await;
    scribe.join("a", 1);
    scribe.note();
    scribe.list(vec![], &["c"]).await;
    assert_eq!(scribe.state_of("a"), Some(ContainerState::Ready));
    assert_eq!(scribe.state_of("b"), None, "a candidate is forgotten");
    assert_eq!(scribe.state_of("c"), Some(ContainerState::Candidate));
    assert!(scribe.doubts.is_empty(), "its engine has said all it can");
}

/// A list may be of before a start that is under way: only an answer about the container counts.
#[tokio::test]
async fn the_engine_is_asked_about_a_container_that_a_list_has_as_ended() {
    let (mut scribe, mut asks) = scribe();
    scribe.list(vec![found("a", ObservedState::Running)], &[]).await;
    scribe.join("a", 1);
    scribe.note();
    scribe
        .list(vec![found("a", ObservedState::NotRunning)], &[])
        .await;
    assert_eq!(scribe.state_of("a"), Some(ContainerState::Ready));
    scribe.look_into_doubts();
    assert_eq!(asks.try_recv().as_deref(), Ok("a"));
    scribe.ended("a", Instant::now()).await;
    assert_eq!(scribe.state_of("a"), Some(ContainerState::Lost));
    assert!(scribe.doubts.is_empty());
}

#[tokio::test]
async fn whoever_does_not_agree_on_which_engine_it_is_is_not_listened_to() {
    let (mut scribe, _asks) = scribe();
    let met = |own_id: &str| EngineEvent::Met {
        own_id: own_id.into(),
    };
    assert!(scribe.take(met("AAAA")).await);
    assert!(scribe.take(met("AAAA")).await);
    assert!(!scribe.take(met("BBBB")).await);
}

#[tokio::test]
async fn a_container_that_was_removed_takes_its_youngest_runner_along() {
    let (mut scribe, _asks) = scribe();
    scribe.list(vec![found("a", ObservedState::Running)], &[]).await;
    scribe.join("a", 1);
    let found = found("a", ObservedState::Dead);
    scribe.take(EngineEvent::Removed { found }).await;
    assert_eq!(scribe.state_of("a"), Some(ContainerState::Stopped));
}

#[tokio::test]
async fn a_lost_container_that_its_engine_no_longer_has_is_not_missed() {
    let (mut scribe, _asks) = scribe();
    scribe.list(vec![found("a", ObservedState::Running)], &[]).await;
    scribe.join("a", 1);
    scribe.note();
    scribe.ended("a", Instant::now()).await;
    scribe
        .list(vec![found("a", ObservedState::NotRunning)], &[])
        .await;
    assert_eq!(scribe.state_of("a"), Some(ContainerState::Lost));
    scribe.list(Vec::new(), &[]).await;
    assert_eq!(scribe.state_of("a"), Some(ContainerState::Stopped));
}

#[tokio::test]
async fn an_engine_that_does_not_answer_changes_no_container() {
    let (mut scribe, _asks) = scribe();
    scribe.list(vec![found("a", ObservedState::Running)], &[]).await;
    let reason = || "it hangs".to_owned();
    let known = scribe.replica.state().find_container("a").unwrap().clone();
    for _ in 0..3 {
        scribe.take(EngineEvent::Unreachable { reason: reason() }).await;
    }
    let state = scribe.replica.state();
    assert_eq!(state.find_container("a"), Some(&known));
    assert_eq!(state.engine(ENGINE).unwrap().state, EngineState::Unreachable);
    assert_eq!(scribe.replica.proposed().len(), 3, "one for each transition");
    let long = || format!("another reason{}", "!".repeat(2_000));
    for _ in 0..3 {
        scribe.take(EngineEvent::Unreachable { reason: long() }).await;
    }
    assert_eq!(scribe.replica.proposed().len(), 4, "and one for another reason");
    let state = scribe.replica.state();
    assert!(
        state
            .engine(ENGINE)
            .unwrap()
            .reason
            .starts_with("another reason!")
    );
    assert_eq!(state.find_container("a"), Some(&known));
}

/// An answer to what was asked before a runner connected may show the container as it was before.
#[tokio::test(start_paused = true)]
async fn old_news_does_not_kill_a_runner_that_has_just_come() {
    let (mut scribe, mut asks) = scribe();
    scribe.list(vec![found("a", ObservedState::Running)], &[]).await;
    scribe.note();
    let asked_at = Instant::now();
    scribe.join("a", 1);
    scribe.ended("a", asked_at).await;
    assert_eq!(scribe.state_of("a"), Some(ContainerState::Ready));
    scribe.look_into_doubts();
    assert!(asks.try_recv().is_err(), "the answer would prove as little");

    tokio::time::advance(3 * TICK).await;
    scribe.note();
    scribe.look_into_doubts();
    assert_eq!(asks.try_recv().as_deref(), Ok("a"));
    scribe.ended("a", Instant::now()).await;
    assert_eq!(scribe.state_of("a"), Some(ContainerState::Lost));
    assert!(scribe.doubts.is_empty());
}

#[tokio::test]
async fn a_death_that_could_not_be_proposed_is_looked_into_again() {
    let (mut scribe, _asks) = scribe();
    scribe.list(vec![found("a", ObservedState::Running)], &[]).await;
    scribe.join("a", 1);
    scribe.note();
    scribe.replica.fail(true);
    scribe.ended("a", Instant::now()).await;
    assert!(scribe.doubts.contains_key("a"));
}

#[tokio::test]
async fn a_death_takes_effect_at_once_for_a_settled_runner() {
    let (mut scribe, _asks) = scribe();
    scribe.list(vec![found("a", ObservedState::Running)], &[]).await;
    scribe.join("a", 1);
    scribe.note();
    scribe.ended("a", Instant::now()).await;
    let state = scribe.replica.state();
    let container = state.find_container("a").unwrap();
    assert!(container.fenced && container.boot == 0);
}

/// Whoever told another state each time filled the log of every manager.
#[tokio::test(start_paused = true)]
async fn an_engine_that_always_has_other_news_is_heard_no_faster_than_its_budget_allows() {
    let (mut scribe, _asks) = scribe();
    let began = Instant::now();
    for turn in 0..500 {
        let labels = (0..90).map(|n| (format!("l{n}"), format!("{turn:0>250}")));
        let found = ObservedContainer {
            labels: Labels::lenient(labels).0,
            ..found("a", ObservedState::Running)
        };
        let asked_at = Instant::now();
        scribe.take(EngineEvent::Told { asked_at, found }).await;
    }
    let written: usize = scribe.replica.proposed().iter().map(Command::bytes).sum();
    let allowed = PROPOSED.saved + PROPOSED.per_second * began.elapsed().as_secs();
    assert!(
        PROPOSED.saved < written as u64 && written as u64 <= allowed,
        "{written}"
    );
}

#[tokio::test]
async fn a_large_list_goes_into_bounded_entries() {
    let (mut scribe, _asks) = scribe();
    let list = (0..100)
        .map(|n| found(&format!("c{n}"), ObservedState::Running))
        .collect();
    scribe.list(list, &[]).await;
    assert_eq!(scribe.replica.state().containers(None).count(), 100);
    for command in scribe.replica.proposed() {
        if let Command::Container(ContainerCommand::Observe { found, .. }) = command {
            assert!(found.len() <= BATCH);
        }
    }
}
