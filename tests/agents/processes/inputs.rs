//! Configs, secrets and the local API.

use std::{os::unix::process::ExitStatusExt, process::Command};

use nix::sys::{
    resource::{Resource, getrlimit, setrlimit},
    signal::Signal,
};
use quorate_model::AgentState;
use serde_json::json;

use crate::{
    stage::{API, IDLE, Stage},
    support::{Cluster, redis::RedisServer, runner::Runner},
};

const CANARY: &str = "canary-7f3a9c41e2";

async fn put(stage: &Stage, what: &str, value: &str) {
    let output = stage.fed(what, value.as_bytes()).await;
    assert!(output.status.success(), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn changes_reach_agents_as_their_specs_say() {
    let stage = Stage::with(&["a"]).await;
    put(&stage, "config put mode", "slow").await;
    let script = "trap 'cat $QUORATE_CONFIGS/mode > /tmp/told' HUP; echo set > /tmp/told; while :; do sleep 1000 & wait; done";
    let fields = json!({"secrets": [{"name": "key"}], "configs": [{"name": "mode", "on_change": "signal"}], "local_api": "loopback"});
    stage.deploy("files", script, fields).await;
    stage
        .reaches("files", AgentState::Starting, "waiting for secret `key`")
        .await;
    put(&stage, "secret put key", "one").await;
    let before = stage
        .reaches("files", AgentState::Running, "secret `key` at version")
        .await;
    let fields = json!({
        "secrets": [{"name": "key", "env": "KEY"}], "configs": [{"name": "mode", "env": "MODE"}],
        "update": {"settle_seconds": 0}, "user": "app",
    });
    stage
        .deploy("variable", "echo $KEY $MODE > /tmp/key; exec sleep 1000", fields)
        .await;
    stage.shows("a", "cat /tmp/key /tmp/told", "one slow\nset").await;

    let version = stage.client.secrets(&Default::default()).await.unwrap().items[0].version;
    let watch = format!("agent exec files -- {API}; api secrets/key?after={version}");
    let (watched, ()) = tokio::join!(stage.ok(&watch), async {
        stage
            .shows("a", "ps | grep -c '[w]get -qO-.*127.0.0.1'", "1")
            .await;
        put(&stage, "secret put key", "two").await;
    });
    assert_eq!(watched, "two");
    put(&stage, "config put mode", "fast").await;
    stage.shows("a", "cat /tmp/key /tmp/told", "two fast\nfast").await;
    let line =
        "agent exec files -- cd $QUORATE_SECRETS; echo $(cat key) $(stat -c %a key) $(stat -fc %T key)";
    assert_eq!(stage.ok(line).await, "two 400 tmpfs\n");
    let after = stage.running("files").await;
    assert_eq!((after.epoch, after.restarts), (before.epoch, 0));
    stage.fails("secret rm key", 4, "uses secret `key`").await;
    put(&stage, "secret put spare", "three").await;
    assert!(stage.ok("secret ls").await.contains("spare"));
    stage.ok("secret rm spare").await;
    assert!(!stage.ok("secret ls").await.contains("spare"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker, Redis"]
async fn a_secret_is_found_nowhere_but_in_its_agent_also_under_a_new_key() {
    let redis = RedisServer::start();
    let managers = Cluster::of(3)
        .set("redis.url", redis.url())
        .set("raft.snapshot_every", 20)
        .set("logs.level", "info,quorate=debug");
    let mut stage = Stage::of(managers).await;
    stage.add("a", "-e QUORATE_LOGS_LEVEL=debug").await;
    put(&stage, "secret put key", CANARY).await;
    let ca = stage.client.ca().await.unwrap().ca.fingerprint;
    stage.ok("secret rotate-key").await;
    let replaced = async || {
        stage
            .client
            .ca()
            .await
            .is_ok_and(|now| now.ca.fingerprint != ca && now.ca.earlier == 0)
    };
    stage.cluster.eventually("the first key is gone", replaced).await;
    stage
        .deploy(
            "holder",
            IDLE,
            json!({"secrets": [{"name": "key"}, {"name": "key", "env": "KEY"}]}),
        )
        .await;
    stage.running("holder").await;
    assert_eq!(
        stage
            .ok("agent exec holder -- echo -n $KEY; cat $QUORATE_SECRETS/key")
            .await,
        CANARY.repeat(2)
    );

    let file = stage
        .ok("agent exec holder -- echo -n $QUORATE_SECRETS/key")
        .await;
    let thief = format!(
        "agent run --set local_api=loopback -- {API}; api secrets/key; cat {file} /proc/*/environ /proc/*/cmdline; true"
    );
    put(&stage, "secret put binary", &format!("{CANARY}\0")).await;
    let large = CANARY.repeat(5_000);
    for (line, input) in [
        ("secret put large", &*large),
        ("secret put key --if-version 1", CANARY),
        ("agent run --secret binary=KEY -- true", ""),
        ("agent run --secret key=KEY --set command=nothing", ""),
    ] {
        let refused = stage.fed(line, input.as_bytes()).await;
        let said = String::from_utf8([refused.stdout, refused.stderr].concat()).unwrap();
        assert!(
            !refused.status.success() && !said.contains(CANARY),
            "{line}: {said}"
        );
    }
    for line in [
        &*thief,
        "agent ls -o json",
        "agent get holder -o json",
        "secret ls -o json",
        "events -o json",
        "cluster audit -o json",
    ] {
        assert!(!stage.ok(line).await.contains(CANARY), "{line}");
    }
    for _ in 0..60 {
        stage
            .client
            .put_secret("other", "x".into(), quorate_client::Condition::Any)
            .await
            .unwrap();
    }
    // These are in rows of the log that no snapshot has replaced.
    put(&stage, "secret put holder", CANARY).await;
    // The agent's name shows that each place is really looked into.
    let dir = stage.cluster.dir.path().display();
    let places = [
        format!("find {dir} -type f -path '*snapshot*' -exec cat {{}} +"),
        format!("find {dir} -type f -path '*/raft/*' -exec cat {{}} +"),
        format!("find {dir} -type f -exec cat {{}} +"),
        format!(
            "redis-cli -u {0} config set rdbcompression no; redis-cli -u {0} config set repl-diskless-sync-delay 0; redis-cli -u {0} --rdb -",
            redis.url()
        ),
        format!(
            "docker logs {0}; docker exec {0} tar -c /data /tmp; echo holder",
            stage.on_engine("a")
        ),
    ];
    for place in places {
        let has = |word| {
            Command::new("sh")
                .args(["-c", &format!("({place}) 2>&1 | grep -qa {word}")])
                .status()
                .unwrap()
                .success()
        };
        stage.cluster.eventually(&place, async || has("holder")).await;
        assert!(!has(CANARY), "{place}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn crashes_leave_no_secret_in_a_core_file_or_in_memory() {
    // Managers inherit this.
    let (_, most) = getrlimit(Resource::RLIMIT_CORE).unwrap();
    setrlimit(Resource::RLIMIT_CORE, most, most).unwrap();
    let mut stage = Stage::with(&[]).await;
    let runners = "quorate runner & echo $! > /runner; wait; until test -e /again; do usleep 100000; done; \
                   exec quorate runner";
    stage
        .add_running("a", "--ulimit core=-1 --workdir /tmp", runners)
        .await;
    put(&stage, "secret put key", CANARY).await;
    let secrets = json!([{"name": "key"}, {"name": "key", "env": "KEY"}]);
    let fields = json!({"secrets": secrets, "restart": "never", "on_disconnect": "at_least_once"});
    stage
        .deploy("holder", "exec tail -f /dev/null", fields.clone())
        .await;
    stage.deploy("crashes", IDLE, fields).await;
    stage.shows("a", "pidof sleep tail | wc -w", "2").await;
    // Of the shell, the runner, two keepers and two agents.
    let limits = "echo $(for p in 1 $(cat /runner) $(pidof exe sleep tail); do awk '/core file/ {print $5}' /proc/$p/limits; done)";
    assert_eq!(stage.inside("a", limits), "unlimited 0 0 0 0 0");

    // The system may pipe dumps to a program whatever the limit is; that program has to heed it.
    let piped = std::fs::read("/proc/sys/kernel/core_pattern")
        .unwrap()
        .starts_with(b"|");
    for at in 0..3 {
        stage.cluster.signal(at, Signal::SIGABRT);
        stage.cluster.exit_code(at).await;
        assert!(piped || !stage.cluster.ended(at).unwrap().core_dumped());
    }

    // From here on no manager says what is left over. A keeper ends by the signal that ended its agent.
    let files = "find /dev/shm -name key | wc -l";
    assert_eq!(stage.inside("a", files), "2");
    stage.inside("a", "kill -SEGV $(pidof sleep)");
    stage.shows("a", files, "1").await;

    // The other keeper is killed with the runner, so that it removes nothing.
    let crash = "keeper=$(pidof exe); runner=$(cat /runner); kill -STOP $keeper; kill -ABRT $runner; \
                 while test -e /proc/$runner; do usleep 20000; done; kill -9 $keeper";
    stage.inside("a", crash);
    stage.shows("a", "pidof tail exe", "").await;
    assert_eq!(stage.inside("a", files), "1");
    stage.inside("a", "touch /again");
    stage.shows("a", files, "0").await;
    let found = format!("grep -rl {CANARY} /data /tmp /dev/shm; find /data /tmp -name 'core*'");
    assert_eq!(stage.inside("a", &found), "");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs curl"]
async fn the_curl_lines_of_the_local_api_work() {
    let stage = Stage::with_processes(&[]).await;
    // On this machine, which has curl.
    let _runner = Runner::start(&stage.cluster, "here");
    stage.cluster.ready("here").await;
    put(&stage, "config put settings", "a config").await;
    put(&stage, "secret put api-key", "a secret").await;
    let page = stage.ok("agent-api").await;
    let lines = page.split("```").nth(1).unwrap().strip_prefix("sh").unwrap();
    let run = format!("agent run --config settings --secret api-key -- set -e; {lines}");
    let said = stage.ok(&run).await;
    assert!(
        said.contains("\"replica\":1") && said.ends_with("a configa configa secret"),
        "{said}"
    );
    stage
        .fails(&format!("{run} QUORATE_API_TOKEN=wrong; api self"), 22, "401")
        .await;
}
