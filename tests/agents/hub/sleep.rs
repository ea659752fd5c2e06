//! Sleep and autoscaling, with unmodified programs in real containers.

use futures::future::join_all;
use serde_json::json;

use crate::{
    stage::{API, Stage},
    streams::proxy_ends::Caller,
};

async fn sleeps(stage: &Stage, name: &str) {
    stage.until(name, |agent| agent.sleeping).await;
}

async fn awake(stage: &Stage, name: &str, count: usize) {
    stage
        .until(name, |agent| {
            agent.replicas.iter().filter(|one| !one.sleeping).count() == count
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn messages_and_timers_wake_an_agent_with_its_files() {
    let mut stage = Stage::with(&["box"]).await;
    // It keeps the texts in its state directory, sets a timer for `remind`, and takes a moment to stop once `/tmp/slow` exists.
    let script = format!(
        r#"{API}; cd $QUORATE_STATE_DIR
        trap 'touch /tmp/stopping; while [ -e /tmp/slow ]; do sleep 0.1; done; exit' TERM
        while :; do
            got=$(api hub/receive '--post-data={{"wait_seconds":1,"max":1}}')
            number=$(echo "$got" | sed -n 's/.*"number":\([0-9]*\).*/\1/p'); [ -n "$number" ] || continue
            word=$(echo "$got" | grep -o 'w_[a-z]*'); echo $word >> words; echo $(cat words) > /tmp/words
            timers=; [ $word = w_remind ] && timers=',"timers":{{"set":[{{"name":"t","after_seconds":8,"json":"w_timer"}}]}}'
            api commit "--post-data={{\"ack\":[$number]$timers}}"
        done"#
    );
    let script = script.replace("wget", "wget --header Content-Type:application/json");
    let fields = json!({"sleep_after": "1s", "local_api": "loopback", "on_disconnect": "at_least_once",
        "checkpoint": {"directory": true}, "stop_grace": "10m", "user": "app"});
    stage.deploy("notes", &script, fields).await;
    sleeps(&stage, "notes").await;
    assert!(stage.ok("agent ls").await.contains("sleeping"));
    assert!(!stage.inside("box", "ps").contains("QUORATE_STATE_DIR"));

    stage.ok("hub send notes w_remind").await;
    stage.shows("box", "cat /tmp/words", "w_remind w_timer").await;
    sleeps(&stage, "notes").await;

    // The next message arrives while the process is stopping, and the leader dies before it has ended.
    stage.inside("box", "rm /tmp/stopping; touch /tmp/slow");
    stage.ok("hub send notes w_transient --transient").await;
    stage.shows("box", "ls /tmp/stopping", "/tmp/stopping").await;
    stage.ok("hub send notes w_late").await;
    let leader = stage.cluster.leader().await;
    stage.cluster.kill(leader);
    stage.inside("box", "rm /tmp/slow");
    stage
        .shows("box", "cat /tmp/words", "w_remind w_timer w_transient w_late")
        .await;
    sleeps(&stage, "notes").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn calls_wake_and_scale_an_agent_and_a_busy_notice_keeps_it_awake() {
    let stage = Stage::with(&["box"]).await;
    // The server listens only a second after its start. `/cgi-bin/wait` responds when `/tmp/go` exists.
    let script = format!(
        r#"{API}; mkdir -p cgi-bin; echo hello > index.html
        printf '#!/bin/sh\nuntil [ -e /tmp/go ]; do sleep 0.1; done; echo; echo done' > cgi-bin/wait; chmod +x cgi-bin/wait
        [ -e /tmp/busy ] && api 'busy?seconds=3600' --post-data=
        sleep 1; exec httpd -f -p 127.0.0.1:$PORT"#
    );
    let ports = crate::support::ports::Ports::take(1);
    let port = ports.first;
    let script = script.replace("$PORT", &port.to_string());
    let fields = json!({"sleep_after": "1s", "local_api": "loopback", "on_disconnect": "at_least_once",
        "replicas": {"min": 0, "max": 4, "target": 2}, "ports": [port]});
    stage.deploy("web", &script, fields).await;
    sleeps(&stage, "web").await;
    let generation = stage.client.agent("web").await.unwrap().generation;

    let callers = [0, 1, 2].map(|at| Caller::of_manager(&stage, at));
    let first = callers
        .iter()
        .map(|one| one.get("/api/v1/agents/web/proxy/", &[]));
    for answer in join_all(first).await {
        assert_eq!((answer.status, answer.text.as_str()), (200, "hello\n"));
    }
    sleeps(&stage, "web").await;

    // The other replicas find no container with a free port. They must go back to sleep all the same.
    let slow = (0..5).map(|n| callers[n % 3].get("/api/v1/agents/web/proxy/cgi-bin/wait", &[]));
    let scaled = async {
        awake(&stage, "web", 3).await;
        stage.inside("box", "touch /tmp/go");
    };
    for answer in tokio::join!(join_all(slow), scaled).0 {
        assert_eq!((answer.status, answer.text.as_str()), (200, "done\n"));
    }
    sleeps(&stage, "web").await;
    assert_eq!(stage.client.agent("web").await.unwrap().generation, generation);

    // `probe` starts later than `web`, and so it would also fall asleep later.
    stage.inside("box", "touch /tmp/busy");
    stage.ok("agent start web").await;
    let epoch = stage.running("web").await.epoch;
    stage
        .deploy("probe", "exec sleep 1000", json!({"sleep_after": "4s"}))
        .await;
    sleeps(&stage, "probe").await;
    assert_eq!(stage.running("web").await.epoch, epoch);
}
