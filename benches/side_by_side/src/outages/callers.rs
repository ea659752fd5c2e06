//! Calls to the gateways, as a load balancer that follows `/_healthz` makes them.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use http_body_util::Full;
use hyper::{
    Request,
    header::{AUTHORIZATION, HOST},
};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, timeout},
};

use crate::{
    cluster::MEMBERS,
    connect::{Endpoint, Http1},
    quorate::{excerpt, read},
};

/// A call that takes this much longer than its response should has failed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The gateways of all managers, and a caller token.
#[derive(Clone)]
pub struct Gateways {
    pub ports: [u16; MEMBERS],
    pub token: Arc<str>,
}

/// The results of the calls that were made during some work.
pub struct Calls {
    began: Instant,
    ended: Instant,
    /// When each successful call started, and when it ended.
    successes: Vec<(Instant, Instant)>,
    pub failed: usize,
}

impl Gateways {
    /// Makes a call whose response takes `seconds`, through the first healthy gateway from `first` on. It is never repeated.
    pub async fn call(&self, agent: &str, seconds: u32, first: usize) -> Result<()> {
        for turn in first..first + MEMBERS {
            let endpoint = Endpoint::plain(SocketAddr::from((
                Ipv4Addr::LOCALHOST,
                self.ports[turn % MEMBERS],
            )));
            let connect = async {
                self.get(endpoint.open_http1().await?, "/_healthz").await?;
                endpoint.open_http1().await
            };
            if let Ok(connection) = connect.await {
                let path = format!("/{agent}/{seconds}");
                return timeout(
                    TIMEOUT + Duration::from_secs(seconds.into()),
                    self.get(connection, &path),
                )
                .await?;
            }
        }
        bail!("no gateway is healthy")
    }

    async fn get(&self, mut connection: Http1, path: &str) -> Result<()> {
        let request = Request::get(path)
            .header(HOST, "localhost")
            .header(AUTHORIZATION, format!("Bearer {}", self.token));
        let (status, body) = read(connection.send_request(request.body(Full::default())?).await).await?;
        ensure!(
            status.is_success(),
            "{path} returned {status}: {}",
            excerpt(&body)
        );
        Ok(())
    }

    /// Starts a call every `period` until `work` has finished, and waits for all of them.
    pub async fn call_during(
        &self,
        (agent, seconds): (&'static str, u32),
        period: Duration,
        work: impl Future<Output = Result<()>>,
    ) -> Result<Calls> {
        let (began, mut calls, mut ticks) = (Instant::now(), JoinSet::new(), interval(period));
        let mut work = Box::pin(work);
        loop {
            tokio::select! {
                done = &mut work => break done?,
                _ = ticks.tick() => {
                    let (gateways, first, started) = (self.clone(), calls.len(), Instant::now());
                    calls.spawn(async move { gateways.call(agent, seconds, first).await.map(|()| (started, Instant::now())) });
                }
            }
        }
        let (ended, results) = (Instant::now(), calls.join_all().await);
        let count = results.len();
        let successes: Vec<_> = results.into_iter().flatten().collect();
        Ok(Calls {
            began,
            ended,
            failed: count - successes.len(),
            successes,
        })
    }
}

impl Calls {
    pub fn count(&self) -> usize {
        self.successes.len() + self.failed
    }

    /// The duration of the slowest successful call.
    pub fn slowest(&self) -> Duration {
        self.successes
            .iter()
            .map(|(started, ended)| *ended - *started)
            .max()
            .unwrap_or_default()
    }

    /// The longest time in which no call succeeded.
    pub fn longest_gap(&self) -> Duration {
        let mut times: Vec<_> = self
            .successes
            .iter()
            .map(|(_, ended)| *ended)
            .chain([self.began, self.ended])
            .collect();
        times.sort_unstable();
        times
            .windows(2)
            .map(|pair| pair[1] - pair[0])
            .max()
            .unwrap_or_default()
    }
}
