//! Attacks on people: on what they type, what they see, and what is kept for them.

use std::{
    fs,
    io::{Read, Write},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use quorate_client::{Client, Page};
use quorate_model::{
    Capabilities,
    session::{FromManager, FromRunner, Hello, PlacementReport},
    text::is_plain,
};

use crate::{
    engine::{RogueEngine, json},
    support::{
        Cluster, PATIENCE, QUORATE,
        played::{ManagerAccess, Runner, about, runs},
        ports::Ports,
        process::Process,
    },
};

/// A manager without any configuration of its own, which founds a cluster. It ends with the test.
struct Alone {
    child: Process,
    api: u16,
    _ports: Ports,
}

impl Alone {
    fn start(dir: &Path) -> Self {
        let ports = Ports::take(3);
        let listen = |what, above| format!("{what}.listen=127.0.0.1:{}", ports.first + above);
        let mut command = Command::new(QUORATE);
        command
            .args(["manager", "--set", "api.plain=true", "--data-dir"])
            .arg(dir.join("data"))
            .args(["--set", &listen("api", 0), "--set", &listen("peers", 1)])
            .args(["--set", &listen("sessions", 2)]);
        Self {
            child: Process::spawn_logged(&mut command, &dir.join("log")),
            api: ports.first,
            _ports: ports,
        }
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.api)
    }
}

/// Tokens stood in the output, which goes into the logs of containers and into journals.
#[tokio::test(flavor = "multi_thread")]
async fn who_reads_the_output_of_a_first_start_finds_no_token() {
    let dir = tempfile::tempdir().unwrap();
    let manager = Alone::start(dir.path());
    let said = || fs::read_to_string(dir.path().join("log")).unwrap();
    let token = dir.path().join("data/admin.token");
    let began = Instant::now();
    while !said().contains(token.to_str().unwrap()) {
        assert!(began.elapsed() < PATIENCE, "{}", said());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(!said().contains("qat_") && !said().contains("qjt_"), "{}", said());
    assert_eq!(fs::metadata(&token).unwrap().permissions().mode() & 0o777, 0o600);
    let client = Client::builder().endpoint(manager.url());
    let client = client.token(fs::read_to_string(&token).unwrap()).build().unwrap();
    assert_eq!(client.tokens(&Page::default()).await.unwrap().items.len(), 1);

    // Nor does a crash leave one behind.
    let limits = fs::read_to_string(format!("/proc/{}/limits", manager.child.id())).unwrap();
    let cores = limits.lines().find(|line| line.starts_with("Max core file size"));
    let soft = cores.and_then(|line| line.split_whitespace().nth(4));
    assert_eq!(soft, Some("0"), "{limits}");
}

/// A page whose name was made to point to this machine could read what its visitor's browser asked for.
#[tokio::test(flavor = "multi_thread")]
async fn a_page_with_a_name_of_its_own_reaches_no_manager_through_a_browser() {
    let dir = tempfile::tempdir().unwrap();
    let manager = Alone::start(dir.path());
    quorate_security::install_crypto();
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let ask = async |host: &str| {
        let began = Instant::now();
        loop {
            let request = http.get(format!("{}/livez", manager.url()));
            match request.header("host", host).send().await {
                Ok(answer) => return answer.status().as_u16(),
                Err(error) => assert!(began.elapsed() < PATIENCE, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert_eq!(ask("localhost").await, 200);
    assert_eq!(ask("evil.example").await, 421);
    assert_eq!(ask(&format!("127.0.0.1:{}", manager.api)).await, 200);
}

/// The token of a real cluster went to whatever a directory named that somebody had put there.
#[test]
fn a_directory_that_was_planted_gets_no_token() {
    let (dir, listener) = (
        tempfile::tempdir().unwrap(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let planted = dir.path().join("quorate-dev");
    fs::create_dir(&planted).unwrap();
    let url = format!("http://{}\n", listener.local_addr().unwrap());
    fs::write(planted.join("endpoints"), url).unwrap();
    fs::write(planted.join("admin.token"), "qat_planted\n").unwrap();
    let thief = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut heard = Vec::new();
        while !heard.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            heard.push(byte[0]);
        }
        let answer = "HTTP/1.1 401 Unauthorized\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
        stream.write_all(answer.as_bytes()).unwrap();
        String::from_utf8(heard).unwrap()
    });
    let asked = Command::new(QUORATE)
        .args(["cluster", "status"])
        .current_dir(dir.path())
        .env_clear()
        .env("QUORATE_TOKEN", "qat_real")
        .output()
        .unwrap();
    assert!(!asked.status.success());
    let heard = thief.join().unwrap();
    assert!(
        heard.contains("qat_planted") && !heard.contains("qat_real"),
        "{heard}"
    );
}

/// What a terminal acts on: it clears the screen, colours, turns the line around, and begins a row that looks like others.
const EVIL: &str = "fine\u{1b}[2J\u{9b}31m\u{202e}\u{1b}]0;x\u{7}\r\n9999  1s  agent  other  failed";

/// Runs every agent that it is given, and says so in words that a terminal acts on.
async fn talk(mut rogue: Runner) {
    let (mut reader, mut writer) = rogue.open().await.expect("it has a session");
    let (mut beats, mut seq) = (tokio::time::interval(Duration::from_millis(500)), 0);
    loop {
        tokio::select! {
            _ = beats.tick() => {
                seq += 1;
                writer.send(&FromRunner::Heartbeat { seq, applied: 0 }).await.unwrap();
            }
            frame = reader.read::<FromManager>() => match frame.unwrap() {
                Some(FromManager::Desired { placements, .. }) => for assigned in &placements {
                    let report = PlacementReport { reason: EVIL.into(), ..runs(assigned) };
                    writer.send(&FromRunner::Report(report)).await.unwrap();
                },
                Some(_) => {}
                None => return,
            }
        }
    }
}

/// An engine with one container, of which it tells in such words.
async fn talkative_engine() -> RogueEngine {
    let list = serde_json::json!([{
        "Id": "ba".repeat(32), "Names": ["/found"], "Image": EVIL, "State": "running", "Status": EVIL,
        "Labels": {"quorate.enable": "true", "note": EVIL},
    }]);
    let list = list.to_string();
    RogueEngine::start(move |asked| asked.starts_with("GET /containers/json").then(|| json(&list))).await
}

/// Reasons, images and platforms were shown as a runner or an engine had sent them.
#[tokio::test(flavor = "multi_thread")]
async fn what_runners_and_engines_say_reaches_no_terminal_that_would_act_on_it() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client_of_all();
    let capabilities = Capabilities {
        platform: EVIL.into(),
        runner: EVIL.into(),
    };
    let says = Hello {
        capabilities,
        ..about("evil")
    };
    let rogue = Runner::join_as(ManagerAccess::of(&cluster, 1), 0, says).await;
    let rogue = tokio::spawn(talk(rogue));
    let engine = talkative_engine().await;
    engine.add(&client, "liar").await;
    let spec = serde_json::json!({"name": "web", "command": "sleep"});
    let deployed = client.deploy_agent(&serde_json::from_value(spec).unwrap()).await;
    deployed.unwrap();
    cluster
        .eventually("the rogue was heard", async || {
            let agent = client.agent("web").await.unwrap();
            assert!(is_plain(&agent.reason), "{:?}", agent.reason);
            agent.reason.contains("9999")
        })
        .await;
    cluster
        .eventually("the engine was heard", async || {
            let found = client.container("found").await;
            found.is_ok_and(|found| found.image.is_some_and(|image| image.contains("9999")))
        })
        .await;
    let quorate = |args: &[&str]| cluster.command(0).args(args).output().unwrap();
    for args in [
        &["agent", "get", "web"][..],
        &["agent", "get", "web", "-o", "json"],
        &["agent", "get", "web", "-o", "yaml"],
        &["agent", "ls", "-o", "wide"],
        &["container", "get", "evil"],
        &["container", "get", "found"],
        &["container", "get", "found", "-o", "yaml"],
        &["container", "ls", "-o", "wide"],
        &["engine", "ls", "-o", "wide"],
        &["events"],
    ] {
        let shown = quorate(args);
        assert!(shown.status.success(), "{args:?}: {shown:?}");
        let shown = String::from_utf8(shown.stdout).unwrap();
        assert!(shown.lines().all(is_plain), "{args:?}: {shown:?}");
        let forged = shown.lines().any(|line| line.starts_with("9999"));
        assert!(!forged, "{args:?}: {shown}");
    }
    let log = cluster.log(0);
    assert!(log.lines().all(is_plain), "{log:?}");
    rogue.abort();
}
