//! A save that took effect is never answered as if it had been refused.

use serde_json::json;
use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use tokio_util::sync::CancellationToken;

use crate::{processes::local_api::LocalApi, stage::Stage};

/// More than anything else that a runner sends on one connection during the test. It must fit into a stream's first window of 32 KiB,
/// because the relay also holds back the credit for more.
const LARGE: usize = 30_000;

/// Forwards a connection. Once `LARGE` bytes have gone to the manager, its answers are held back until `cut` ends it.
async fn relay(mut runner: TcpStream, port: u16, cut: CancellationToken) -> io::Result<()> {
    let mut manager = TcpStream::connect(("127.0.0.1", port)).await?;
    let (mut sent, may_hold) = (0, !cut.is_cancelled());
    loop {
        let (mut up, mut down) = (Vec::with_capacity(4096), Vec::with_capacity(4096));
        let holds = may_hold && sent >= LARGE;
        let read = tokio::select! {
            read = runner.read_buf(&mut up) => read?,
            read = manager.read_buf(&mut down), if !holds => read?,
            () = cut.cancelled(), if holds => 0,
        };
        if read == 0 {
            return Ok(());
        }
        sent += up.len();
        manager.write_all(&up).await?;
        runner.write_all(&down).await?;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn a_save_whose_answer_was_lost_is_neither_a_conflict_nor_fenced() {
    let mut stage = Stage::with(&[]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let runner = format!(
        "QUORATE_MANAGERS={} exec quorate runner",
        listener.local_addr().unwrap()
    );
    let (port, cut) = (stage.cluster.session_port(0), CancellationToken::new());
    let cuts = cut.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(relay(stream, port, cuts.clone()));
        }
    });
    stage.add_running("a", "", &runner).await;
    let fields =
        json!({"on_disconnect": "at_least_once", "local_api": "loopback", "stop_grace_seconds": 300});
    stage.deploy("one", "trap '' TERM; exec sleep 1000", fields).await;
    stage.running("one").await;
    stage.add("b", "").await;
    let api = LocalApi::of(&stage, "one").await;
    let first = api
        .call("PUT /v1/checkpoint", "If-None-Match: *\r\n", b"first")
        .await;
    let again = api
        .call("PUT /v1/checkpoint", "If-None-Match: *\r\n", b"first")
        .await;

    let large = vec![1; LARGE];
    let end_epoch = async {
        let is_saved = async || stage.ok("agent checkpoint get one").await.len() == LARGE;
        stage.cluster.eventually("it is saved", is_saved).await;
        // The migration lasts until the old process ends.
        let _migrating = stage.command("agent migrate one").spawn().unwrap();
        stage.runs_in("one", "b").await;
        cut.cancel();
    };
    let (late, ()) = tokio::join!(api.call("PUT /v1/checkpoint", "", &large), end_epoch);
    // It is 200 if the runner gave the connection up before the epoch ended.
    assert!(
        matches!((again.0, late.0), (200, 200 | 504)),
        "{again:?} {late:?}"
    );
    assert_eq!(again, first);
    assert_eq!(api.call("PUT /v1/checkpoint", "", b"refused").await.0, 409);
}
