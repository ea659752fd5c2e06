//! The only client of one agent.
//!
//! A write names the process and the row that it follows. So every process is audited before it takes a write, and a request that
//! arrives late cannot change the order of the rows.

use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use quorate_client::types::MigrateRequest;
use quorate_model::Timestamp;
use rand::RngExt;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Access, CONSUMER, FRONT, LINK_NAME, REWRITER, agents_of};
use crate::checker::files::{Add, Audit, Status};
use crate::history::{Notes, OpKind};
use crate::stateful::noise;
use crate::workload::WorkloadContext;
use crate::workload::attempt::Outcome;
use crate::workload::client::{Ask, WorkloadClient};

pub(super) const BETWEEN_WRITES: Duration = Duration::from_millis(40);
const AFTER_FAILURE: Duration = Duration::from_millis(250);

/// How long a move is given before it is requested again.
const BETWEEN_MOVES: Duration = Duration::from_secs(2);

/// The longest delay of the read that accompanies each write to [`REWRITER`]. A rewrite takes about as long.
const READ_DELAY_MILLIS: u64 = 20;

/// The most words of 8 bytes in an upload. One in fifty is large, and spans several blocks of a save.
const SMALL_UPLOAD: u64 = 400;
const LARGE_UPLOAD: u64 = 20_000;

pub(super) struct Visitor<'a> {
    pub ctx: &'a WorkloadContext,
    access: &'a Access,
    pub agent: &'static str,
    pub client: WorkloadClient,
    gateway: usize,
    /// The process that was last audited.
    process: String,
}

async fn send(request: RequestBuilder) -> Result<Value> {
    let response = request.send().await?;
    // Such a response confirms none of the rows that it lists.
    ensure!(
        !response.headers().contains_key("quorate-unsaved"),
        "the agent's saves fail"
    );
    let (status, text) = (response.status(), response.text().await?);
    ensure!(status.is_success(), "{status}: {text:.300}");
    Ok(serde_json::from_str(&text)?)
}

/// Sends a request. An error is recorded as `failure`.
async fn outcome_of(request: RequestBuilder, failure: OpKind) -> Outcome {
    match send(request).await {
        Ok(value) => Outcome::ok(Some(value), Notes::default()),
        Err(error) => Outcome {
            kind: failure,
            ..Outcome::not_yet(format!("{error:#}"))
        },
    }
}

impl<'a> Visitor<'a> {
    /// One for each agent.
    pub fn all(ctx: &'a WorkloadContext, access: &'a Access) -> impl Iterator<Item = Self> {
        let agents = agents_of(access.workload);
        (0..agents.len()).map(move |number| Self {
            ctx,
            access,
            agent: agents[number],
            client: WorkloadClient::new(ctx, access.workload, &access.managers, number),
            gateway: number,
            process: String::new(),
        })
    }

    /// Writes until the run stops, and audits after each failure.
    pub async fn keep_writing(mut self) {
        let (ctx, mut row) = (self.ctx, 0);
        ctx.streaks.note(self.agent, 0, false);
        while let Some(audit) = ctx.stop.run_until_cancelled(self.audit()).await {
            let mut after = audit.rows.last().copied().unwrap_or(0);
            while !ctx.stop.is_cancelled() {
                let is_added = if self.agent == CONSUMER {
                    self.send_batch(&mut row).await
                } else {
                    tokio::join!(ctx.pace.turn(), sleep(BETWEEN_WRITES));
                    row += 1;
                    self.add(Add { row, after }).await
                };
                ctx.streaks.note(self.agent, 0, is_added);
                if !is_added {
                    break;
                }
                after = row;
            }
            self.back_off().await;
        }
    }

    /// Returns when the agent has been audited in another container.
    pub async fn move_and_audit(mut self) {
        while self.agent == CONSUMER && !self.drain().await {
            self.back_off().await;
        }
        let (agent, origin) = (self.agent, self.audit().await.directory);
        loop {
            let api = self.client.manager().api.clone();
            let migrate = async {
                match api.migrate(agent, &MigrateRequest::default()).await {
                    Ok(_) => Outcome::ok(None, Notes::default()),
                    Err(error) => Outcome::of_write(&error),
                }
            };
            self.client
                .call(Ask::new("move", agent, Value::Null), migrate)
                .await;
            self.client.turn_to_next();
            sleep(BETWEEN_MOVES).await;
            if self.audit().await.directory != origin {
                return;
            }
        }
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let gateway = &self.ctx.gateways[self.gateway % self.ctx.gateways.len()];
        let url = match self.access.workload {
            LINK_NAME => format!("{gateway}/{FRONT}/{}/{path}", self.agent),
            _ => format!("{gateway}/{}/{path}", self.agent),
        };
        self.access
            .http
            .request(method, url)
            .bearer_auth(&self.access.token)
    }

    async fn back_off(&mut self) {
        self.gateway += 1;
        sleep(AFTER_FAILURE).await;
    }

    async fn add(&mut self, add: Add) -> bool {
        let rng = &mut self.client.rng;
        let most = if rng.random_ratio(1, 50) {
            LARGE_UPLOAD
        } else {
            SMALL_UPLOAD
        };
        let upload = noise(
            &format!("{}{}", self.agent, add.row),
            0..rng.random_range(1..=most),
        );
        let delay = Duration::from_millis(rng.random_range(0..=READ_DELAY_MILLIS));
        let bystander = (self.agent == REWRITER).then(|| self.request(Method::GET, ""));
        let read = async {
            // Its response asks for a save while the file is half written. Without it, nearly all saves would fall between writes.
            if let Some(request) = bystander {
                sleep(delay).await;
                // It confirms no row, so its outcome does not matter.
                let _ = send(request).await;
            }
        };
        let path = format!("{}/{}/{}", self.process, add.after, add.row);
        let sent = outcome_of(self.request(Method::POST, &path).body(upload), OpKind::Info);
        let write = self.client.call(Ask::new("add", self.agent, json!(add)), sent);
        let (outcome, ()) = tokio::join!(write, read);
        outcome.kind == OpKind::Ok
    }

    async fn audit(&mut self) -> Audit {
        loop {
            match self.try_audit().await {
                Some(audit) => return audit,
                None => self.back_off().await,
            }
        }
    }

    async fn try_audit(&mut self) -> Option<Audit> {
        let found = send(self.request(Method::GET, "")).await.unwrap_or_default();
        // The status is read between two responses of a new process, so it has the report of that start and of no later one.
        // It is also read while nothing responds, because it keeps only the latest report.
        if found != self.process {
            self.read_status().await?;
        }
        let sent = outcome_of(self.request(Method::GET, found.as_str()?), OpKind::Fail);
        let outcome = self
            .client
            .call(Ask::new("audit", self.agent, Value::Null), sent)
            .await;
        let audit: Audit = serde_json::from_value(outcome.value?).ok()?;
        self.process.clone_from(&audit.process);
        Some(audit)
    }

    async fn read_status(&mut self) -> Option<()> {
        let (api, agent) = (self.client.manager().api.clone(), self.agent);
        let read = async {
            let replica = match api.agent(agent).await {
                Ok(view) => view.replicas.into_iter().next(),
                Err(error) => return Outcome::of_read(&error),
            };
            let Some(replica) = replica else {
                return Outcome::not_yet("it has no replica".into());
            };
            let status = Status {
                now: Timestamp::from(SystemTime::now()),
                container: replica.container_name.map(|name| name.to_string()),
                reason: replica.reason,
                went_back: replica.went_back,
            };
            Outcome::ok(Some(json!(status)), Notes::default())
        };
        let outcome = self
            .client
            .call(Ask::new("status", agent, Value::Null), read)
            .await;
        if outcome.kind != OpKind::Ok {
            self.client.turn_to_next();
        }
        outcome.value.map(drop)
    }
}
