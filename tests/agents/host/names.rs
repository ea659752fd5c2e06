//! Host names are resolved without NSS.

use std::{fs, process::Stdio};

use quorate::dev::docker::docker;
use tokio::process::Command;

use super::{Cleanup, docker_sh};
use crate::{
    stage::{QUORATE, Stage},
    support::{Cluster, ports::Ports, tools::installed},
};

/// glibc can resolve nothing here. The first name server is down, and the second one is Docker's.
const CLUSTER: &str = r#"
busybox --install -s /bin
echo 'hosts: missing' >/etc/nsswitch.conf
printf 'nameserver 127.0.0.9\nnameserver 127.0.0.11\nsearch corp\noptions timeout:1\n' >/etc/resolv.conf
printf '127.0.0.1 localhost other Store # comment\n' >/etc/hosts
cd /tmp; echo secret >password
nc -l -p 6379 -e touch saw-redis &
nc -l -p 4222 -e touch saw-nats &
cat >manager.toml <<END
data_dir = "/tmp/manager"
api.listen = "localhost:7400"
redis.url = "redis://store:6379"
[[hub.topics]]
pattern = "ticks.>"
backend = "nats"
urls = ["nats://my_manager:4222"]
stream = "TICKS"
system_user = "check"
system_password_file = "/tmp/password"
END
retry() { for _ in $(seq 150); do "$@" >&2 && return; sleep 0.2; done; exit 1; }
quorate manager --config manager.toml >&2 &
retry test -s manager/join.token
quorate runner --name a --data-dir /data --managers my_manager:7402 --join-token-file manager/join.token >&2 &
retry quorate login --endpoint localhost:7400 --token-file manager/admin.token --fingerprint $(grep -oE '[0-9a-f]{64}$' manager/join.token)
retry quorate container get a
retry ls saw-redis saw-nats
echo connected
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker"]
async fn names_resolve_from_hosts_and_dns_whatever_nsswitch_says() {
    let stage = Stage::of(Cluster::of(1)).await;
    let network = stage.on_engine("names");
    let _network = Cleanup(format!("network rm {network}"));
    docker(&["network", "create", "--internal", &network]).unwrap();
    // With `--dns`, Docker forwards no query to the machine's own name servers.
    let run = format!(
        "run --rm --network {network} --network-alias my_manager.corp --dns 127.0.0.9 --volume {QUORATE}:/bin/quorate:ro {}",
        stage.image()
    );
    assert_eq!(docker_sh(&run, CLUSTER), "connected");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs NATS"]
async fn a_nats_certificate_is_checked_against_the_configured_name() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::take(1));
    let (port, path) = (ports.first, dir.path().display());
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(dir.path().join("cert"), identity.cert.pem()).unwrap();
    fs::write(dir.path().join("key"), identity.signing_key.serialize_pem()).unwrap();
    fs::write(dir.path().join("password"), "secret").unwrap();
    let _server = Command::new(installed("nats/bin/nats-server"))
        .args(format!("-a 127.0.0.1 -p {port} -js -sd . --tls --tlscert cert --tlskey key").split(' '))
        .current_dir(&dir)
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    for (host, expected) in [
        ("localhost", "it does not exist: create it in NATS"),
        ("127.0.0.1", "not valid for"),
    ] {
        let topics = format!(
            r#"[{{ pattern = "a.>", backend = "nats", urls = ["tls://{host}:{port}"], stream = "A", ca_file = "{path}/cert", system_user = "u", system_password_file = "{path}/password" }}]"#
        );
        let cluster = Cluster::of(1).env("QUORATE_HUB_TOPICS", topics).start().await;
        cluster
            .eventually(expected, async || cluster.log(0).contains(expected))
            .await;
    }
}
