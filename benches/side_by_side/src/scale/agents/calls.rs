//! Calls of the API in great number, over one HTTP/2 connection to each manager.
//!
//! A call that a manager has no room or no quorum for is repeated. It has no idempotency key, as managers would keep an
//! answer for each, and that memory would count as the agents'. The refusal of a repeat tells that the first one worked.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, anyhow, bail};
use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    cluster::{MEMBERS, Target},
    progress::Progress,
    quorate::{Quorate, QuorateClient, excerpt},
};

/// What agents are to run. Nobody starts it.
pub const COMMAND: &str = "/usr/local/bin/agent";

/// For how long one call is repeated, and the pause before each repeat.
const INSIST: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(100);

/// Between two counts that are shown.
const SHOW: Duration = Duration::from_millis(500);

/// Answers after which the same call may work.
const FOR_NOW: [StatusCode; 3] = [
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
];

/// A call that changes something.
pub struct Change {
    method: Method,
    path: String,
    body: Bytes,
    /// The code with which it is refused when it has been made already.
    made: Option<&'static str>,
}

impl Change {
    /// Deploys an agent with this spec.
    pub fn deploy(spec: &serde_json::Value) -> Self {
        Self {
            method: Method::POST,
            path: "agents".to_owned(),
            body: spec.to_string().into(),
            made: Some("already_exists"),
        }
    }

    /// Deletes an agent.
    pub fn delete(agent: &str) -> Self {
        Self {
            method: Method::DELETE,
            path: format!("agents/{agent}"),
            body: Bytes::new(),
            made: Some("not_found"),
        }
    }

    /// Does `cordon` or `uncordon` to a container.
    pub fn of_container(container: &str, verb: &str) -> Self {
        Self {
            method: Method::POST,
            path: format!("containers/{container}/{verb}"),
            body: Bytes::new(),
            made: None,
        }
    }
}

/// One client of one manager.
pub struct Caller {
    client: QuorateClient,
    /// How often it had to repeat a call.
    repeats: u64,
}

impl Caller {
    fn new(client: QuorateClient) -> Self {
        Self { client, repeats: 0 }
    }

    /// Connects to a member.
    ///
    /// # Errors
    /// It takes no connection.
    pub async fn of(target: &Quorate, member: usize) -> Result<Self> {
        let client = target.connect(member, 1).await?.pop();
        client.map(Self::new).context("no client")
    }

    /// Makes a change.
    ///
    /// # Errors
    /// It is refused for good, or for too long.
    pub async fn make(&mut self, change: &Change) -> Result<()> {
        let before = self.repeats;
        let (status, body) = self.insist(&change.method, &change.path, &change.body).await?;
        let was_made = || {
            let problem: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            self.repeats > before && change.made.is_some_and(|code| problem["code"] == code)
        };
        if status.is_success() || was_made() {
            return Ok(());
        }
        bail!(
            "{} {} was answered {status}: {}",
            change.method,
            change.path,
            excerpt(&body)
        )
    }

    /// Reads something; none where it is not found.
    ///
    /// # Errors
    /// It is refused for good or for too long, or the answer has another shape.
    pub async fn read<T: DeserializeOwned>(&mut self, path: &str) -> Result<Option<T>> {
        match self.insist(&Method::GET, path, &Bytes::new()).await? {
            (StatusCode::OK, body) => {
                serde_json::from_slice(&body).with_context(|| format!("{path} has another shape"))
            }
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (status, body) => bail!("GET {path} was answered {status}: {}", excerpt(&body)),
        }
    }

    async fn insist(&mut self, method: &Method, path: &str, body: &Bytes) -> Result<(StatusCode, Bytes)> {
        let deadline = Instant::now() + INSIST;
        loop {
            let asked = timeout_at(deadline, self.client.ask(method.clone(), path, body.clone())).await;
            let reason = match asked.context("no answer").flatten() {
                Ok((status, body)) if FOR_NOW.contains(&status) => anyhow!("{status}: {}", excerpt(&body)),
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            if Instant::now() + PAUSE >= deadline {
                return Err(reason.context(format!("{method} {path} did not work within {INSIST:?}")));
            }
            self.repeats += 1;
            sleep(PAUSE).await;
        }
    }
}

/// Clients of all three managers, connected.
pub struct Crowd(Vec<Caller>);

impl Crowd {
    /// Connects about `clients`, the same number to each manager.
    ///
    /// # Errors
    /// A manager takes no connection.
    pub async fn of(target: &Quorate, clients: usize) -> Result<Self> {
        let each = clients.div_ceil(MEMBERS);
        let mut members = Vec::with_capacity(MEMBERS);
        for member in 0..MEMBERS {
            members.push(target.connect(member, each).await?);
        }
        // In turns, so that a few changes go through all managers, too.
        let turns = (0..each * MEMBERS).filter_map(|turn| members[turn % MEMBERS].pop());
        Ok(Self(turns.map(Caller::new).collect()))
    }

    /// Makes the change of each number, and gives how often a call had to be repeated.
    ///
    /// # Errors
    /// One is refused for good, or for too long.
    pub async fn make(
        self,
        numbers: Range<usize>,
        change: impl Fn(usize) -> Change + Send + Sync + 'static,
        progress: &Progress,
    ) -> Result<u64> {
        let (next, change) = (Arc::new(AtomicUsize::new(numbers.start)), Arc::new(change));
        let mut callers = JoinSet::new();
        for mut caller in self.0.into_iter().take(numbers.len()) {
            let (next, change, end) = (next.clone(), change.clone(), numbers.end);
            callers.spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= end {
                        return anyhow::Ok(caller.repeats);
                    }
                    caller.make(&change(number)).await?;
                }
            });
        }
        let mut repeats = 0;
        loop {
            match timeout(SHOW, callers.join_next()).await {
                Ok(Some(ended)) => repeats += ended.context("a client panicked")??,
                Ok(None) => return Ok(repeats),
                Err(_) => {
                    let begun = next.load(Ordering::Relaxed).min(numbers.end) - numbers.start;
                    progress.counting("calls", begun, numbers.len());
                }
            }
        }
    }
}
