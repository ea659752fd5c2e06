//! What a removed manager knows is worth nothing soon: the cluster's CA and keys are replaced, and nobody notices.

use std::{fs, process::Command};

use quorate_client::{Client, types::CaView};
use quorate_model::AgentState;
use quorate_security::{KeyRequest, Leaf, Trust, session_client};
use serde_json::json;
use tokio::{io::AsyncReadExt, task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::{
    manager::Copied,
    support::{
        Cluster, QUORATE,
        figures::show_time,
        load::{Load, all_there},
        played::{self, ManagerAccess, connect, ready},
        ports::Ports,
        process::Process,
        runner::Runner,
    },
};

async fn ca(cluster: &Cluster, at: usize) -> Option<CaView> {
    cluster.client(at).cluster_status().await.ok()?.ca
}

/// Waits until another CA than this one signs at a manager.
pub async fn replaced(cluster: &Cluster, at: usize, before: &str) -> String {
    let mut signs = String::new();
    cluster
        .eventually("another CA signs", async || {
            signs = ca(cluster, at).await.map(|ca| ca.fingerprint).unwrap_or_default();
            !signs.is_empty() && signs != before
        })
        .await;
    signs
}

/// Has the CA of the beginning replaced, and gives that one.
async fn rotate(cluster: &Cluster) -> String {
    cluster.patient_client(0).rotate_ca().await.unwrap();
    let first = fs::read_to_string(cluster.bundle().join("ca.pem")).unwrap();
    Trust::from_pem(&first).unwrap().fingerprint().to_string()
}

/// Waits until all runners have certificates of the CA that signs, and no earlier one counts.
async fn moved(cluster: &Cluster) {
    cluster
        .eventually("all runners have moved, and the old CA is dropped", async || {
            let ca = ca(cluster, 0).await;
            ca.is_some_and(|ca| (ca.earlier, ca.runners_to_renew) == (0, 0))
        })
        .await;
}

/// A client that trusts one CA alone.
fn trusting(cluster: &Cluster, ca: String) -> Client {
    Client::builder()
        .endpoints([format!("https://127.0.0.1:{}", cluster.api_port(0))])
        .token(fs::read_to_string(cluster.bundle().join("admin.token")).unwrap())
        .ca_pem(ca)
        .build()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ca_is_replaced_while_everything_runs() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client_of_all();
    let runners = ["box-1", "box-2"].map(|name| Runner::start(&cluster, name));
    cluster.ready("box-1").await;
    cluster.ready("box-2").await;
    let spec = json!({"name": "a", "command": "sleep", "args": ["1000"]});
    client
        .deploy_agent(&serde_json::from_value(spec).unwrap())
        .await
        .unwrap();
    let running = async || {
        let agent = client.agent("a").await.ok()?;
        (agent.state == AgentState::Running).then_some((agent.epoch, agent.restarts))
    };
    cluster
        .eventually("the agent runs", async || running().await.is_some())
        .await;
    let sessions = || {
        runners
            .each_ref()
            .map(|runner| runner.log().matches("the session is open").count())
    };
    // A container is ready before its runner hears that the session is open.
    cluster
        .eventually("both runners have a session", async || !sessions().contains(&0))
        .await;
    let before = (running().await, sessions());
    let manager_ends_at = ca(&cluster, 0).await.unwrap().manager_ends_at;

    let asked = Instant::now();
    let old = rotate(&cluster).await;
    for at in 0..3 {
        replaced(&cluster, at, &old).await;
    }
    moved(&cluster).await;
    show_time("CA rotation with two runners", asked.elapsed());
    let logs = || runners.each_ref().map(|runner| runner.log()).join("\n");
    assert_eq!(
        (running().await, sessions()),
        before,
        "somebody has noticed:\n{}",
        logs()
    );
    // A manager's certificate was made anew at its start only, and ended after a year.
    assert!(ca(&cluster, 0).await.unwrap().manager_ends_at > manager_ends_at);

    // Who trusts the old CA alone still finds the managers, and who trusts the new one alone does, too.
    let old = fs::read_to_string(cluster.bundle().join("ca.pem")).unwrap();
    for ca in [old, client.ca().await.unwrap().certificate] {
        trusting(&cluster, ca).cluster_status().await.unwrap();
    }
    let _late = Runner::start(&cluster, "box-3");
    cluster.ready("box-3").await;
}

/// All of them ask for certificates within seconds, and the log takes a line for each.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-faults: floods"]
async fn a_fleet_and_writers_notice_nothing_of_another_ca() {
    let count = 1_000;
    let cluster = Cluster::start(3).await;
    let access = ManagerAccess::of(&cluster, 3);
    let (end, mut fleet) = (CancellationToken::new(), JoinSet::new());
    for number in 0..count {
        let runner = played::Runner::join(access.clone(), number).await;
        fleet.spawn(runner.live(end.clone()));
    }
    cluster
        .eventually("all are ready", async || ready(&cluster).await == count)
        .await;
    let load = Load::start(&cluster, 4);
    load.more(&cluster, 100).await;
    let asked = Instant::now();
    let old = rotate(&cluster).await;
    for at in 0..3 {
        replaced(&cluster, at, &old).await;
    }
    moved(&cluster).await;
    show_time("another CA: all runners have certificates of it", asked.elapsed());
    load.more(&cluster, 100).await;
    all_there(&cluster, 3, &load.finish().await).await;
    end.cancel();
    let told = fleet.join_all().await;
    let wrong: Vec<_> = told.iter().flat_map(|one| &one.wrong).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
    for at in 0..3 {
        let log = cluster.log(at);
        let mut over = log.lines().filter(|line| line.contains("a session closed"));
        let refused = over.find(|line| line.contains("certificate"));
        assert_eq!(refused, None);
    }
}

/// In a day the CA that it knows ends for all others, and so does the next one.
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_was_away_for_a_day_has_the_new_keys_soon_after() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill(2);
    let old = rotate(&cluster).await;
    let mut new = old.clone();
    for _ in 0..2 {
        new = replaced(&cluster, 0, &new).await;
        moved(&cluster).await;
        cluster.patient_client(0).rotate_ca().await.unwrap();
    }
    new = replaced(&cluster, 0, &new).await;
    moved(&cluster).await;
    cluster.restart(2);
    assert_eq!(replaced(&cluster, 2, &old).await, new);
    cluster.serving().await;
}

/// It kept the keys: of the CA, and of which tokens were made.
#[tokio::test(flavor = "multi_thread")]
async fn what_a_removed_manager_knows_is_replaced_by_itself() {
    let cluster = Cluster::start(3).await;
    let former = Copied::of(&cluster, 2);
    let known = former.keyring.ca();
    let runner = Runner::start(&cluster, "box-1");
    cluster.ready("box-1").await;
    let client = cluster.patient_client(0);
    client.remove_manager(former.id).await.unwrap();
    let removed = Instant::now();
    for at in 0..2 {
        replaced(&cluster, at, &known.fingerprint().to_string()).await;
    }
    show_time("manager removed: the CA is replaced", removed.elapsed());

    // It had the join token of the beginning on its disk.
    let mut rogue = Runner::start(&cluster, "rogue");
    assert!(!rogue.wait().success(), "{}", rogue.log());
    assert!(rogue.log().contains("join token"), "{}", rogue.log());

    // And makes itself a certificate of a runner that it knows.
    let container = client.container("box-1").await.unwrap();
    let request = KeyRequest::generate().unwrap();
    let forged = known
        .sign_runner(&request.csr_pem, &container.id.to_string())
        .unwrap();
    let forged = Leaf::from_pem(&forged, &request.key_pem).unwrap();
    let tls = session_client(known.trust(), Some(&forged)).unwrap();
    let address = format!("127.0.0.1:{}", cluster.session_port(0));
    // In TLS 1.3 a client learns only by its first read that it was refused.
    let mut stream = connect(&address, tls).await.unwrap();
    assert!(stream.read_u8().await.is_err());
    drop(runner);
}

/// A manager that is started for a test, and ends with it.
struct Joined {
    _process: Process,
    ports: Ports,
}

impl Joined {
    fn start(cluster: &Cluster, token: &str) -> Self {
        let ports = Ports::take(3);
        let dir = cluster.dir.path().join("joined");
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("join.token"), token).unwrap();
        let config = format!(
            "data_dir = {:?}\nname = \"joined\"\n[api]\nlisten = \"127.0.0.1:{}\"\n[peers]\nlisten = \"127.0.0.1:{}\"\n[sessions]\nlisten = \"127.0.0.1:{}\"\n[bootstrap]\njoin = [\"127.0.0.1:{}\"]\njoin_token_file = {:?}\n",
            dir.join("data"),
            ports.first,
            ports.first + 1,
            ports.first + 2,
            cluster.session_port(0),
            dir.join("join.token"),
        );
        fs::write(dir.join("manager.toml"), config).unwrap();
        let mut command = Command::new(QUORATE);
        command
            .args(["manager", "--config"])
            .arg(dir.join("manager.toml"));
        Self {
            _process: Process::spawn_logged(&mut command, &dir.join("log")),
            ports,
        }
    }
}

/// Its token is made while the CA is still being replaced.
#[tokio::test(flavor = "multi_thread")]
async fn another_manager_takes_the_place_of_a_removed_one_at_once() {
    let cluster = Cluster::start(3).await;
    let former = Copied::of(&cluster, 2);
    let client = cluster.patient_client(0);
    client.remove_manager(former.id).await.unwrap();
    let asked = serde_json::from_value(json!({"role": "manager", "uses": 1})).unwrap();
    let token = client.create_join_token(&asked).await.unwrap();
    let joined = Joined::start(&cluster, &token.token);
    let api = format!("127.0.0.1:{}", joined.ports.first);
    cluster
        .eventually("the new manager votes", async || {
            let status = client.cluster_status().await;
            status.is_ok_and(|status| status.managers.iter().any(|one| one.api == api && one.voter))
        })
        .await;
}
