//! Against the real engine of this machine, and against listeners that are no engine at all.

use std::{
    io::Write as _,
    process::{Command, Stdio},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    sync::mpsc,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::{Endpoint, EngineEvent, watch};
use crate::model::{EngineUrl, ObservedContainer, ObservedState};

const SOCKET: &str = "/var/run/docker.sock";

/// How long anything may take before a test gives up.
const PATIENCE: Duration = Duration::from_secs(30);

fn docker(args: &[&str]) -> Result<String, String> {
    let output = Command::new("docker")
        .args(args)
        .output()
        .map_err(|e| e.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    }
}

/// An image with busybox in it, and the containers made of it; all gone when dropped, panic or not.
struct Yard {
    image: String,
    made: std::cell::RefCell<Vec<String>>,
}

impl Yard {
    fn new() -> Self {
        let image = format!("quorate-test-{:016x}", rand::random::<u64>());
        Self::import(&image).expect("this test needs a Docker Engine");
        Self {
            image,
            made: Default::default(),
        }
    }

    fn import(image: &str) -> Result<(), String> {
        docker(&["version", "--format", "{{.Server.Version}}"])?;
        let tar = Command::new("tar")
            .args(["-C", "/", "-c", "bin/busybox"])
            .stderr(Stdio::null())
            .output()
            .map_err(|e| format!("tar: {e}"))?;
        if !tar.status.success() {
            return Err("there is no static /bin/busybox: install busybox-static".into());
        }
        let mut import = Command::new("docker")
            .args(["import", "-", image])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .map_err(|e| e.to_string())?;
        import
            .stdin
            .take()
            .unwrap()
            .write_all(&tar.stdout)
            .map_err(|e| e.to_string())?;
        let status = import.wait().map_err(|e| e.to_string())?;
        status
            .success()
            .then_some(())
            .ok_or("docker import failed".into())
    }

    fn run(&self, labels: &[&str]) -> String {
        let name = format!("Quorate_Test-{:016x}", rand::random::<u64>());
        let mut args = vec!["run", "-d", "--name", &name];
        labels.iter().for_each(|label| args.extend(["--label", label]));
        args.extend([self.image.as_str(), "/bin/busybox", "sleep", "1000"]);
        self.made.borrow_mut().push(name.clone());
        docker(&args).unwrap()
    }
}

impl Drop for Yard {
    fn drop(&mut self) {
        for name in self.made.borrow().iter() {
            let _ = docker(&["rm", "-f", name]);
        }
        if let Err(error) = docker(&["rmi", "-f", &self.image]) {
            eprintln!("the image {} stays: {error}", self.image);
        }
    }
}

struct Watched {
    news: mpsc::Receiver<EngineEvent>,
    asks: mpsc::Sender<String>,
    _task: JoinSet<()>,
}

impl Watched {
    fn new(url: EngineUrl) -> Self {
        Self::with(Endpoint::new(url, "/nowhere".into()))
    }

    fn with(endpoint: Endpoint) -> Self {
        let (tell, news) = mpsc::channel(64);
        let (asks, asked) = mpsc::channel(64);
        let mut task = JoinSet::new();
        task.spawn(watch(endpoint, tell, asked));
        Self {
            news,
            asks,
            _task: task,
        }
    }

    async fn next(&mut self) -> EngineEvent {
        timeout(PATIENCE, self.news.recv())
            .await
            .expect("no news")
            .unwrap()
    }

    /// The next word about one container, be it by an event or a list.
    async fn about(&mut self, container: &str) -> ObservedContainer {
        loop {
            let told = match self.next().await {
                EngineEvent::Told { found, .. } | EngineEvent::Removed { found } => vec![found],
                EngineEvent::Listed { found, .. } => found,
                EngineEvent::Met { .. } => Vec::new(),
                EngineEvent::Unreachable { reason } => panic!("{reason}"),
            };
            if let Some(found) = told.into_iter().find(|f| f.container == container) {
                return found;
            }
        }
    }

    async fn until(&mut self, container: &str, state: ObservedState) -> ObservedContainer {
        loop {
            let found = self.about(container).await;
            if found.state == state {
                return found;
            }
        }
    }

    /// The same by an event alone: a list would show it too, up to half a minute later.
    async fn as_it_happens(&mut self, container: &str, state: ObservedState) -> ObservedContainer {
        let told = async {
            loop {
                if let EngineEvent::Told { found, .. } = self.next().await
                    && (found.container.as_str(), found.state) == (container, state)
                {
                    return found;
                }
            }
        };
        timeout(PATIENCE, told).await.expect("no event tells of it")
    }

    async fn listed(&mut self) -> Vec<ObservedContainer> {
        loop {
            if let EngineEvent::Listed { found, .. } = self.next().await {
                return found;
            }
        }
    }
}

fn here() -> Watched {
    Watched::new(EngineUrl::Unix(SOCKET.into()))
}

/// A figure, in the form that `make measure` gathers.
fn measured(what: &str, begun: Instant) {
    let millis = begun.elapsed().as_secs_f64() * 1_000.0;
    eprintln!("measured: {what}: {millis:.1} ms");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn the_life_of_a_container_is_told_as_it_happens() {
    let yard = Yard::new();
    let mut watched = here();
    watched.listed().await;
    watched.listed().await;

    let id = yard.run(&["quorate.enable=true", "zone=a"]);
    let begun = Instant::now();
    let found = watched.as_it_happens(&id, ObservedState::Running).await;
    measured("container started: told by its engine", begun);
    assert!(found.name.starts_with("quorate_test-"), "{}", found.name);
    assert_eq!(found.labels.get("zone"), Some("a"));
    assert_eq!(found.labels.iter().count(), 2, "{:?}", found.labels);

    docker(&["pause", &id]).unwrap();
    watched.as_it_happens(&id, ObservedState::Paused).await;
    docker(&["unpause", &id]).unwrap();
    watched.as_it_happens(&id, ObservedState::Running).await;

    docker(&["kill", &id]).unwrap();
    let begun = Instant::now();
    let found = watched.as_it_happens(&id, ObservedState::Dead).await;
    measured("container killed: told by its engine", begun);
    assert_eq!(found.detail, "exited (137)");

    // Whoever has missed it can ask.
    watched.asks.send(id.clone()).await.unwrap();
    watched.as_it_happens(&id, ObservedState::Dead).await;

    docker(&["start", &id]).unwrap();
    watched.as_it_happens(&id, ObservedState::Running).await;
    let other = format!("{}-renamed", found.name);
    docker(&["rename", &id, &other]).unwrap();
    yard.made.borrow_mut().push(other.clone());
    while *watched.as_it_happens(&id, ObservedState::Running).await.name != *other {}
    // It does not heed the signal, and is killed. That this was wanted is told last; its network may have a word before.
    docker(&["stop", "--time", "1", &id]).unwrap();
    assert!(!watched.as_it_happens(&id, ObservedState::Dead).await.in_order);
    while !watched.as_it_happens(&id, ObservedState::Dead).await.in_order {}

    docker(&["start", &id]).unwrap();
    watched.as_it_happens(&id, ObservedState::Running).await;
    docker(&["rm", "-f", &id]).unwrap();
    while watched.until(&id, ObservedState::Dead).await.detail != "removed" {}
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_container_without_the_label_is_never_told_of() {
    let yard = Yard::new();
    let before = yard.run(&[]);
    let refused = yard.run(&["quorate.enable=false"]);
    let there = yard.run(&["quorate.enable=true"]);
    let mut watched = here();
    // Of what was just started its event tells, not the list.
    watched.until(&there, ObservedState::Running).await;
    let listed = watched.listed().await;
    assert!(
        !listed
            .iter()
            .any(|f| f.container == before || f.container == refused)
    );

    docker(&["kill", &before]).unwrap();
    docker(&["kill", &refused]).unwrap();
    docker(&["kill", &there]).unwrap();
    // Events come in order: whatever was to be told of the other two would have been told before.
    loop {
        match watched.next().await {
            EngineEvent::Told { found, .. } | EngineEvent::Removed { found } => {
                // Others' containers are here too.
                assert!(
                    found.container != before && found.container != refused,
                    "{found:?}"
                );
                if found.container == there {
                    return;
                }
            }
            EngineEvent::Listed { .. } | EngineEvent::Met { .. } => {}
            EngineEvent::Unreachable { reason } => panic!("{reason}"),
        }
    }
}

/// Starts a listener that treats each connection with `answer`, and expects it to be called
/// unreachable, twice, and nothing to be said of any container.
async fn is_unreachable(answer: Option<&'static [u8]>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("tcp://{}", listener.local_addr().unwrap());
    let mut serving = JoinSet::new();
    serving.spawn(async move {
        let mut held = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            if let Some(answer) = answer {
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(answer).await;
            } else {
                held.push(stream);
            }
        }
    });
    let mut watched = Watched::new(url.parse().unwrap());
    let mut reasons = Vec::new();
    while reasons.len() < 2 {
        match watched.next().await {
            EngineEvent::Unreachable { reason } => reasons.push(reason),
            other => panic!("{other:?}"),
        }
    }
    reasons.remove(0)
}

#[tokio::test]
async fn an_engine_that_hangs_says_nothing_of_its_containers() {
    let reason = is_unreachable(None).await;
    assert!(reason.contains("did not respond"), "{reason}");
}

#[tokio::test]
async fn nonsense_is_no_answer() {
    is_unreachable(Some(b"220 mail.example.org ESMTP\r\n")).await;
    is_unreachable(Some(
        b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n\xff\xfe{\"a\":[[",
    ))
    .await;
    is_unreachable(Some(b"HTTP/1.1 500 Oops\r\ncontent-length: 4\r\n\r\noops")).await;
    is_unreachable(Some(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")).await;
}

#[tokio::test]
async fn a_socket_that_is_not_there_is_named() {
    let mut watched = Watched::new(EngineUrl::Unix("/nowhere/docker.sock".into()));
    let EngineEvent::Unreachable { reason } = watched.next().await else {
        panic!()
    };
    assert!(reason.contains("/nowhere/docker.sock"), "{reason}");
}

#[tokio::test]
async fn a_watcher_ends_when_nobody_listens() {
    let mut watched = Watched::new("tcp://127.0.0.1:1".parse().unwrap());
    watched.next().await;
    watched.news.close();
    timeout(PATIENCE, watched._task.join_next()).await.unwrap();
}
