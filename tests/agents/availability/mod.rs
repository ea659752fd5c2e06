//! What callers of the gateway see while managers stop, the quorum is lost, and programs fail.

mod draining;
mod health;
mod machines;
mod managers;
mod replicas;

use serde_json::{Value, json};

use crate::{
    stage::Stage,
    support::{Cluster, PATIENCE, setup::Setup},
};

/// A cluster with gateways and one runner, and a caller with a token.
struct Site {
    stage: Stage,
    http: reqwest::Client,
    token: String,
}

impl Site {
    async fn start() -> Self {
        Self::of(Cluster::of(3)).await
    }

    async fn of(managers: Setup) -> Self {
        let mut site = Self::without_runner(managers).await;
        site.stage.add_process("box").await;
        site
    }

    async fn without_runner(managers: Setup) -> Self {
        let stage = Stage::without_docker(managers.with_gateways()).await;
        let token = stage.ok("token create caller --agent *").await.trim().to_owned();
        let http = reqwest::Client::builder()
            .no_proxy()
            .timeout(PATIENCE)
            .build()
            .unwrap();
        Self { stage, http, token }
    }

    /// Deploys or updates an exposed agent that runs `server.py`. Its calls wait for files in the cluster's directory.
    async fn deploy(&self, name: &str, mode: &str, mut fields: Value) {
        let (root, dir) = (
            env!("CARGO_MANIFEST_DIR"),
            self.stage.cluster.dir.path().display(),
        );
        if fields["expose"].is_null() {
            fields["expose"] = json!({});
        }
        let script = format!("exec python3 {root}/tests/agents/availability/server.py {dir} {mode}");
        self.stage.deploy(name, &script, fields).await;
    }

    fn url(&self, manager: usize, path: &str) -> String {
        format!(
            "http://127.0.0.1:{}{path}",
            self.stage.cluster.gateway_port(manager)
        )
    }

    fn post(&self, manager: usize, path: &str) -> reqwest::RequestBuilder {
        self.http.post(self.url(manager, path)).bearer_auth(&self.token)
    }

    /// The status of a `GET`, or `None` without a response.
    async fn get(&self, manager: usize, path: &str) -> Option<u16> {
        let response = self
            .http
            .get(self.url(manager, path))
            .bearer_auth(&self.token)
            .send()
            .await;
        Some(response.ok()?.status().as_u16())
    }

    async fn until_status(&self, manager: usize, path: &str, status: Option<u16>) {
        let what = format!("{path} returns {status:?}");
        self.stage
            .cluster
            .eventually(&what, async || self.get(manager, path).await == status)
            .await;
    }

    /// Waits until the server holds the call with this name.
    async fn until_held(&self, call: &str) {
        let file = self.stage.cluster.dir.path().join(format!("held-{call}"));
        self.stage
            .cluster
            .eventually("the call has arrived", async || file.exists())
            .await;
    }

    fn release_calls(&self) {
        std::fs::write(self.stage.cluster.dir.path().join("released"), "").unwrap();
    }

    /// The manager that has the runner's session.
    async fn holder(&self) -> usize {
        self.stage.client.container("box").await.unwrap().manager.unwrap() as usize - 1
    }
}
