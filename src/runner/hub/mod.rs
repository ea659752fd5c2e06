//! The endpoints of the hub (the message broker) in the runner's local API for agents, under `/v1/hub/`, and those for
//! commits and state. See `docs/reference/messages.md` and `docs/reference/keys.md`.
//!
//! The runner adds the caller's placement (its assignment to this container) and epoch (that assignment's fencing token) to each
//! call, retries the call while it switches managers, and tracks which messages have reached the agent's process.
//! An agent therefore sees the loss of a manager only as a delay.

mod credit;
pub(super) mod link;
pub(super) mod names;
mod stream;

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep, timeout, timeout_at},
};

use self::{
    credit::{Settlement, Unsettled},
    names::Names,
};
use super::{
    agents::{
        activity::ActivityMeter, context::RunnerServices, health::AgentReports, placement::DesiredPlacement,
    },
    files::sync::Gate,
    liveness::lease::Lease,
};
use crate::{
    backoff::Backoff,
    http::{
        Body, Code, Problem, Request, Response, body, header,
        messages::{HubVerb, MAX_BODY_BYTES, WAIT, advise_on_size},
        params::Params,
        quota::Quota,
    },
    model::{
        PlacementId, Revision, Role, TokenId,
        hub::{
            Disposition, Fetch, FetchResult, HubCall, HubError, HubErrorKind, HubFrame, HubResponse,
            ProcessIdentity, SendResult,
            request::{FromHubResponse, HubRequest, Receive, Settle},
        },
    },
    rate_limit::{RateLimit, TokenBucket},
    task::run_blocking,
};

const PATH: &str = "/v1/hub/";
const COMMIT: &str = "/v1/commit";
const STATE: &str = "/v1/state";

/// Whether [`AgentHub::answer`] handles this path.
pub(super) fn serves(path: &str) -> bool {
    path.starts_with(PATH) || path == COMMIT || path == STATE
}

/// For how long a call is made again, beyond what it waits for by itself.
const PATIENCE: Duration = Duration::from_secs(15);

/// What the bodies of one process's calls may take at a time, in bytes.
const BODY_BYTES: u64 = 4 * MAX_BODY_BYTES as u64;

/// How many calls with a foreign token a manager is told of.
const FOREIGN_TOKENS: RateLimit = RateLimit {
    per_second: 1,
    saved: 5,
};

/// See the module.
pub(super) struct AgentHub {
    pub facilities: Arc<RunnerServices>,
    placement: PlacementId,
    started: u64,
    epoch: watch::Receiver<Revision>,
    signs: watch::Sender<AgentReports>,
    activity: ActivityMeter,
    lease: Option<Lease>,
    /// That of the last messages that have reached this runner. It is held while more are waited for: a second call that knew
    /// nothing of the first one's answer would have it taken for lost.
    cursor: Mutex<u64>,
    unsettled: Unsettled,
    bodies: Arc<Quota>,
    foreign_tokens: Mutex<TokenBucket>,
    gate: Gate,
}

impl AgentHub {
    /// Of the process of a placement that was started then. An exclusive agent has a `lease`.
    pub(super) fn new(
        facilities: Arc<RunnerServices>,
        (placement, started): (PlacementId, Duration),
        epoch: watch::Receiver<Revision>,
        signs: watch::Sender<AgentReports>,
        activity: ActivityMeter,
        lease: Option<Lease>,
        gate: Gate,
    ) -> Arc<Self> {
        Arc::new(Self {
            facilities,
            placement,
            started: crate::model::whole_millis(started),
            epoch,
            signs,
            activity,
            lease,
            cursor: Mutex::new(0),
            unsettled: Unsettled::default(),
            bodies: Quota::new(BODY_BYTES),
            foreign_tokens: Mutex::new(TokenBucket::full(FOREIGN_TOKENS)),
            gate,
        })
    }

    /// What the manager is told of this process.
    ///
    /// # Errors
    /// `Fenced` while it stands by, and `Unavailable` while it has no lease.
    pub(super) fn stamp(&self) -> Result<ProcessIdentity, HubError> {
        let epoch = *self.epoch.borrow();
        if epoch == 0 {
            return Err(HubErrorKind::Fenced
                .because("this process is on standby: wait for `GET /v1/active` to return first"));
        }
        if self.lease.as_ref().is_some_and(|lease| !lease.live()) {
            return Err(HubErrorKind::Unavailable
                .because("no manager has confirmed that this replica may act as the active replica"));
        }
        let (placement, started) = (self.placement, self.started);
        Ok(ProcessIdentity {
            placement,
            epoch,
            started,
        })
    }

    /// Has the audit told that somebody came with a token that is not this process's.
    pub(super) async fn note_foreign_token(&self) {
        let may = self
            .foreign_tokens
            .try_lock()
            .is_ok_and(|mut budget| budget.try_spend(1));
        if let Some(stamp) = self.stamp().ok().filter(|_| may) {
            let RunnerServices { hub, uplink, .. } = &*self.facilities;
            let _ = timeout(PATIENCE, hub.tell(uplink, HubFrame::ForeignToken(stamp))).await;
        }
    }

    pub(super) async fn answer(
        self: &Arc<Self>,
        request: &Request<()>,
        body: Body,
        orders: &watch::Receiver<DesiredPlacement>,
    ) -> Result<Response, Problem> {
        let (uri, headers) = (request.uri(), request.headers());
        let verb = match (
            request.method().as_str(),
            uri.path().strip_prefix(PATH).unwrap_or(uri.path()),
        ) {
            ("POST", COMMIT) => HubVerb::Commit,
            ("GET", STATE) => HubVerb::State,
            ("POST", "send") => HubVerb::Send,
            ("POST", "batch") => HubVerb::Batch,
            ("POST", "request") => HubVerb::Request,
            ("POST", "receive") => HubVerb::Receive,
            ("POST", "ack") => HubVerb::Ack,
            ("POST", "nack") => HubVerb::Nack,
            ("POST", "extend") => HubVerb::Extend,
            ("POST", "output") => HubVerb::Output,
            ("POST", "subscribe") => HubVerb::Subscribe,
            ("POST", "unsubscribe") => HubVerb::Unsubscribe,
            ("GET", "subscriptions") => {
                let (add, remove) = Default::default();
                let answer = self.call(HubCall::Subscribe { add, remove }).await?;
                return Names::of(orders).response(HubVerb::Subscribe, answer);
            }
            ("GET", "stream") => return self.stream(&Params::of(uri, &["max"])?, orders.clone()).await,
            _ => {
                return Err(Problem::new(
                    Code::NoSuchPath,
                    "no such hub endpoint: run `quorate agent-api` to list them",
                ));
            }
        };
        let params = Params::of(
            uri,
            match verb {
                HubVerb::Request => &["timeout"],
                HubVerb::State => &["key"],
                _ => &[],
            },
        )?;
        let mut room = self.bodies.share(TokenId(0), Role::Admin);
        let json = body::read(headers, body, MAX_BODY_BYTES, WAIT, &mut room)
            .await
            .map_err(advise_on_size)?;
        let is_small = json.len() <= body::SMALL_BYTES;
        let parse = move |headers: &header::HeaderMap| -> Result<HubCall, Problem> {
            let mut call = verb.call(headers, &params, &json)?;
            drop(json);
            call.check()?;
            Ok(call)
        };
        let mut call = if is_small {
            parse(headers)?
        } else {
            // The runtime's few threads also send the heartbeats.
            let headers = headers.clone();
            let parsed = run_blocking(move || parse(&headers)).await;
            parsed.map_err(|_| Problem::new(Code::Stopping, "the runner is stopping"))??
        };
        Names::of(orders).resolve(&mut call);
        if matches!(&call, HubCall::Settle(..) | HubCall::Commit(_))
            || matches!(&call, HubCall::Receive(fetch, _) if !fetch.ack.is_empty())
        {
            self.signs.send_modify(|signs| signs.settled += 1);
            self.activity.touch();
        }
        let settlement = Settlement::of(&call);
        let answer = match call {
            HubCall::Receive(fetch, wait) => self.receive(fetch, wait).await.map(HubResponse::Fetched),
            call => {
                let _in_flight = self.activity.outgoing();
                self.call(call).await
            }
        };
        // Also after an error, such as a reply to a purged request: the process has finished with these messages.
        self.unsettled.settle(&settlement);
        Names::of(orders).response(verb, answer?)
    }

    async fn receive(&self, mut fetch: Fetch, wait: Duration) -> Result<FetchResult, HubError> {
        self.activity.note_receiver();
        let (deadline, mut unknown) = (Instant::now() + wait, Vec::new());
        if self.cursor.try_lock().is_err() && !fetch.ack.is_empty() {
            // The call that waits already may wait for just these to be settled.
            let ack = Settle(std::mem::take(&mut fetch.ack), Disposition::Ack);
            unknown = self.submit(ack).await?.unknown;
        }
        let Ok(mut cursor) = timeout_at(deadline, self.cursor.lock()).await else {
            return Ok(FetchResult {
                cursor: fetch.after,
                unknown,
                ..FetchResult::default()
            });
        };
        fetch.after = fetch.after.or(Some(*cursor));
        let wait = deadline.saturating_duration_since(Instant::now());
        let mut fetched = self.submit(Receive(fetch, wait)).await?;
        *cursor = fetched.cursor.unwrap_or(*cursor);
        if !fetched.deliveries.is_empty() {
            self.activity.touch();
        }
        fetched.unknown.append(&mut unknown);
        Ok(fetched)
    }

    async fn submit<R: HubRequest<HubCall>>(&self, request: R) -> Result<R::Response, HubError> {
        R::Response::decode(self.call(request.encode()).await?)
    }

    /// Makes a call until a manager has decided it. One with a transient message is not made again where it may have had its effect.
    async fn call(&self, mut call: HubCall) -> Result<HubResponse, HubError> {
        self.gate.before_hub_call(&call).await?;
        let waits_until = Instant::now() + call.wait_mut().map_or(Duration::ZERO, |wait| *wait);
        let deadline = waits_until + PATIENCE;
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
        let (RunnerServices { hub, uplink, .. }, mut doubt) = (&*self.facilities, None);
        loop {
            if let Some(wait) = call.wait_mut() {
                *wait = waits_until.saturating_duration_since(Instant::now());
            }
            let attempt = async { hub.call(uplink, self.stamp()?, call.clone()).await };
            let late = |_| Err(HubErrorKind::Unknown.because("no manager responded in time"));
            let answer = timeout_at(deadline, attempt).await.unwrap_or_else(late);
            let (why, did_some) = match &answer {
                Err(why) => (why, false),
                Ok(HubResponse::Sent(SendResult {
                    refusal: Some(why), ..
                })) => (why, true),
                Ok(_) => return answer,
            };
            let may_have_acted = did_some || why.kind == HubErrorKind::Unknown;
            let pause = backoff.pause();
            if !why.kind.passes()
                || may_have_acted && call.has_transient()
                || Instant::now() + pause >= deadline
            {
                // An earlier attempt may still take effect, so this is no clean refusal.
                let is_clean = did_some || !why.kind.passes() && why.kind != HubErrorKind::Fenced;
                return doubt.filter(|_| !is_clean).map_or(answer, Err);
            }
            if may_have_acted {
                doubt = Some(HubErrorKind::Unknown.because(why.detail.clone()));
            }
            sleep(pause).await;
        }
    }
}
