//! A single manager for the tests of this file, and ways to speak to it.

use std::time::Duration;

use quorate_client::Client;
use tokio::time::timeout;

use crate::support::{Cluster, setup::Setup};

/// How long anything may take before a test calls it stuck.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub struct Manager {
    cluster: Cluster,
    pub endpoint: String,
    pub token: String,
    pub ca: String,
}

impl Manager {
    /// Starts a manager and waits until it serves.
    pub async fn start() -> Self {
        Self::of(Cluster::of(1)).await
    }

    pub async fn of(setup: Setup) -> Self {
        let cluster = setup.start().await;
        let read = |name: &str| std::fs::read_to_string(cluster.bundle().join(name)).unwrap();
        Self {
            endpoint: format!("https://127.0.0.1:{}", cluster.api_port(0)),
            token: read("admin.token").trim().to_owned(),
            ca: read("ca.pem"),
            cluster,
        }
    }

    /// A client with the administrator's token.
    pub fn client(&self) -> Client {
        self.client_with(&self.token)
    }

    pub fn client_with(&self, token: &str) -> Client {
        let builder = Client::builder().endpoint(&self.endpoint).ca_pem(&self.ca);
        builder.token(token).build().unwrap()
    }

    /// Bare HTTP, for what the client would never send.
    pub fn http(&self) -> Http {
        Http::of(&self.cluster, 0)
    }

    /// What it has logged so far.
    pub fn log(&self) -> String {
        self.cluster.log(0)
    }

    pub async fn stop(mut self) {
        self.cluster.terminate(0).await;
    }
}

pub struct Http {
    client: reqwest::Client,
    base: String,
    pub token: String,
}

/// What was answered, with the body as JSON where it is.
pub struct Answer {
    pub status: u16,
    pub headers: reqwest::header::HeaderMap,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    pub fn code(&self) -> String {
        self.json()["code"].as_str().unwrap_or_default().to_owned()
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }
}

impl Http {
    /// With one manager of a cluster, as its administrator.
    pub fn of(cluster: &Cluster, at: usize) -> Self {
        let read = |name: &str| std::fs::read_to_string(cluster.bundle().join(name)).unwrap();
        let roots = reqwest::Certificate::from_pem(read("ca.pem").as_bytes()).unwrap();
        let client = reqwest::Client::builder().add_root_certificate(roots).no_proxy();
        Self {
            client: client.build().unwrap(),
            base: format!("https://127.0.0.1:{}", cluster.api_port(at)),
            token: read("admin.token").trim().to_owned(),
        }
    }

    pub async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: impl Into<reqwest::Body>,
    ) -> Answer {
        let method = reqwest::Method::from_bytes(method.as_bytes()).unwrap();
        let mut request = self
            .client
            .request(method, format!("{}{path}", self.base))
            .body(body);
        if !headers.iter().any(|(name, _)| *name == "authorization") {
            request = request.bearer_auth(&self.token);
        }
        for (name, value) in headers {
            request = request.header(*name, value.as_bytes());
        }
        let answer = async {
            let response = request.send().await.unwrap();
            Answer {
                status: response.status().as_u16(),
                headers: response.headers().clone(),
                body: response.bytes().await.unwrap().to_vec(),
            }
        };
        timeout(PATIENCE, answer)
            .await
            .expect("an answer comes, and ends")
    }

    pub async fn get(&self, path: &str) -> Answer {
        self.send("GET", path, &[], "").await
    }
}
