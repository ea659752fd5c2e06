//! Shows `sync` with `examples/guestbook`: a visitor keeps writing through the gateways, and then looks for each acknowledged entry.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use reqwest::{Method, Response};
use tokio::time::{Instant, sleep};

use super::{
    python::Python,
    stage::Stage,
    steps::{AGENT, STEP, check},
};
use crate::client::Client;

pub(super) const SOURCE: &str = include_str!("../../../../examples/guestbook/app.py");
const SETTINGS: &str = include_str!("../../../../examples/guestbook/quorate.toml");

const BETWEEN_CALLS: Duration = Duration::from_millis(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs `quorate deploy` on the example, through this manager.
pub(super) async fn deploy(stage: &Stage, manager: u64, python: &Python) -> io::Result<()> {
    let project = stage.project_dir("guestbook");
    fs::create_dir(&project)?;
    fs::write(project.join("app.py"), SOURCE)?;
    fs::write(project.join("quorate.toml"), SETTINGS)?;
    let flags = ["--name", AGENT, "--", &python.program, "-I", "app.py"];
    stage.deploy(&project, [manager], &flags).await
}

/// The only caller of the guest book.
pub(super) struct Visitor {
    http: reqwest::Client,
    /// The guest book's URL at each gateway. The first is in use.
    urls: Vec<String>,
    sent: u64,
    acknowledged: Vec<String>,
}

impl Visitor {
    /// Returns when the guest book has acknowledged its first entry.
    pub async fn arrive(client: &Client) -> io::Result<Self> {
        let gateways = client.gateway().await.map_err(io::Error::other)?.listeners;
        check(!gateways.is_empty(), "no manager has a gateway")?;
        // The system's resolver can crash a static binary.
        let http =
            reqwest::Client::builder().resolve("localhost", SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        let mut visitor = Self {
            http: http
                .no_proxy()
                .timeout(CALL_TIMEOUT)
                .build()
                .map_err(io::Error::other)?,
            urls: gateways
                .iter()
                .map(|gateway| format!("{}/{AGENT}/", gateway.url))
                .collect(),
            sent: 0,
            acknowledged: Vec::new(),
        };
        visitor.insist(Self::write).await?;
        println!("      a visitor keeps adding entries at {}", visitor.urls[0]);
        Ok(visitor)
    }

    /// Writes while `faults` runs, and then checks that no acknowledged entry is missing.
    pub async fn write_during(mut self, faults: impl Future<Output = io::Result<()>>) -> io::Result<()> {
        tokio::select! {
            result = faults => result?,
            never = self.keep_writing() => match never {},
        }
        let entries = self.insist(Self::read).await?;
        let total = self.acknowledged.len();
        let missing = self
            .acknowledged
            .iter()
            .filter(|entry| !entries.contains(*entry))
            .count();
        check(
            missing == 0,
            &format!("{missing} of {total} acknowledged entries are missing"),
        )?;
        println!(
            "      the guest book has all {total} acknowledged entries: {}",
            self.urls[0]
        );
        Ok(())
    }

    async fn keep_writing(&mut self) -> Infallible {
        loop {
            // Calls fail while the guest book moves. Such an entry may or may not be stored, so it is not looked for.
            let _ = self.write().await;
            sleep(BETWEEN_CALLS).await;
        }
    }

    /// Repeats a call until it succeeds.
    async fn insist<T>(&mut self, call: impl AsyncFn(&mut Self) -> reqwest::Result<T>) -> io::Result<T> {
        let end = Instant::now() + STEP;
        loop {
            match call(self).await {
                Ok(result) => return Ok(result),
                Err(error) if Instant::now() > end => {
                    let what = format!("waited {STEP:?} for the guest book; the last call failed: {error}");
                    return Err(io::Error::other(what));
                }
                Err(_) => sleep(BETWEEN_CALLS).await,
            }
        }
    }

    async fn write(&mut self) -> reqwest::Result<()> {
        self.sent += 1;
        let entry = format!("visit {}", self.sent);
        self.call(Method::POST, entry.clone()).await?;
        self.acknowledged.push(entry);
        Ok(())
    }

    async fn read(&mut self) -> reqwest::Result<BTreeSet<String>> {
        self.call(Method::GET, String::new()).await?.json().await
    }

    /// After a failure, the next call goes to another gateway.
    async fn call(&mut self, method: Method, body: String) -> reqwest::Result<Response> {
        let response = self.http.request(method, &self.urls[0]).body(body).send().await;
        response
            .and_then(Response::error_for_status)
            .inspect_err(|_| self.urls.rotate_left(1))
    }
}
