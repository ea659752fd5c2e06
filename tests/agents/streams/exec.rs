//! Commands beside agents and in containers.

use quorate_client::{ExecReceiver, ExecTarget};
use quorate_model::{ExecInput, ExecOutput, ProcessSignal, TerminalSize};
use serde_json::json;

use crate::stage::Stage;

/// Reads until these words have come.
async fn expect(receiver: &mut ExecReceiver, words: &str) {
    let mut said = String::new();
    while !said.contains(words) {
        match receiver.next().await.unwrap() {
            ExecOutput::Stdout(bytes) => said += &String::from_utf8_lossy(&bytes),
            other => panic!("{other:?} after {said:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_command_runs_as_its_agent_from_any_manager_and_ends_with_its_client() {
    let stage = Stage::with(&["a"]).await;
    stage
        .deploy("web", "exec tail -f /dev/null", json!({"user": "app"}))
        .await;
    let before = stage.running("web").await;
    assert_eq!(
        stage
            .ok("agent exec web -- echo $(id -u) $QUORATE_AGENT; cat")
            .await,
        "1234 web\n"
    );
    let piped = stage
        .fed(
            "agent exec -i web -- echo $USER $LOGNAME; cat /dev/stdin",
            b"input",
        )
        .await;
    assert_eq!(
        String::from_utf8_lossy(&piped.stdout),
        "app app\ninput",
        "{piped:?}"
    );
    assert_eq!(
        stage
            .ok("agent run --rm --env USER=me -- echo $USER $LOGNAME")
            .await,
        "me me\n"
    );
    let own = stage
        .ok("agent run --rm -- echo $USER agent-${QUORATE_AGENT_ID#a-}-1")
        .await;
    assert!(
        own.trim()
            .split_once(' ')
            .is_some_and(|(name, expected)| name == expected),
        "{own}"
    );
    assert_eq!(
        stage
            .ok("container exec a -- echo $(id -u) $QUORATE_JOIN_TOKEN")
            .await,
        "0\n"
    );
    stage
        .fails("agent exec web -- echo oh >&2; exit 9", 9, "oh")
        .await;
    let bytes: Vec<u8> = (0..3_000_000).map(|n| (n % 251) as u8).collect();
    assert!(stage.fed("agent exec -i web -- cat", &bytes).await.stdout == bytes);
    assert_eq!(
        stage
            .fed("agent exec -i web -- head -c 2", &bytes)
            .await
            .status
            .code(),
        Some(0)
    );

    let exec = async |at, script: &str, terminal| {
        let command = ["sh", "-c", script].map(str::to_owned).to_vec();
        stage
            .cluster
            .patient_client(at)
            .exec(ExecTarget::Replica("web", 1), command, terminal)
            .await
            .unwrap()
    };
    let size = |rows| TerminalSize { rows, columns: 90 };
    let (mut sender, mut receiver) = exec(0, "stty size; read x; stty size; exec cat", Some(size(30))).await;
    expect(&mut receiver, "30 90").await;
    sender.send(ExecInput::Resize(size(40))).await.unwrap();
    sender.send(ExecInput::Stdin("\n".into())).await.unwrap();
    expect(&mut receiver, "40 90").await;
    sender.send(ExecInput::Stdin("\x03".into())).await.unwrap();
    while receiver.next().await.unwrap() != ExecOutput::Exit(130) {}

    let (mut sender, mut receiver) = exec(
        1,
        "trap 'exit 4' TERM; echo set; while :; do sleep 0.1 & wait; done",
        None,
    )
    .await;
    expect(&mut receiver, "set").await;
    sender.send(ExecInput::Signal(ProcessSignal::Term)).await.unwrap();
    while receiver.next().await.unwrap() != ExecOutput::Exit(4) {}

    let vanishing = exec(2, "setsid sleep 1000 & exec sleep 1000", None).await;
    stage.shows("a", "pidof sleep | wc -w", "2").await;
    drop(vanishing);
    stage.shows("a", "pidof sleep", "").await;
    assert_eq!(stage.running("web").await.replicas, before.replicas);

    let _outliving = exec(2, "exec sleep 1000", None).await;
    stage.shows("a", "pidof sleep | wc -w", "1").await;
    stage.ok("agent stop web --wait").await;
    // Nothing lives any more, and what has died is reaped.
    assert_eq!(stage.inside("a", "ps | grep '[s]leep 1000'; true"), "");
    stage.shows("a", "pidof sleep", "").await;
    stage.fails("agent exec web -- true", 4, "has no process").await;
    let audit = stage.ok("cluster audit").await;
    assert!(
        audit.contains("agents.exec") && audit.contains("containers.exec"),
        "{audit}"
    );
}
