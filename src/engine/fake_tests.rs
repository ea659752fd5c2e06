//! Tests against a fake engine, for responses that a real engine cannot be made to send.

use std::{io, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::{
    io::copy_bidirectional,
    net::{TcpStream, UnixListener},
    sync::mpsc,
    task::JoinSet,
    time::timeout,
};

use super::{
    Endpoint, EngineAccess, EngineEvent, Relay, Stream, connection::calls::Connection, fake::FakeEngine,
    watch,
};
use crate::{
    destinations::Destinations,
    model::{Engine, EngineId, EngineState, ManagerId, ObservedState, Timestamp},
};

const INFO: &str = "GET /info";
const LIST: &str = "GET /containers/json";

/// How long anything may take before a test gives up.
const PATIENCE: Duration = Duration::from_secs(30);

struct Watched {
    news: mpsc::Receiver<EngineEvent>,
    _asks: mpsc::Sender<String>,
    _task: JoinSet<()>,
}

impl Watched {
    /// Watches what answers there as the engine that has this id of its own.
    fn as_the_one(engine: &FakeEngine, own_id: Option<&str>) -> Self {
        let (tell, news) = mpsc::channel(64);
        let (_asks, asked) = mpsc::channel(64);
        let mut task = JoinSet::new();
        let endpoint = Endpoint {
            own_id: own_id.map(str::to_owned),
            ..engine.endpoint()
        };
        task.spawn(watch(endpoint, tell, asked));
        Self {
            news,
            _asks,
            _task: task,
        }
    }

    async fn next(&mut self) -> EngineEvent {
        timeout(PATIENCE, self.news.recv())
            .await
            .expect("no news")
            .unwrap()
    }
}

/// It was taken for the one that was there before, whose containers were all dead then.
#[tokio::test]
async fn another_engine_under_the_same_address_is_asked_for_nothing_but_who_it_is() {
    let engine = FakeEngine::new(&[(INFO, 200, r#"{"ID":"BBBB"}"#), (LIST, 200, "[]")]).await;
    let mut watched = Watched::as_the_one(&engine, Some("AAAA"));
    match watched.next().await {
        EngineEvent::Unreachable { reason } => {
            assert!(reason.contains("AAAA") && reason.contains("BBBB"), "{reason}");
        }
        other => panic!("{other:?}"),
    }
    let more = |asked: &String| !asked.starts_with("GET /version") && !asked.starts_with(INFO);
    assert!(!engine.asked().iter().any(more), "{:?}", engine.asked());

    // Who does not say is not the one either.
    let engine = FakeEngine::new(&[(LIST, 200, "[]")]).await;
    let mut watched = Watched::as_the_one(&engine, Some("AAAA"));
    assert!(matches!(watched.next().await, EngineEvent::Unreachable { .. }));
}

#[tokio::test]
async fn an_engine_that_is_replaced_while_it_lists_its_containers_tells_none() {
    let engine = FakeEngine::new(&[(INFO, 200, r#"{"ID":"E{count}"}"#), (LIST, 200, "[]")]).await;
    // The second question, after that for its version; the next answer is another one's.
    let mut watched = Watched::as_the_one(&engine, Some("E2"));
    match watched.next().await {
        EngineEvent::Unreachable { reason } => assert!(reason.contains("E2"), "{reason}"),
        other => panic!("{other:?}"),
    }
    assert!(engine.asked().iter().any(|asked| asked.starts_with(LIST)));
}

/// Podman makes one up for each answer, and would never be the same engine again.
#[tokio::test]
async fn an_engine_says_who_it_is_first_unless_its_id_does_not_last() {
    let engine = FakeEngine::new(&[(INFO, 200, r#"{"ID":"AAAA"}"#), (LIST, 200, "[]")]).await;
    let mut watched = Watched::as_the_one(&engine, None);
    let first = watched.next().await;
    assert!(
        matches!(&first, EngineEvent::Met { own_id } if own_id == "AAAA"),
        "{first:?}"
    );
    assert!(matches!(watched.next().await, EngineEvent::Listed { .. }));

    let engine = FakeEngine::new(&[(INFO, 200, r#"{"ID":"E{count}"}"#), (LIST, 200, "[]")]).await;
    let mut watched = Watched::as_the_one(&engine, None);
    let first = watched.next().await;
    assert!(matches!(first, EngineEvent::Listed { .. }), "{first:?}");
}

/// The container had been started again by then, and the new start of its runner was buried.
#[tokio::test]
async fn a_death_that_is_heard_late_is_none_of_what_runs_now() {
    const DIED: &str = r#"{"Type":"container","Action":"die","Actor":{"ID":"ab12","Attributes":{"quorate.enable":"true"}}}
"#;
    const RUNS: &str =
        r#"{"Id":"ab12","Config":{"Labels":{"quorate.enable":"true"}},"State":{"Status":"running"}}"#;
    let answers = [
        ("GET /events", 200, DIED),
        ("GET /containers/ab12/json", 200, RUNS),
        (LIST, 200, "[]"),
    ];
    let engine = FakeEngine::new(&answers).await;
    let mut watched = Watched::as_the_one(&engine, None);
    loop {
        match watched.next().await {
            EngineEvent::Told { found, .. } => {
                assert_eq!(found.state, ObservedState::Running, "{found:?}");
                return;
            }
            EngineEvent::Listed { .. } => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Engines tell the events of the last minute again to whoever begins to listen, and a crash was nobody's loss.
#[tokio::test]
async fn a_crash_after_a_restart_is_not_taken_for_the_stop_before_it() {
    const EVENTS: &str = r#"{"Type":"container","Action":"stop","Actor":{"ID":"ab12","Attributes":{"quorate.enable":"true"}}}
{"Type":"container","Action":"start","Actor":{"ID":"ab12","Attributes":{"quorate.enable":"true"}}}
{"Type":"container","Action":"die","Actor":{"ID":"ab12","Attributes":{"quorate.enable":"true"}}}
"#;
    const CRASHED: &str = r#"{"Id":"ab12","Config":{"Labels":{"quorate.enable":"true"}},"State":{"Status":"exited","ExitCode":139}}"#;
    let answers = [
        ("GET /events", 200, EVENTS),
        ("GET /containers/ab12/json", 200, CRASHED),
        (LIST, 200, "[]"),
    ];
    let engine = FakeEngine::new(&answers).await;
    let mut watched = Watched::as_the_one(&engine, None);
    // It is asked about once more for what happened while it was asked about.
    let mut told = 0;
    while told < 2 {
        if let EngineEvent::Told { found, .. } = watched.next().await {
            assert!(found.state == ObservedState::Dead && !found.in_order, "{found:?}");
            told += 1;
        }
    }
}

/// The whole engine was unreachable for as long as one of its containers was in such a state.
#[tokio::test]
async fn a_state_that_is_not_known_here_hides_no_other_container_and_is_no_end() {
    const TWO: &str = r#"[{"Id":"a1","State":"running","Labels":{"quorate.enable":"true"}},
        {"Id":"b2","State":"hibernating","Labels":{"quorate.enable":"true"}}]"#;
    let engine = FakeEngine::new(&[(LIST, 200, TWO)]).await;
    match Watched::as_the_one(&engine, None).next().await {
        EngineEvent::Listed { found, untold, .. } => {
            let found: Vec<_> = found.iter().map(|one| one.container.as_str()).collect();
            assert_eq!(found, ["a1"]);
            assert!(untold.contains("b2"), "{untold:?}");
        }
        other => panic!("{other:?}"),
    }
}

/// The way through another manager, to what listens there.
#[derive(Debug)]
struct Through(String);

impl Relay for Through {
    fn open(&self, _: ManagerId, _: EngineId) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let there = TcpStream::connect(self.0.clone());
        async move { Ok(Box::new(there.await?) as Box<dyn Stream>) }.boxed()
    }
}

/// `/var/run/docker.sock` was whichever engine the leader's machine had.
#[tokio::test]
async fn a_socket_belongs_to_the_manager_that_added_it() {
    let theirs = FakeEngine::new(&[(INFO, 200, r#"{"ID":"THEIRS"}"#)]).await;
    let ours = FakeEngine::new(&[(INFO, 200, r#"{"ID":"OURS"}"#)]).await;
    let address = |engine: &FakeEngine| engine.url.strip_prefix("tcp://").unwrap().to_owned();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("docker.sock");
    let (listener, behind) = (UnixListener::bind(&path).unwrap(), address(&ours));
    let mut serving = JoinSet::new();
    serving.spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut engine = TcpStream::connect(&behind).await.unwrap();
            let _ = copy_bidirectional(&mut stream, &mut engine).await;
        }
    });
    let access = EngineAccess::new("/nowhere".into(), Destinations::own())
        .through(1, Arc::new(Through(address(&theirs))));
    let met = async |manager: ManagerId, own_id: Option<&str>| {
        let engine = Engine {
            id: EngineId(1),
            name: "e".parse().unwrap(),
            url: format!("unix://{}", path.display()).parse().unwrap(),
            own_id: own_id.map(str::to_owned),
            manager: Some(manager),
            runner: None,
            state: EngineState::Unknown,
            reason: String::new(),
            version: 1,
            added_at: Timestamp(0),
        };
        let connection = Connection::open(&access.to(&engine)).await.unwrap();
        connection.own_id().await.unwrap().unwrap()
    };
    assert_eq!(met(1, None).await, "OURS");
    assert_eq!(met(2, Some("THEIRS")).await, "THEIRS");
    let before = ours.asked().len();
    assert_eq!(met(2, None).await, "THEIRS");
    assert_eq!(
        ours.asked().len(),
        before,
        "nobody knows yet which engine is meant"
    );
    // Both managers are on one machine.
    let before = theirs.asked().len();
    assert_eq!(met(2, Some("OURS")).await, "OURS");
    assert_eq!(theirs.asked().len(), before);
}

#[tokio::test]
async fn a_list_of_networks_keeps_its_slot_until_it_is_consumed() {
    let engine = FakeEngine::new(&[("GET /networks", 200, "[]")]).await;
    let access = EngineAccess::new("/nowhere".into(), Destinations::own());
    let (calls, endpoint) = (access.calls.clone(), engine.endpoint());
    let free_slots = move || Vec::from_iter(std::iter::from_fn(|| calls.begin(&endpoint))).len();
    let idle = free_slots();
    let during = access.with_networks(engine.endpoint(), move |_| free_slots());
    assert_eq!(during.await.unwrap(), idle - 1);
}
