//! `quorate dashboard` and its relay.

use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt, process::Stdio};

use nix::sys::signal::Signal;
use quorate_client::{Client, Relay};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

use crate::{manager::PATIENCE, support::Cluster};

/// The command, configured with only the first manager.
fn dashboard(cluster: &Cluster, args: &[&str]) -> Command {
    let mut command = Command::from(cluster.command(0));
    command.arg("dashboard").args(args).env_clear().kill_on_drop(true);
    command
}

fn client_at(origin: &str, token: &str) -> Client {
    Client::builder().endpoint(origin).token(token).build().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_signs_in_through_a_relay_that_outlives_its_manager() {
    let mut cluster = Cluster::start(3).await;
    let (browser, opened) = (
        cluster.dir.path().join("browser"),
        cluster.dir.path().join("opened"),
    );
    fs::write(
        &browser,
        format!("#!/bin/sh\nprintf %s \"$1\" > {}\n", opened.display()),
    )
    .unwrap();
    fs::set_permissions(&browser, fs::Permissions::from_mode(0o700)).unwrap();
    let mut command = dashboard(&cluster, &["--port", "0"]);
    let mut child = command
        .env("BROWSER", &browser)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let link = timeout(PATIENCE, lines.next_line())
        .await
        .unwrap()
        .unwrap()
        .unwrap();
    let is_opened = async || fs::read_to_string(&opened).is_ok_and(|text| text == link);
    cluster.eventually("the browser gets the link", is_opened).await;

    let (origin, code) = link.split_once("/ui/#code=").unwrap();
    assert!(origin.starts_with("http://127.0.0.1:"), "{link}");
    let anonymous = client_at(origin, "");
    assert_eq!(anonymous.identity().await.unwrap_err().status(), Some(401));
    let page = client_at(origin, &anonymous.redeem_sign_in_code(code).await.unwrap().token);
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let rebound = http
        .get(format!("{origin}/metrics"))
        .header("host", "example.org");
    rebound.send().await.unwrap_err();

    let serving = async || page.cluster_status().await.ok().map(|status| status.answered_by);
    assert_eq!(serving().await, Some(1));
    // A manager that hangs keeps its connections open.
    cluster.signal(0, Signal::SIGSTOP);
    cluster
        .eventually("another manager serves", async || serving().await.is_some())
        .await;
    cluster.signal(0, Signal::SIGCONT);
    let second = serving().await.unwrap();
    cluster.kill(usize::try_from(second - 1).unwrap());
    let has_moved = async || serving().await.is_some_and(|third| third != second);
    cluster.eventually("a third manager serves", has_moved).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_direct_link_names_the_manager_and_a_busy_port_is_an_error_only_if_chosen() {
    let cluster = Cluster::start(1).await;
    let output = dashboard(&cluster, &["--direct", "--no-open"])
        .output()
        .await
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("quorate cluster ca save"));
    let link = String::from_utf8(output.stdout).unwrap();
    let (origin, code) = link.trim().split_once("/ui/#code=").unwrap();
    assert_eq!(origin, format!("https://127.0.0.1:{}", cluster.api_port(0)));
    cluster.client_as(0, "").redeem_sign_in_code(code).await.unwrap();

    let busy = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = busy.local_addr().unwrap().port();
    let output = dashboard(&cluster, &["--port", &port.to_string()])
        .output()
        .await
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("--port"),
        "{output:?}"
    );
    let relay = Relay::bind_preferring(&cluster.client(0), port).await.unwrap();
    assert!(!relay.sign_in_link().await.unwrap().contains(&format!(":{port}/")));
}
