//! A cluster is upgraded one manager at a time, back, forward again, and finalized, while it works. The next version
//! is played by the same binary, see `src/model/injected_bugs.rs`.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    process::Output,
    time::Duration,
};

use nix::sys::signal::Signal;
use quorate::process::end;
use quorate_client::{Client, EventFilter, Page, types::EventView};
use quorate_model::{AgentSpec, AgentState, injected_bugs::PLAYS};
use tokio::{process::Command, task::JoinHandle, time::timeout};

use crate::support::{
    Cluster, QUORATE,
    load::{Load, all_there},
    runner::Runner,
};

/// One runner of each version, and the agents of each.
const KINDS: [(&str, Option<&str>); 2] = [("older", None), ("newer", Some("next"))];
const AGENTS: usize = 3;

/// Events are told in the end; whoever follows them has them soon afterwards.
const SOON: Duration = Duration::from_secs(60);

/// Puts another version in a manager's place, as an operator does.
async fn replace(cluster: &mut Cluster, at: usize, version: Option<&str>) {
    cluster.signal(at, Signal::SIGTERM);
    assert_eq!(cluster.exit_code(at).await, Some(0), "{}", cluster.log(at));
    cluster.set_env(at, PLAYS, version);
    cluster.restart(at);
    cluster.serving().await;
}

fn name_of(kind: &str, number: usize) -> String {
    format!("{kind}-{number}")
}

/// Writes down each start of its process, and goes on.
fn spec(cluster: &Cluster, kind: &str, number: usize) -> AgentSpec {
    let starts = cluster.dir.path().join(name_of(kind, number) + ".starts");
    let script = format!("echo $$ >> {}; exec sleep 100000", starts.display());
    let spec = serde_json::json!({
        "name": name_of(kind, number), "command": "/bin/sh", "args": ["-c", script], "constraints": format!("kind={kind}"),
    });
    serde_json::from_value(spec).unwrap()
}

/// What must stay as it is of each agent: where it runs since when, how often it was started, and as which processes.
type Running = BTreeMap<String, (String, u64, u32, String)>;

async fn running(cluster: &Cluster) -> Running {
    let (client, mut found) = (cluster.client_of_all(), Running::new());
    for kind in KINDS.map(|(kind, _)| kind) {
        for name in (0..AGENTS).map(|number| name_of(kind, number)) {
            let agent = client.agent(&name).await.unwrap();
            assert_eq!(agent.state, AgentState::Running, "{name}: {}", agent.reason);
            assert_eq!(agent.container_name.unwrap().as_str(), kind);
            let starts = fs::read_to_string(cluster.dir.path().join(format!("{name}.starts"))).unwrap();
            let placed = format!("{:?}", agent.replicas[0].placement);
            found.insert(name, (placed, agent.epoch, agent.restarts, starts));
        }
    }
    found
}

async fn deploy_all(cluster: &Cluster) -> Running {
    // Agents have users of their own, and write there.
    fs::set_permissions(cluster.dir.path(), Permissions::from_mode(0o777)).unwrap();
    let client = cluster.client_of_all();
    for kind in KINDS.map(|(kind, _)| kind) {
        for number in 0..AGENTS {
            client.deploy_agent(&spec(cluster, kind, number)).await.unwrap();
        }
    }
    cluster
        .eventually("all agents run", async || {
            let agents = client.agents(&Page::default()).await.unwrap().items;
            agents.len() == KINDS.len() * AGENTS
                && agents.iter().all(|agent| agent.state == AgentState::Running)
        })
        .await;
    running(cluster).await
}

async fn told(client: &Client) -> Vec<EventView> {
    let page = Page {
        limit: Some(1000),
        ..Page::default()
    };
    let list = client
        .events(&EventFilter::default(), false, &page)
        .await
        .unwrap();
    assert!(list.next.is_none(), "they fit a page");
    list.items
}

/// Reads events until one is about `last`.
async fn follow(cluster: &Cluster, last: &'static str) -> JoinHandle<Vec<EventView>> {
    let mut watch = cluster
        .client_of_all()
        .watch_events(&EventFilter::default())
        .await
        .unwrap();
    tokio::spawn(async move {
        let mut read: Vec<EventView> = Vec::new();
        while read.last().and_then(|event| event.name.as_deref()) != Some(last) {
            read.push(watch.next().await.unwrap());
        }
        read
    })
}

async fn register(cluster: &Cluster, name: &str) {
    let asked = serde_json::from_value(serde_json::json!({"name": name})).unwrap();
    cluster.client_of_all().register_container(&asked).await.unwrap();
}

/// Deploys an agent with a field that only the next version knows, with the command line of that version.
async fn deploy_newer(cluster: &Cluster, through: usize) -> Output {
    let file = cluster.dir.path().join("newer.toml");
    fs::write(
        &file,
        "name = \"motto\"\ncommand = \"sleep\"\nargs = [\"9\"]\nmotto = \"on\"\n",
    )
    .unwrap();
    Command::new(QUORATE)
        .args(["--timeout=30s", "agent", "deploy", "--no-wait", "-f"])
        .arg(file)
        .env(PLAYS, "next")
        .env(
            "QUORATE_ENDPOINT",
            format!("https://127.0.0.1:{}", cluster.api_port(through)),
        )
        .env("QUORATE_CA", cluster.bundle().join("ca.pem"))
        .env("QUORATE_TOKEN_FILE", cluster.bundle().join("admin.token"))
        .output()
        .await
        .unwrap()
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The cluster can't be finalized, because of this.
async fn not_finalized(cluster: &Cluster, because: &str) {
    let error = cluster.patient_client(0).finalize().await.unwrap_err();
    assert_eq!(
        (error.status(), error.code()),
        (Some(409), Some("busy")),
        "{error}"
    );
    assert!(error.to_string().contains(because), "{error}");
}

/// Once a cluster is finalized, a manager with an older program ends, and the newer one goes on with its data.
async fn older_ones_end(cluster: &mut Cluster) {
    for (at, signal) in [(1, Signal::SIGTERM), (2, Signal::SIGKILL)] {
        cluster.signal(at, signal);
        cluster.exit_code(at).await;
        cluster.set_env(at, PLAYS, None);
        cluster.restart(at);
        let code = cluster.exit_code(at).await;
        assert_eq!(code, Some(i32::from(end::VERSION)), "{}", cluster.log(at));
        assert!(
            cluster.log(at).contains("start this manager with"),
            "{}",
            cluster.log(at)
        );
        cluster.set_env(at, PLAYS, Some("next"));
        cluster.restart(at);
        cluster.serving().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_upgraded_back_and_forward_and_finalized_while_it_works() {
    let mut cluster = Cluster::start(3).await;
    let events = follow(&cluster, "the-end").await;
    let _runners = KINDS.map(|(kind, version)| {
        Runner::start_with(&cluster, kind, |runner| {
            runner.args(["--set", &format!("labels.kind={kind}")]);
            runner.envs(version.map(|version| (PLAYS, version)));
        })
    });
    let before = deploy_all(&cluster).await;
    let load = Load::start(&cluster, 4);

    let next = Some("next");
    for (round, version) in [next, None, next].into_iter().enumerate() {
        for at in 0..3 {
            replace(&mut cluster, at, version).await;
            load.more(&cluster, 30).await;
            register(&cluster, &format!("box-{round}-{at}")).await;
            if (round, at) == (0, 0) {
                not_finalized(&cluster, "manager 2, 3 does not: upgrade").await;
            }
        }
        assert_eq!(running(&cluster).await, before);
    }

    let early = deploy_newer(&cluster, 1).await;
    assert!(
        !early.status.success() && said(&early).contains("quorate cluster finalize"),
        "{early:?}"
    );
    let client = cluster.client_of_all();
    let finalized = client.finalize().await.unwrap();
    assert_eq!((finalized.before, finalized.version), (5, 6));
    let again = client.finalize().await.unwrap();
    assert_eq!((again.before, again.version), (6, 6));
    let deployed = deploy_newer(&cluster, 1).await;
    assert!(deployed.status.success(), "{deployed:?}");

    older_ones_end(&mut cluster).await;
    load.more(&cluster, 30).await;
    assert_eq!(running(&cluster).await, before);
    for at in 0..3 {
        let agent = cluster
            .patient_client(at)
            .get("/api/v1/agents/motto")
            .await
            .unwrap();
        let agent = String::from_utf8_lossy(&agent.body).into_owned();
        assert!(agent.contains(r#""motto":"on""#), "manager {at}: {agent}");
    }

    register(&cluster, "the-end").await;
    let followed = timeout(SOON, events).await.expect("they come").unwrap();
    for at in 0..3 {
        let mut kept = told(&cluster.patient_client(at)).await;
        // Those of before somebody followed, and after.
        kept.retain(|event| event.id >= followed[0].id && event.id <= followed[followed.len() - 1].id);
        assert_eq!(kept, followed, "manager {at}");
    }
    let names = load.finish().await;
    assert!(
        names.len() > 300,
        "only {} writes: this proves nothing",
        names.len()
    );
    all_there(&cluster, 3, &names).await;
}

/// Nothing was upgraded, so there is nothing to finalize.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_begins_with_all_that_its_managers_speak() {
    let cluster = Cluster::of(3).env(PLAYS, "next").start().await;
    let client = cluster.client_of_all();
    cluster
        .eventually("it has their version", async || {
            let status = client.cluster_status().await;
            status.is_ok_and(|status| status.version == 6)
        })
        .await;
}
