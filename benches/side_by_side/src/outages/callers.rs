//! Calls to the gateways, as a load balancer that follows `/_healthz` makes them.

use std::time::Duration;

use anyhow::{Error, Result, bail, ensure};
use http_body_util::BodyExt;
use hyper::{Request, header::ACCEPT};
use tokio::{
    task::JoinSet,
    time::{Instant, interval, timeout},
};

use super::stage::CHAT;
use crate::{caller::Gateways, cluster::MEMBERS, connect::Http1};

/// A call that takes this much longer than its response should has failed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The results of the calls that were made during some work.
pub struct Calls {
    began: Instant,
    ended: Instant,
    /// When each successful call started, and when it ended.
    successes: Vec<(Instant, Instant)>,
    pub errors: Vec<Error>,
}

impl Gateways {
    /// Makes a call whose response takes `seconds`, through the first healthy gateway from `first` on. It is never repeated.
    pub async fn call(&self, agent: &str, seconds: u32, first: usize) -> Result<()> {
        for turn in first..first + MEMBERS {
            let endpoint = &self.endpoints[turn % MEMBERS];
            let connect = async {
                let mut probe = endpoint.open_http1().await?;
                let body = self.send(&mut probe, Request::get("/_healthz"), "").await?;
                body.collect().await?;
                endpoint.open_http1().await
            };
            if let Ok(connection) = connect.await {
                return timeout(
                    TIMEOUT + Duration::from_secs(seconds.into()),
                    self.exchange(connection, agent, seconds),
                )
                .await?;
            }
        }
        bail!("no gateway is healthy")
    }

    async fn exchange(&self, mut connection: Http1, agent: &str, seconds: u32) -> Result<()> {
        let call = format!("{seconds}/{:016x}", rand::random::<u64>());
        let (request, payload) = if agent == CHAT {
            let accept = if rand::random() {
                "text/event-stream"
            } else {
                "*/*"
            };
            let path = format!("/{agent}/{}", rand::random::<u64>());
            (Request::post(path).header(ACCEPT, accept), call.as_str())
        } else {
            (Request::get(format!("/{agent}/{call}")), "")
        };
        let body = self
            .send(&mut connection, request, payload)
            .await?
            .collect()
            .await?
            .to_bytes();
        // A stream has status 200 even if it ends with an error.
        let text = String::from_utf8_lossy(&body);
        ensure!(
            text.contains(&call),
            "an answer of {agent} ends with {:?}",
            text.trim_end().lines().last().unwrap_or_default()
        );
        Ok(())
    }

    /// Starts a call every `period`, to the agents in turn, until `work` has finished. Then it waits for all of them.
    pub async fn call_during(
        &self,
        (agents, seconds): (&[&'static str], u32),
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
                    let agent = agents[first % agents.len()];
                    calls.spawn(async move { gateways.call(agent, seconds, first).await.map(|()| (started, Instant::now())) });
                }
            }
        }
        let (ended, results) = (Instant::now(), calls.join_all().await);
        Ok(Calls {
            began,
            ended,
            successes: results.iter().flatten().copied().collect(),
            errors: results.into_iter().filter_map(Result::err).collect(),
        })
    }
}

impl Calls {
    pub fn count(&self) -> usize {
        self.successes.len() + self.errors.len()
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
