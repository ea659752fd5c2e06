//! Managers that change their addresses, and runners that follow them.

use std::{fs, process::Command};

use crate::support::{Cluster, QUORATE, ports::Ports, runner::Runner};

#[tokio::test(flavor = "multi_thread")]
async fn each_manager_moves_to_a_new_address_and_a_connected_runner_learns_it() {
    let (mut cluster, ports) = (Cluster::start(3).await, Ports::take(9));
    let _runner = Runner::start(&cluster, "box");
    cluster.ready("box").await;
    let holder = cluster.client(0).container("box").await.unwrap().manager.unwrap() as usize - 1;
    for at in [(holder + 1) % 3, (holder + 2) % 3, holder] {
        cluster.terminate(at).await;
        cluster.readdress(at, ports.first + 3 * at as u16);
        cluster.restart(at);
        cluster.recovered().await;
        let (file, address) = (
            cluster.dir.path().join("box/managers.json"),
            format!(":{}\"", cluster.session_port(at)),
        );
        let knows = async || fs::read_to_string(&file).is_ok_and(|known| known.contains(&address));
        cluster
            .eventually("the runner knows the new address", knows)
            .await;
    }
    cluster.ready("box").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_manager_moves_to_a_new_address() {
    let (mut cluster, ports) = (Cluster::start(1).await, Ports::take(3));
    cluster.terminate(0).await;
    cluster.readdress(0, ports.first);
    cluster.restart(0);
    let (client, api) = (cluster.client(0), format!("127.0.0.1:{}", ports.first));
    let has_moved = async || {
        client
            .cluster_status()
            .await
            .is_ok_and(|status| status.managers[0].api == api)
    };
    cluster
        .eventually("the membership has the new address", has_moved)
        .await;

    cluster.terminate(0).await;
    let file = cluster.dir.path().join("manager-1/manager.toml");
    let named = fs::read_to_string(&file)
        .unwrap()
        .replace("peer = \"127.0.0.1", "peer = \"localhost");
    fs::write(file, named).unwrap();
    cluster.restart(0);
    let is_named = async || {
        client
            .cluster_status()
            .await
            .is_ok_and(|status| status.managers[0].peer.starts_with("localhost"))
    };
    cluster
        .eventually("the membership has the host name", is_named)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saved_context_learns_the_other_managers() {
    let mut cluster = Cluster::start(3).await;
    let home = cluster.bundle();
    let quorate = |line: &str| {
        let mut command = Command::new(QUORATE);
        command
            .arg("--timeout=30s")
            .args(line.split(' '))
            .current_dir(&home);
        let output = command
            .env_clear()
            .env("XDG_CONFIG_HOME", &home)
            .output()
            .unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    let port = cluster.api_port(0);
    quorate(&format!(
        "login --endpoint https://127.0.0.1:{port} --ca ca.pem --token-file admin.token"
    ));
    quorate("cluster status");
    cluster.kill(0);
    quorate("agent ls");
}
