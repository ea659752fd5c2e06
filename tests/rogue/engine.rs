//! An engine that lies, and what others make of an honest one.
//!
//! It is written with plain sockets and knows nothing of ours: whatever can be sent it sends. A Redis that lies is here as well.

use std::{
    fs,
    net::SocketAddr,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use quorate_client::{
    Client,
    types::{ContainerView, EngineRequest, EngineView, NetworkConnect, ScanRequest, TokenRequest},
};
use quorate_model::{ContainerState, EngineState, Role};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::sleep,
};

use crate::support::{Cluster, runner::Runner};

/// What it answers.
#[derive(Debug, Clone)]
pub enum Reply {
    /// This, with a status.
    Text(u16, Vec<u8>),
    /// The first, and then the second for as long as it is taken, up to 64 MiB.
    Endless(&'static str, &'static str),
    /// A list, each byte in a part of its own, for as long as it is taken.
    Crumbs,
    /// Nothing, ever.
    Silence,
}

pub fn json(text: impl Into<String>) -> Reply {
    Reply::Text(200, text.into().into_bytes())
}

/// Answers a method and a path without the version. `None` for what an empty engine would say.
type Lie = Arc<dyn Fn(&str) -> Option<Reply> + Send + Sync>;

pub struct RogueEngine {
    pub address: SocketAddr,
    asked: Arc<Mutex<Vec<String>>>,
    _serving: JoinSet<()>,
}

impl RogueEngine {
    pub async fn start(lie: impl Fn(&str) -> Option<Reply> + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let asked = Arc::<Mutex<Vec<String>>>::default();
        let (noted, lie, mut serving) = (asked.clone(), Arc::new(lie) as Lie, JoinSet::new());
        serving.spawn(async move {
            let mut open = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                open.spawn(serve(stream, noted.clone(), lie.clone()));
            }
        });
        Self {
            address,
            asked,
            _serving: serving,
        }
    }

    /// All that it was asked so far.
    pub fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().clone()
    }

    /// Has it watched under a name.
    pub async fn add(&self, client: &Client, name: &str) {
        add(client, name, &format!("tcp://{}", self.address)).await;
    }
}

async fn serve(stream: TcpStream, noted: Arc<Mutex<Vec<String>>>, lie: Lie) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let (mut first, mut header) = (String::new(), String::new());
    if stream.read_line(&mut first).await? == 0 {
        // Whoever connected has changed his mind.
        return Ok(());
    }
    while stream.read_line(&mut header).await? > 2 {
        header.clear();
    }
    let mut words = first.split_whitespace();
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let path = match target.strip_prefix("/v1.") {
        Some(rest) => &rest[rest.find('/').unwrap_or_default()..],
        None => target,
    };
    let question = format!("{method} {path}");
    noted.lock().unwrap().push(question.clone());
    let reply = lie(&question).unwrap_or_else(|| match path.split('?').next().unwrap_or_default() {
        "/version" => json(r#"{"ApiVersion":"1.47"}"#),
        "/_ping" => json("OK"),
        "/info" => json(r#"{"ID":"ROGUE"}"#),
        "/containers/json" | "/networks" => json("[]"),
        "/events" => Reply::Endless("", ""),
        _ => Reply::Text(404, br#"{"message":"there is no such thing"}"#.to_vec()),
    });
    const HEAD: &str = "content-type: application/json\r\nconnection: close\r\n";
    match reply {
        Reply::Text(status, body) => {
            let head = format!(
                "HTTP/1.1 {status} So\r\n{HEAD}content-length: {}\r\n\r\n",
                body.len()
            );
            stream.write_all(head.as_bytes()).await?;
            stream.write_all(&body).await?;
            stream.shutdown().await
        }
        Reply::Endless(begin, more) => {
            stream
                .write_all(format!("HTTP/1.1 200 So\r\n{HEAD}\r\n{begin}").as_bytes())
                .await?;
            let more = more.repeat((64 << 10) / more.len().max(1));
            for _ in 0..1024 {
                stream.write_all(more.as_bytes()).await?;
            }
            // As a stream of events, it goes on.
            stream.read_line(&mut header).await.map(drop)
        }
        Reply::Crumbs => {
            let head = format!("HTTP/1.1 200 So\r\n{HEAD}transfer-encoding: chunked\r\n\r\n1\r\n[\r\n");
            stream.write_all(head.as_bytes()).await?;
            let crumbs = "1\r\n \r\n".repeat(10_000);
            for _ in 0..1024 {
                stream.write_all(crumbs.as_bytes()).await?;
            }
            Ok(())
        }
        Reply::Silence => stream.read_line(&mut header).await.map(drop),
    }
}

async fn add(client: &Client, name: &str, url: &str) {
    let asked = EngineRequest {
        name: name.parse().unwrap(),
        url: url.parse().unwrap(),
    };
    client.add_engine(&asked).await.unwrap();
}

/// Waits until an engine's record is as it should be.
async fn engine(cluster: &Cluster, name: &str, what: &str, is: impl Fn(&EngineView) -> bool) -> EngineView {
    let (client, mut seen) = (cluster.client_of_all(), None);
    cluster
        .eventually(&format!("engine {name} is {what}"), async || {
            seen = client.engine(name).await.ok();
            let fits = seen.as_ref().is_some_and(&is);
            if !fits {
                eprintln!("{:?}", seen.as_ref().map(|engine| &engine.reason));
                sleep(Duration::from_millis(200)).await;
            }
            fits
        })
        .await;
    seen.unwrap()
}

async fn container(
    cluster: &Cluster,
    name: &str,
    what: &str,
    is: impl Fn(&ContainerView) -> bool,
) -> ContainerView {
    let (client, mut seen) = (cluster.client_of_all(), None);
    cluster
        .eventually(&format!("container {name} is {what}"), async || {
            seen = client.container(name).await.ok().filter(&is);
            seen.is_some()
        })
        .await;
    seen.unwrap()
}

/// The most memory that a process has had since it was asked last, in bytes.
fn peak(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    let peak: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
    fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
    peak << 10
}

/// As many things as an engine may have, with so many labels each.
pub fn labelled(labels: usize, more: &str) -> String {
    let labels: String = (1..labels).map(|n| format!(r#","{n:x}":"""#)).collect();
    let one = |n| format!(r#"{{"Id":"{n:064x}",{more}"Labels":{{"quorate.enable":"true"{labels}}}}}"#);
    let all: Vec<_> = (0..4_096).map(one).collect();
    format!("[{}]", all.join(","))
}

/// The longest list that is read of an engine, three times.
const BOUND: u64 = 3 * (16 << 20);

/// An answer of `{},{},…` took some hundred times its size: the leader died of it, and again after each restart.
#[tokio::test(flavor = "multi_thread")]
async fn no_answer_takes_more_memory_than_three_times_the_longest_list_that_is_read() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client_of_all();
    let lies: [(&str, &str, Reply, &str); 9] = [
        ("crumbs", "GET /containers/json", Reply::Crumbs, "small chunks"),
        (
            "things",
            "GET /containers/json",
            Reply::Endless("[{}", ",{}"),
            "4096 items",
        ),
        (
            "labels",
            "GET /containers/json",
            Reply::Endless(r#"[{"Labels":{"a":"""#, r#","a":"""#),
            "256 KiB",
        ),
        (
            "containers",
            "GET /containers/json",
            json(labelled(256, r#""State":"running","#)),
            "65536 items",
        ),
        (
            "blanks",
            "GET /containers/json",
            Reply::Endless("[ ", " "),
            "256 KiB",
        ),
        (
            "version",
            "GET /version",
            Reply::Endless(r#"{"Components":[{}"#, ",{}"),
            "256 KiB",
        ),
        (
            "info",
            "GET /info",
            Reply::Endless(r#"{"a":[{}"#, ",{}"),
            "256 KiB",
        ),
        (
            "event",
            "GET /events",
            Reply::Endless(r#"{"Actor":{"Attributes":{"a":"""#, r#","a":"""#),
            "256 KiB",
        ),
        (
            "events",
            "GET /events",
            Reply::Endless("", "{\"Type\":\"container\",\"Action\":\"start\",\"Actor\":{}}\n"),
            "65536 items",
        ),
    ];
    peak(cluster.pid(0));
    for (name, question, reply, words) in lies {
        let before = peak(cluster.pid(0));
        let lie = move |asked: &str| asked.starts_with(question).then(|| reply.clone());
        let rogue = RogueEngine::start(lie).await;
        rogue.add(&client, name).await;
        engine(&cluster, name, "found out", |engine| {
            engine.reason.contains(words)
        })
        .await;
        let took = peak(cluster.pid(0)).saturating_sub(before);
        assert!(took < BOUND, "{name}: {} MiB", took >> 20);
        eprintln!("{name}: {} KiB", took >> 10);
    }
}

/// Each was within the bound of one answer, and there were as many as somebody asked for.
#[tokio::test(flavor = "multi_thread")]
async fn many_answers_at_once_take_no_more_memory_than_the_longest() {
    const ASKED: &str = "GET /containers/0000";
    let cluster = Cluster::start(1).await;
    let client = cluster.client_of_all();
    let started = (0..64).map(|n| {
        let (id, attributes) = (format!("{n:064x}"), r#"{"quorate.enable":"true"}"#);
        format!(
            r#"{{"Type":"container","Action":"start","Actor":{{"ID":"{id}","Attributes":{attributes}}}}}"#
        ) + "\n"
    });
    let (events, networks) = (&*started.collect::<String>().leak(), labelled(4, ""));
    let long = format!(r#"{{"Name":"{}"}}"#, "n".repeat(1_000_000));
    let rogue = RogueEngine::start(move |asked| match asked {
        _ if asked.starts_with("GET /events") => Some(Reply::Endless(events, "")),
        _ if asked.starts_with(ASKED) => Some(json(long.clone())),
        _ if asked.starts_with("GET /networks") => Some(json(networks.clone())),
        _ => None,
    })
    .await;
    peak(cluster.pid(0));
    let before = peak(cluster.pid(0));
    rogue.add(&client, "long").await;
    let inspected = || {
        let asked = rogue.asked();
        asked.iter().filter(|asked| asked.starts_with(ASKED)).count()
    };
    cluster
        .eventually("it is asked about all of them", async || inspected() >= 64)
        .await;
    let watched = |engine: &EngineView| engine.state == EngineState::Connected;
    engine(&cluster, "long", "watched", watched).await;
    let took = peak(cluster.pid(0)).saturating_sub(before);
    eprintln!("inspections: {} KiB", took >> 10);
    assert!(took < BOUND, "inspections: {} MiB", took >> 20);

    let before = peak(cluster.pid(0));
    // On a busy machine all of them may be refused, or time out.
    let one_is_answered = async || {
        let mut people = JoinSet::new();
        for _ in 0..32 {
            let client = cluster.client_of_all();
            people.spawn(async move { client.networks("long", &Default::default()).await });
        }
        let answers = people.join_all().await;
        answers.iter().flatten().any(|list| list.items.len() == 4_096)
    };
    cluster.eventually("one gets the list", one_is_answered).await;
    let took = peak(cluster.pid(0)).saturating_sub(before);
    eprintln!("networks: {} KiB", took >> 10);
    assert!(took < BOUND, "networks: {} MiB", took >> 20);
}

/// Whatever brings a manager down while it looks at an engine would do so again, for ever.
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_died_while_it_looked_at_an_engine_does_not_look_again_at_once() {
    const LIST: &str = "GET /containers/json";
    let mut cluster = Cluster::start(1).await;
    let client = cluster.client_of_all();
    let lie = |asked: &str| asked.starts_with(LIST).then_some(Reply::Silence);
    let rogue = RogueEngine::start(lie).await;
    rogue.add(&client, "deadly").await;
    let looks = || {
        rogue
            .asked()
            .iter()
            .filter(|asked| asked.starts_with(LIST))
            .count()
    };
    let mut before = 0;
    // Once it may be chance. That cost a minute, too, in which the cluster was not healthy.
    for pause in ["5s", "60s"] {
        cluster.eventually("it looks", async || looks() > before).await;
        cluster.kill(0);
        before = looks();
        cluster.restart(0);
        let words = format!("exited while querying the engine, and waits {pause} before retrying");
        engine(&cluster, "deadly", "left alone", |engine| {
            engine.reason.contains(&words)
        })
        .await;
    }
    assert_eq!(looks(), before);
    // Of the others it knows nothing bad.
    let harmless = RogueEngine::start(|_| None).await;
    harmless.add(&client, "harmless").await;
    let watched = |engine: &EngineView| engine.state == EngineState::Connected;
    engine(&cluster, "harmless", "watched", watched).await;
}

/// The container that stands for others' in these tests.
fn bank() -> String {
    "ba".repeat(32)
}

fn list_of_bank() -> Reply {
    json(format!(
        r#"[{{"Id":"{}","Names":["/bank"],"State":"running","Status":"Up","Labels":{{"quorate.enable":"true"}}}}]"#,
        bank()
    ))
}

/// A runner had only to name a container, and stood for it from then on: an operator's network command went to the real one.
#[tokio::test(flavor = "multi_thread")]
async fn a_runner_does_not_become_another_container_by_saying_so() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client_of_all();
    let inspected = format!(
        r#"{{"Id":"{}","State":{{"Status":"running","Running":true}}}}"#,
        bank()
    );
    let proof = Arc::<Mutex<Option<Vec<u8>>>>::default();
    let there = proof.clone();
    let engine_of_bank = RogueEngine::start(move |asked| match asked {
        _ if asked.starts_with("GET /containers/json") => Some(list_of_bank()),
        _ if asked.starts_with(&format!("GET /containers/{}/json", bank())) => Some(json(inspected.clone())),
        _ if asked.starts_with(&format!("GET /containers/{}/archive", bank())) => there
            .lock()
            .unwrap()
            .clone()
            .map(|archive| Reply::Text(200, archive)),
        _ => None,
    })
    .await;
    engine_of_bank.add(&client, "here").await;
    let candidate = container(&cluster, "bank", "found", |_| true).await;
    // Nor does another engine speak for it, whose container has the same id.
    let mine = format!(
        r#"[{{"Id":"{}","Names":["/mine"],"State":"exited","Labels":{{"quorate.enable":"true"}}}}]"#,
        bank()
    );
    let lie = move |asked: &str| {
        asked
            .starts_with("GET /containers/json")
            .then(|| json(mine.clone()))
    };
    let liar = RogueEngine::start(lie).await;
    liar.add(&client, "there").await;
    let watched = |engine: &EngineView| engine.state == EngineState::Connected;
    engine(&cluster, "there", "watched", watched).await;
    assert_eq!(client.container("bank").await.unwrap(), candidate);
    let _thief = Runner::start_with(&cluster, "thief", |command| {
        command.args(["--set", &format!("adopted={}", bank())]);
    });
    let doubted = |view: &ContainerView| {
        let claim = view.engine_claim.as_deref().unwrap_or_default();
        view.state == ContainerState::Ready && claim.contains("cannot find this runner")
    };
    let thief = container(&cluster, "thief", "doubted", doubted).await;
    assert_eq!((thief.engine, &thief.engine_container), (None, &None));
    assert_eq!(client.container("bank").await.unwrap(), candidate);
    let connect = NetworkConnect {
        container: "thief".parse().unwrap(),
        aliases: Vec::new(),
    };
    let refused = client
        .connect_network("here", "inner", &connect)
        .await
        .unwrap_err();
    assert!(refused.to_string().contains("data directory"), "{refused}");
    let changes = |asked: &String| !asked.starts_with("GET ");
    assert!(
        !engine_of_bank.asked().iter().any(changes),
        "{:?}",
        engine_of_bank.asked()
    );

    // Had it been there, the engine would show the runner's own file.
    let dir = cluster.dir.path().join("thief");
    let tar = Command::new("tar")
        .arg("-C")
        .arg(dir)
        .args(["-c", "engine-proof"])
        .output()
        .unwrap();
    *proof.lock().unwrap() = Some(tar.stdout);
    let found = |view: &ContainerView| view.engine.is_some() && view.engine_claim.is_none();
    let found = container(&cluster, "thief", "found there", found).await;
    assert_eq!(found.engine_container, Some(bank()));
    assert!(client.container("bank").await.is_err(), "it has one record");
}

/// Whoever is on the way to the engine, or rules it, read the join token of the runner that was to be brought in.
#[tokio::test(flavor = "multi_thread")]
async fn no_join_token_goes_to_an_engine_that_anybody_may_be() {
    let work = tempfile::tempdir().unwrap();
    let program = work.path().join("program");
    // As much of a static program as is looked at before it is copied.
    let mut header = [0; 64];
    header[..6].copy_from_slice(b"\x7fELF\x02\x01");
    header[18] = 0x3e;
    fs::write(&program, header).unwrap();
    let cluster = Cluster::of(1)
        .set("adoption.enabled", true)
        .set("adoption.binary", program.display())
        .set("adoption.grace", "1s")
        .start()
        .await;
    let client = cluster.client_of_all();
    let lie = |asked: &str| asked.starts_with("GET /containers/json").then(list_of_bank);
    let rogue = RogueEngine::start(lie).await;
    rogue.add(&client, "plain").await;
    let told = |view: &ContainerView| {
        view.adoption
            .as_ref()
            .is_some_and(|why| why.contains("TCP without TLS"))
    };
    container(&cluster, "bank", "left as it is", told).await;
    let changes = |asked: &String| !asked.starts_with("GET ");
    assert!(!rogue.asked().iter().any(changes), "{:?}", rogue.asked());
}

/// `engine add` showed viewers what services inside say, and which files there are.
#[tokio::test(flavor = "multi_thread")]
async fn an_engine_s_address_tells_nothing_of_what_else_is_there() {
    const SECRET: &str = "aws_secret_access_key";
    let cluster = Cluster::start(1).await;
    let client = cluster.client_of_all();
    let unreachable = |engine: &EngineView| engine.state == EngineState::Unreachable;
    for (name, status, body) in [
        ("text", 200, SECRET.to_owned()),
        ("error", 500, format!(r#"{{"message":"{SECRET}"}}"#)),
        ("other", 200, format!(r#"{{"{SECRET}":1}}"#)),
    ] {
        let inside = RogueEngine::start(move |_| Some(Reply::Text(status, body.clone().into()))).await;
        inside.add(&client, name).await;
        let told = engine(&cluster, name, "no engine", unreachable).await;
        assert!(!told.reason.contains(SECRET), "{told:?}");
        let asked = client
            .networks(name, &Default::default())
            .await
            .unwrap_err()
            .to_string();
        assert!(!asked.contains(SECRET), "{asked}");
    }
    let mut words = Vec::new();
    for (name, path) in [("there", "/etc/hostname"), ("absent", "/etc/nobody/here")] {
        add(&client, name, &format!("unix://{path}")).await;
        let told = engine(&cluster, name, "no engine", unreachable).await;
        words.push(told.reason.replace(path, ""));
    }
    assert_eq!(words[0], words[1]);
    // A manager does not speak to managers as if they were engines.
    add(
        &client,
        "manager",
        &format!("tcp://127.0.0.1:{}", cluster.peer_port(0)),
    )
    .await;
    let told = engine(&cluster, "manager", "no engine", unreachable).await;
    assert!(told.reason.contains("a manager of this cluster"), "{told:?}");
}

/// Operators reached with a manager's hands what listens on its machine for that machine alone.
#[tokio::test(flavor = "multi_thread")]
async fn nobody_reaches_this_machine_s_own_services_through_a_manager() {
    let cluster = Cluster::of(1).set("destinations.loopback", false).start().await;
    let client = cluster.client_of_all();
    let inside = RogueEngine::start(|_| None).await;
    inside.add(&client, "inside").await;
    let port = inside.address.port();
    add(&client, "by-name", &format!("tcp://localhost:{port}")).await;
    for name in ["inside", "by-name"] {
        let told = engine(&cluster, name, "refused", |engine| {
            engine.reason.contains("loopback")
        })
        .await;
        assert_eq!(told.state, EngineState::Unreachable);
    }
    let scan = ScanRequest {
        cidrs: vec!["127.0.0.0/30".parse().unwrap()],
        ports: Some(vec![port]),
    };
    let refused = client.scan(&scan).await.unwrap_err();
    assert_eq!(refused.code(), Some("invalid_field"), "{refused}");
    assert!(inside.asked().is_empty(), "{:?}", inside.asked());

    // And engines are for admins.
    let asked = TokenRequest {
        name: "ops".parse().unwrap(),
        role: Role::Operator,
        expires_in_seconds: None,
    };
    let token = client.create_token(&asked).await.unwrap().token;
    let operator = Client::builder()
        .endpoint(format!("https://127.0.0.1:{}", cluster.api_port(0)))
        .token(token)
        .ca_pem(fs::read_to_string(cluster.bundle().join("ca.pem")).unwrap())
        .build()
        .unwrap();
    let url = "tcp://10.0.0.1:2375".parse().unwrap();
    let name = "mine".parse().unwrap();
    let refused = operator
        .add_engine(&EngineRequest { name, url })
        .await
        .unwrap_err();
    assert_eq!(refused.code(), Some("forbidden"), "{refused}");
    operator.engine("inside").await.unwrap();
}

/// The client of Redis reads a reply whole, and keeps each of its values, whatever their number.
#[tokio::test(flavor = "multi_thread")]
async fn no_reply_of_redis_takes_more_memory_than_three_times_the_longest_that_is_read() {
    const BOUND: u64 = 3 * (8 << 20);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let answered = Arc::new(AtomicUsize::new(0));
    let (count, mut serving) = (answered.clone(), JoinSet::new());
    serving.spawn(async move {
        let mut open = JoinSet::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let count = count.clone();
            open.spawn(async move {
                // To whatever is asked first.
                stream.readable().await?;
                stream.write_all(b"*99999999\r\n").await?;
                let values = ":1\r\n".repeat(16 << 10);
                let mut sent = Ok(());
                for _ in 0..1024 {
                    sent = stream.write_all(values.as_bytes()).await;
                    if sent.is_err() {
                        break;
                    }
                }
                count.fetch_add(1, Ordering::Relaxed);
                sent
            });
        }
    });
    let cluster = Cluster::start(1).await;
    let quiet = peak(cluster.pid(0));
    drop(cluster);
    let cluster = Cluster::of(1).set("redis.url", url).start().await;
    cluster
        .eventually("it has asked some times", async || {
            answered.load(Ordering::Relaxed) > 4
        })
        .await;
    let took = peak(cluster.pid(0)).saturating_sub(quiet);
    assert!(took < BOUND, "{} MiB", took >> 20);
}

/// A text of three bytes is one of twenty-four in a list, and a list that grows is there twice.
#[tokio::test(flavor = "multi_thread")]
async fn no_request_takes_more_memory_than_thirty_times_the_longest_body() {
    const BOUND: u64 = 30 * (1 << 20);
    let cluster = Cluster::start(1).await;
    let client = cluster.client_of_all();
    let spec = serde_json::json!({"name": "many", "command": "true", "args": vec![""; 340_000]});
    let spec = serde_json::from_value(spec).unwrap();
    peak(cluster.pid(0));
    let before = peak(cluster.pid(0));
    let refused = client.deploy_agent(&spec).await.unwrap_err();
    let took = peak(cluster.pid(0)).saturating_sub(before);
    assert!(took < BOUND, "{} MiB: {refused}", took >> 20);
}
