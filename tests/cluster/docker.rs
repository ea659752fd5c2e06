//! Runners in real containers: how soon it is noticed what becomes of them.
//!
//! When something became of a container is the engine's word: what a command to the engine takes on a loaded machine is
//! nobody's delay.

use std::{
    fs, io,
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::Command,
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use quorate::dev::docker::{self, docker};
use quorate_client::{
    Client, EventFilter, Page,
    types::{ContainerView, EngineRequest, EngineView, EventView},
};
use quorate_model::{ContainerState, EngineState, EventType};

use crate::support::{
    Cluster, PATIENCE, QUORATE,
    engine::{Behind, Socket},
    figures::show_time,
    tools::require_docker,
};

/// The last heartbeat that came may be this old, on a busy machine.
const HEARTBEAT: Duration = Duration::from_secs(2);

/// An image, a network and containers, which go with this.
struct Made {
    id: String,
    tag: String,
    network: String,
    containers: Vec<String>,
}

impl Drop for Made {
    fn drop(&mut self) {
        for name in &self.containers {
            let _ = docker(&["rm", "--force", "--volumes", name]);
        }
        let _ = docker(&["network", "rm", &self.network]);
        let _ = docker(&["rmi", "--force", &self.tag]);
    }
}

impl Made {
    fn new(cluster: &Cluster) -> Self {
        let id = format!("quorate-test-{:08x}", rand::random::<u32>());
        let made = Self {
            tag: format!("{id}:latest"),
            network: id.clone(),
            id,
            containers: Vec::new(),
        };
        docker::make_image(QUORATE.as_ref(), &made.tag, cluster.dir.path()).unwrap();
        docker(&["network", "create", &made.network]).unwrap();
        made
    }

    /// The machine's own address in the network.
    fn gateway(&self) -> String {
        let format = "{{range .IPAM.Config}}{{.Gateway}}{{end}}";
        docker(&["network", "inspect", "--format", format, &self.network]).unwrap()
    }

    /// Runs a runner; gives the container's name, and when the engine started it, in nanoseconds.
    fn start(&mut self, letter: &str, managers: &str, token: &str) -> (String, u128) {
        let name = format!("{}-{letter}", self.id);
        self.containers.push(name.clone());
        let start = ["run", "--detach", "--network", &self.network, "--name", &name];
        let label = [
            "--label",
            "quorate.enable=true",
            "--env",
            "QUORATE_JOIN_TOKEN",
            &self.tag,
        ];
        let runner = [
            "runner",
            "--name",
            &name,
            "--managers",
            managers,
            "--data-dir",
            "/data",
        ];
        let args = [&start[..], &label, &runner].concat();
        docker::docker_with(("QUORATE_JOIN_TOKEN", token), &args).unwrap();
        let at = docker(&["inspect", "--format", "{{.State.StartedAt}}", &name]).unwrap();
        let date = Command::new("date")
            .args(["--date", &at, "+%s%N"])
            .output()
            .unwrap();
        let at = String::from_utf8(date.stdout).unwrap().trim().parse().unwrap();
        (name, at)
    }
}

/// Carries connections to `to`; gives where it listens.
fn forward(on: &str, to: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind((on, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for from in listener.incoming().flatten() {
            let Ok(to) = TcpStream::connect(to) else { continue };
            for (mut read, mut write) in [(from.try_clone().unwrap(), to.try_clone().unwrap()), (to, from)] {
                thread::spawn(move || {
                    // Either end may break off.
                    let _ = io::copy(&mut read, &mut write);
                    let _ = write.shutdown(Shutdown::Write);
                });
            }
        }
    });
    address
}

/// Nanoseconds since 1970.
fn now() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos()
}

fn since(moment: u128) -> Duration {
    Duration::from_nanos(u64::try_from(now() - moment).unwrap())
}

/// Something that was done to a container by its engine.
struct Done {
    asked: u128,
    happened: u128,
}

/// Does it, and asks the engine when it happened.
fn act(command: &[&str], filters: [String; 2]) -> Done {
    let asked = now();
    docker(command).unwrap();
    let stamp = |moment: u128| format!("{}.{:09}", moment / 1_000_000_000, moment % 1_000_000_000);
    let [first, second] = filters;
    let only = [
        "--filter",
        &first,
        "--filter",
        &second,
        "--format",
        "{{.TimeNano}}",
    ];
    // It may be told a moment after it is done.
    while since(asked) < PATIENCE {
        let (from, to) = (stamp(asked), stamp(now()));
        let told = docker(&[&["events", "--since", &from, "--until", &to], &only[..]].concat()).unwrap();
        if let Some(happened) = told.lines().next() {
            let happened = happened.parse().unwrap();
            return Done { asked, happened };
        }
    }
    panic!("the engine never tells of {command:?}");
}

/// Waits until the container is in this state.
async fn until(cluster: &Cluster, client: &Client, name: &str, state: ContainerState) -> ContainerView {
    let mut found = None;
    cluster
        .eventually(&format!("{name} is {state:?}"), async || {
            found = client.container(name).await.ok().filter(|one| one.state == state);
            found.is_some()
        })
        .await;
    found.unwrap()
}

/// When something was noticed, as moments of `now`.
struct GivenUp {
    suspect: u128,
    why: String,
    lost: u128,
}

async fn given_up(cluster: &Cluster, client: &Client, name: &str) -> GivenUp {
    let why = until(cluster, client, name, ContainerState::Suspect).await.reason;
    let suspect = now();
    until(cluster, client, name, ContainerState::Lost).await;
    GivenUp {
        suspect,
        why,
        lost: now(),
    }
}

/// Shows how soon it was noticed. How late that is on a busy machine is nobody's fault; it is never so many seconds before
/// it should be. Silence counts from the last heartbeat, which was a while before the command was given.
fn noticed(what: &str, done: &Done, noticed: u128, not_before: u64) {
    let took = |from: u128| Duration::from_nanos(u64::try_from(noticed.saturating_sub(from)).unwrap());
    show_time(what, took(done.happened));
    let earliest = Duration::from_secs(not_before).saturating_sub(HEARTBEAT);
    assert!(
        took(done.asked) >= earliest,
        "{what} after {:?} already",
        took(done.asked)
    );
}

async fn watch(client: &Client, url: &str) {
    let engine = EngineRequest {
        name: "here".parse().unwrap(),
        url: url.parse().unwrap(),
    };
    client.add_engine(&engine).await.unwrap();
}

/// Where runners in the network of `made` reach the managers.
fn reachable(cluster: &Cluster, managers: usize, made: &Made) -> String {
    let gateway = made.gateway();
    let managers = (0..managers).map(|at| {
        let port = cluster.session_port(at);
        forward(&gateway, ([127, 0, 0, 1], port).into()).to_string()
    });
    managers.collect::<Vec<_>>().join(",")
}

fn join_token(cluster: &Cluster) -> String {
    let token = fs::read_to_string(cluster.bundle().join("join.token")).unwrap();
    token.trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn what_becomes_of_containers_is_noticed_and_they_come_back_as_themselves() {
    require_docker();
    // A new leader gives everyone a fresh window, which is for other tests: one that loses its place here, because the
    // machine is busy, would be late by right.
    let patient = Cluster::of(3).set("raft.election_min", "3s");
    let cluster = patient.set("raft.election_max", "4s").start().await;
    let client = cluster.client_from(cluster.leader().await);
    let mut made = Made::new(&cluster);
    watch(&client, "unix:///var/run/docker.sock").await;
    let managers = reachable(&cluster, 3, &made);

    let (name, started) = made.start("a", &managers, &join_token(&cluster));
    let itself = until(&cluster, &client, &name, ContainerState::Ready).await.id;
    show_time("container started: ready", since(started));

    // Cut off: its engine says that it runs, and nobody hears it.
    let filters = |event: &str| [format!("container={name}"), format!("event={event}")];
    let cut = act(
        &["network", "disconnect", &made.network, &name],
        [format!("network={}", made.network), "event=disconnect".to_owned()],
    );
    let given = given_up(&cluster, &client, &name).await;
    noticed("container cut off: suspect", &cut, given.suspect, 3);
    noticed("container cut off: lost", &cut, given.lost, 6);
    assert!(given.why.starts_with("no heartbeat"), "{}", given.why);
    docker(&["network", "connect", &made.network, &name]).unwrap();
    let back = until(&cluster, &client, &name, ContainerState::Ready).await;
    assert_eq!(back.id, itself);

    // Paused: its engine says so at once, and no verdict of death comes of that.
    let paused = act(&["pause", &name], filters("pause"));
    let given = given_up(&cluster, &client, &name).await;
    noticed("container paused: suspect", &paused, given.suspect, 0);
    noticed("container paused: lost", &paused, given.lost, 6);
    assert_eq!(
        given.why, "its engine reports it paused",
        "that is sooner than silence"
    );
    docker(&["unpause", &name]).unwrap();
    let back = until(&cluster, &client, &name, ContainerState::Ready).await;
    assert_eq!(back.id, itself);

    let killed = act(&["kill", &name], filters("die"));
    let gone = until(&cluster, &client, &name, ContainerState::Lost).await;
    noticed("container killed: lost", &killed, now(), 0);
    assert!(gone.fenced, "its engine's word is proof: {}", gone.reason);
}

async fn engine(
    cluster: &Cluster,
    client: &Client,
    what: &str,
    is: impl Fn(&EngineView) -> bool,
) -> EngineView {
    let mut found = None;
    cluster
        .eventually(&format!("the engine is {what}"), async || {
            found = client.engine("here").await.ok().filter(&is);
            found.is_some()
        })
        .await;
    found.unwrap()
}

/// All its containers were lost and fenced within a second, with their sessions open: their exclusive agents were started
/// elsewhere while the first copies lived.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn an_engine_that_is_replaced_under_its_address_ends_no_container() {
    require_docker();
    let cluster = Cluster::start(1).await;
    let client = cluster.client_of_all();
    let mut made = Made::new(&cluster);
    let socket = Socket::of(Behind::Real);
    watch(&client, &format!("unix://{}", socket.path.display())).await;
    let managers = reachable(&cluster, 1, &made);
    let (name, _) = made.start("a", &managers, &join_token(&cluster));
    until(&cluster, &client, &name, ContainerState::Ready).await;
    let met = engine(&cluster, &client, "known", |e| e.own_id.is_some()).await;
    let real = met.own_id.unwrap();
    cluster
        .eventually("the container is found on it", async || {
            client.container(&name).await.unwrap().engine == Some(met.id)
        })
        .await;

    socket.replace(Behind::Empty(Some("ANOTHER".into())));
    engine(&cluster, &client, "another one", |e| {
        e.state == EngineState::Unreachable && e.reason.contains("ANOTHER") && e.reason.contains(&real)
    })
    .await;
    // Two engines of one machine have the same id, and so have those of cloned machines.
    socket.replace(Behind::Empty(Some(real)));
    engine(&cluster, &client, "taken for the same", |e| {
        e.state == EngineState::Connected
    })
    .await;

    let filter = EventFilter {
        object: Some(name.clone()),
        ..EventFilter::default()
    };
    let told = client.events(&filter, false, &Page::default()).await.unwrap();
    let ended = |event: &EventView| matches!(event.event, EventType::Lost | EventType::Fenced);
    assert!(!told.items.iter().any(ended), "{told:#?}");
    assert_eq!(
        client.container(&name).await.unwrap().state,
        ContainerState::Ready
    );

    // It is as it was once the real one is back.
    socket.replace(Behind::Real);
    docker(&["kill", &name]).unwrap();
    let gone = until(&cluster, &client, &name, ContainerState::Lost).await;
    assert!(gone.fenced, "{}", gone.reason);
}

/// The leader looked at a socket of the same name on its own machine.
#[tokio::test(flavor = "multi_thread")]
async fn a_socket_is_one_of_the_manager_that_was_asked_to_watch_it() {
    let cluster = Cluster::start(3).await;
    let asked = (cluster.leader().await + 1) % 3;
    // Without an id nobody could know that these managers share a machine.
    let socket = Socket::of(Behind::Empty(None));
    let client = cluster.patient_client(asked);
    watch(&client, &format!("unix://{}", socket.path.display())).await;
    engine(&cluster, &client, "watched", |e| {
        e.state == EngineState::Connected
    })
    .await;
    let manager = i32::try_from(cluster.pid(asked)).unwrap();
    assert_eq!(socket.callers().into_iter().collect::<Vec<_>>(), [manager]);
}
