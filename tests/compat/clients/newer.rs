//! This client with a newer manager, which is played by a server that adds to the answers of a real one.

use std::{
    fs,
    sync::{Arc, Mutex},
};

use quorate_client::{AgentAction, Client, Condition};
use quorate_model::{AgentSpec, AgentState};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};
use tokio_util::task::AbortOnDropHandle;

use super::{cli, deploy, spec, try_cli};
use crate::support::Cluster;

/// Adds a field to every object but the maps, and gives the enums in some fields a value that nobody knows.
fn from_the_future(value: &mut Value) {
    match value {
        Value::Array(all) => all.iter_mut().for_each(from_the_future),
        Value::Object(fields) => {
            for (name, value) in fields.iter_mut() {
                match name.as_str() {
                    "env" | "labels" | "label_sources" => {}
                    "state" | "strategy" | "event" | "on_change" => *value = json!("hibernating"),
                    _ => from_the_future(value),
                }
            }
            let of = fields.get("name").cloned();
            fields.insert("later".into(), json!({"of": of}));
        }
        _ => {}
    }
}

/// The last answer to a `GET`, and the last body of a `PUT`.
#[derive(Default)]
struct Seen {
    sent: Value,
    put: Value,
}

struct Newer {
    cluster: Cluster,
    endpoint: String,
    seen: Arc<Mutex<Seen>>,
    _server: AbortOnDropHandle<()>,
}

impl Newer {
    async fn start() -> Self {
        let cluster = Cluster::start(1).await;
        deploy(&cluster, spec("web")).await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let seen = Arc::new(Mutex::new(Seen::default()));
        let (real, shared) = (cluster.client_of_all(), seen.clone());
        let server = tokio::spawn(async move {
            loop {
                answer(listener.accept().await.unwrap().0, &real, &shared).await;
            }
        });
        Self {
            cluster,
            endpoint,
            seen,
            _server: AbortOnDropHandle::new(server),
        }
    }

    /// Runs a command against the real manager.
    async fn prepare(&self, line: &str) {
        cli(&self.cluster, &self.cluster.client(0).endpoints()[0], line).await;
    }

    async fn cli(&self, line: &str) -> String {
        cli(&self.cluster, &self.endpoint, line).await
    }

    fn sent(&self) -> Value {
        self.seen.lock().unwrap().sent.clone()
    }

    fn put(&self) -> Value {
        self.seen.lock().unwrap().put.take()
    }
}

/// Answers one request: a `GET` with the real manager's help, and any other by noting its body.
async fn answer(stream: TcpStream, real: &Client, seen: &Mutex<Seen>) {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
    }
    assert!(head.contains("\r\nuser-agent: quorate/"), "{head}");
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.unwrap();
    let json = if let Some(rest) = head.strip_prefix("GET ") {
        let answer = real.get(rest.split(' ').next().unwrap()).await.unwrap();
        let mut json = serde_json::from_slice(&answer.body).unwrap();
        from_the_future(&mut json);
        seen.lock().unwrap().sent.clone_from(&json);
        json.to_string()
    } else {
        seen.lock().unwrap().put = serde_json::from_slice(&body).unwrap();
        json!({"revision": 1, "later": true}).to_string()
    };
    let length = json.len();
    let text = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{json}");
    stream.write_all(text.as_bytes()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_shows_unknown_fields_and_states() {
    let newer = Newer::start().await;
    deploy(&newer.cluster, spec("db")).await;
    newer.prepare("container register box").await;
    newer.prepare("hub inbox put ops").await;
    for line in [
        "agent ls",
        "agent get web",
        "agent history web",
        "agent explain web",
        "container ls",
        "container get box",
        "cluster status",
        "cluster managers",
        "cluster liveness",
        "cluster topology",
        "token ls",
        "hub mailbox",
        "events",
    ] {
        newer.cli(line).await;
        let shown: Value = serde_json::from_str(&newer.cli(&format!("{line} -o json")).await).unwrap();
        assert_eq!(shown, newer.sent(), "{line}");
    }
    for line in [
        "agent ls",
        "agent get web",
        "container ls",
        "events",
        "agent ls --filter state=hibernating",
    ] {
        let table = newer.cli(line).await;
        assert!(table.contains(" hibernating "), "{line}: {table}");
    }
    let line = "agent ls --sort-by name -o jsonpath={.items[*].spec.later.of}";
    assert_eq!(
        newer.cli(line).await.split_whitespace().collect::<Vec<_>>(),
        ["db", "web"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn updates_by_the_command_line_keep_unknown_fields() {
    let newer = Newer::start().await;
    newer.cli("agent update web --cpu 2000 --set env.OLD=null").await;
    let mut expected = newer.sent()["spec"].take();
    (expected["resources"]["cpu_millis"], expected["env"]) = (json!(2000), json!({}));
    assert_eq!(newer.put(), expected);

    // The stand-in of an unknown value can be asked for.
    newer.cli("agent update web --strategy least-loaded").await;
    assert_eq!(newer.put()["strategy"], "least_loaded");

    let file = newer.cluster.dir.path().join("web.json");
    fs::write(file, json!({"name": "web", "command": "true"}).to_string()).unwrap();
    for line in ["apply -f web.json --reset", "agent deploy -f web.json --reset"] {
        newer.cli(line).await;
        let put = newer.put();
        assert_eq!(
            (&put["later"]["of"], &put["strategy"]),
            (&json!("web"), &json!("least_loaded"))
        );
    }

    newer.cli("cluster liveness set --breaker-least 9").await;
    let mut expected = newer.sent()["windows"].take();
    expected["breaker_least"] = json!(9);
    assert_eq!(newer.put(), expected);

    newer.prepare("hub inbox put ops").await;
    newer.cli("hub inbox put ops").await;
    assert_eq!(newer.put()["mailbox"], newer.sent()["items"][0]["policy"]);

    let socket = newer.cluster.dir.path().join("absent.sock");
    newer
        .prepare(&format!("engine add local unix://{}", socket.display()))
        .await;
    newer
        .prepare("pool create workers --engine local --image none --max 1")
        .await;
    newer.cli("pool update workers --max 3").await;
    let mut expected = newer.sent()["spec"].take();
    expected["max"] = json!(3);
    assert_eq!(newer.put(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_by_the_rust_client_keeps_unknown_fields() {
    let newer = Newer::start().await;
    let client = Client::builder().endpoint(&newer.endpoint).build().unwrap();
    let agent = client.agent("web").await.unwrap();
    assert_eq!(agent.state, AgentState::Pending);
    let mut spec = AgentSpec::clone(&agent.spec);
    spec.configs.remove(0);
    spec.configs[0].env = Some("B".into());
    spec.checkpoint = None;
    client
        .change_agent("web", AgentAction::Update(&spec), Condition::Any)
        .await
        .unwrap();

    let mut expected = newer.sent()["spec"].take();
    expected["configs"] =
        json!([{"name": "b", "env": "B", "on_change": "hibernating", "later": {"of": "b"}}]);
    expected["checkpoint"] = Value::Null;
    assert_eq!(newer.put(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn spec_files_and_options_stay_strict() {
    let newer = Newer::start().await;
    let file = newer.cluster.dir.path().join("web.json");
    fs::write(
        file,
        json!({"name": "web", "command": "true", "later": 1}).to_string(),
    )
    .unwrap();
    for (line, error) in [
        ("apply -f web.json", "unknown field `later`"),
        ("agent update web -f web.json", "unknown field `later`"),
        (
            "agent update web --set strategy=hibernating",
            "unknown variant `hibernating`",
        ),
    ] {
        let output = try_cli(&newer.cluster, &newer.endpoint, line).await;
        assert!(
            String::from_utf8_lossy(&output.stderr).contains(error),
            "{line}: {output:?}"
        );
        assert_eq!((output.status.code(), newer.put()), (Some(2), Value::Null));
    }
}
