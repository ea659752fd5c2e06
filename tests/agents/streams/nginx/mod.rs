//! The proxy, compared with nginx.

use std::path::Path;

use serde_json::json;
use tokio::process::Command;

use crate::{
    stage::{IDLE, Stage},
    support::{ports::Ports, tools::installed},
};

/// `exchanges.py` has the exchanges and their intended differences. Containers share this machine's loopback, so `compare.py`
/// is the server behind both proxies.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "make test-system: needs Docker, nginx"]
async fn the_proxy_differs_from_nginx_only_where_the_docs_say_so() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let nginx = installed("nginx/bin/nginx");
    let stage = Stage::with(&["a"]).await;
    let ports = Ports::take(2);
    stage
        .deploy("web", IDLE, json!({"ports": [ports.first], "any_listener": true}))
        .await;
    stage.running("web").await;
    let output = Command::new("python3")
        .arg("-B")
        .args([
            root.join("tests/agents/streams/nginx/compare.py"),
            nginx,
            stage.cluster.bundle(),
        ])
        .args([stage.cluster.api_port(0), ports.first + 1, ports.first].map(|port| port.to_string()))
        .output()
        .await
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
