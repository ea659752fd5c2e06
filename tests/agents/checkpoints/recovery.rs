//! Two of three managers are lost for good, and the third one, which is behind, goes on.

use std::{fs, net::TcpListener};

use quorate_client::{Condition, EventFilter, Page, types::AgentView};
use quorate_model::{AgentState, EventId};
use serde_json::json;

use crate::stage::{IDLE, Stage};

const SURVIVOR: usize = 0;

async fn put(stage: &Stage, name: &str) {
    let put = stage
        .client
        .put_config(name, "text/plain", "v", Condition::Any, None);
    put.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn one_manager_that_is_behind_becomes_a_cluster_and_epochs_only_grow() {
    let mut stage = Stage::with(&["a"]).await;
    // A runner that tries the lost managers first is not given up.
    stage.ok("cluster liveness set --lost 15s --fence 15s").await;
    assert!(stage.fed("secret put key", b"sealed").await.status.success());
    let secrets = json!({"secrets": [{"name": "key", "env": "KEY"}]});
    stage
        .deploy("one", &format!("echo $KEY $QUORATE_EPOCH; {IDLE}"), secrets)
        .await;
    let fields = json!({"on_disconnect": "at_least_once"});
    stage.deploy("any", "exec tail -f /dev/null", fields).await;
    let (first, any) = (stage.running("one").await, stage.running("any").await);
    let process = stage.inside("a", "pidof tail");
    put(&stage, "early").await;
    // What it has read, it has applied. Whether that is on its disk only an orderly end makes sure.
    let survivor = stage.cluster.patient_client(SURVIVOR);
    survivor.get_config("early", &Page::default()).await.unwrap();
    let old = survivor.cluster_status().await.unwrap();

    let recover = format!(
        "cluster recover --data-dir {}",
        stage.cluster.data_dir(SURVIVOR).display()
    );
    stage.fails(&recover, 1, "stop it first").await;
    stage.cluster.terminate(SURVIVOR).await;
    stage.fails(&recover, 1, "a process is listening").await;
    stage
        .fails("cluster recover --data-dir nowhere", 1, "not the data directory")
        .await;
    put(&stage, "late").await;
    stage.ok("agent restart one").await;
    let lost = stage.until("one", |one| is_running_after(one, first.epoch)).await;
    (1..3).for_each(|at| stage.cluster.kill(at));

    // Another program has taken the port of a lost manager.
    let other = TcpListener::bind(&old.managers[1].peer).unwrap();
    stage.fails(&recover, 1, "pass --force").await;
    stage.ok(&format!("{recover} --force")).await;
    drop(other);
    stage.fails(&recover, 1, "nothing to recover").await;
    stage.cluster.restart(SURVIVOR);
    let one = stage.until("one", |one| is_running_after(one, lost.epoch)).await;
    stage.shows("a", "pidof sleep | wc -w", "1").await;
    let line = format!("sealed {}", one.epoch);
    let printed = async || stage.ok("agent logs one").await.contains(&line);
    stage.cluster.eventually("it has its secret", printed).await;
    let now = stage.running("any").await;
    assert_eq!(
        (now.epoch, now.restarts, stage.inside("a", "pidof tail")),
        (any.epoch, 0, process)
    );
    assert_eq!(stage.ok("config ls -q").await, "early\n");
    let new = survivor.cluster_status().await.unwrap();
    assert!(
        new.cluster_id != old.cluster_id && new.managers.len() == 1,
        "{new:?}"
    );
    let resumed = EventFilter {
        after: Some(EventId::end_of(lost.version)),
        ..EventFilter::default()
    };
    let events = survivor.events(&resumed, false, &Page::default()).await;
    assert_eq!(events.unwrap_err().status(), Some(410));

    others_join(&mut stage).await;
    stage.cluster.kill(SURVIVOR);
    put(&stage, "again").await;
    assert_eq!(stage.ok("config ls -q").await, "again\nearly\n");
}

fn is_running_after(agent: &AgentView, epoch: u64) -> bool {
    agent.state == AgentState::Running && agent.epoch > epoch
}

/// On the addresses of the lost ones, with empty directories.
pub async fn others_join(stage: &mut Stage) {
    let token = stage.cluster.dir.path().join("manager.token");
    let made = stage
        .ok("cluster join-token create --role manager --uses 2")
        .await;
    fs::write(&token, made).unwrap();
    let survivor = format!("127.0.0.1:{}", stage.cluster.session_port(SURVIVOR));
    for at in 1..3 {
        let cluster = &mut stage.cluster;
        fs::remove_dir_all(cluster.data_dir(at)).unwrap();
        cluster.set_env(at, "QUORATE_BOOTSTRAP_JOIN", Some(&survivor));
        cluster.set_env(at, "QUORATE_BOOTSTRAP_JOIN_TOKEN_FILE", token.to_str());
        cluster.restart(at);
    }
    let vote = async || {
        let managers = stage.client.managers().await;
        managers.is_ok_and(|all| all.items.iter().filter(|one| one.voter && one.healthy).count() == 3)
    };
    stage.cluster.eventually("three managers vote", vote).await;
    // They vote before the change is complete. Leadership is handed over only after that.
    let handed_over = async || stage.client.transfer_leadership(None).await.is_ok();
    stage.cluster.eventually("another one leads", handed_over).await;
}
