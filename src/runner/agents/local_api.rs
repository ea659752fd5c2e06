//! The local API of one agent: who it is, signs of life, its configs, secrets and checkpoint, the hub, and other agents. `docs/reference/local-api.md` has the calls.
//!
//! Each process has a listener and a token of its own, so no agent can use up another one's connections. Both end with the
//! process, and an exclusive agent is refused while its runner holds no lease.

use std::{
    ffi::OsString,
    io,
    net::{IpAddr, Ipv4Addr},
    os::unix::fs::lchown,
    path::Path,
    sync::Arc,
    time::Duration,
};

use serde_json::json;
use subtle::ConstantTimeEq;
use tokio::{
    net::TcpListener,
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    health::{AgentReports, seconds},
    placement::DesiredPlacement,
    record::Record,
};
use crate::{
    files::checkpoint::CheckpointFile,
    http::{
        self, Body, Code, Hosts, IntoResponse, Json, Limits, Listener, Problem, Request, Response, Serve,
        StatusCode, Transport, UnixSocket, header,
        params::{Params, refused},
        path::name_in,
        precondition::{self, etag},
    },
    hub::{self, AgentHub, names::Names},
    isolation::account::Account,
    liveness::lease::Lease,
    model::{Blob, InputKey, LocalApi, Revision},
    process::program::AgentIdentity,
    streams::proxy::{self, Endpoint},
};

/// The limit on one process's connections. Each request that waits for its reply needs one.
const CONNECTIONS: usize = 512;

/// How long a request for a later version waits.
const WATCH: Duration = Duration::from_secs(30);

/// The longest that an agent may be busy without saying so again, in seconds.
const BUSY: u32 = 24 * 3600;

const CONFIGS: &str = "/v1/configs/";
const SECRETS: &str = "/v1/secrets/";

/// Listens for a process, where it was told before if it was; gives the variables that tell it. Blocks.
///
/// # Errors
/// When the socket or the port can't be had.
pub(crate) fn listen(
    kind: LocalApi,
    memory: &Path,
    owner: Option<Account>,
    record: &mut Record,
) -> io::Result<(Listener, [(String, OsString); 2])> {
    let (listener, place) = match kind {
        LocalApi::Socket => {
            let path = memory.join("api.sock");
            let socket = UnixSocket::bind(&path)?;
            lchown(&path, owner.map(|owner| owner.user), None)?;
            (Listener::Unix(socket), ("QUORATE_API_SOCKET".into(), path.into()))
        }
        LocalApi::Loopback => {
            let socket = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, record.port))?;
            socket.set_nonblocking(true)?;
            let address = socket.local_addr()?;
            record.port = address.port();
            let listener = Listener::Tcp(TcpListener::from_std(socket)?, Transport::Plain(Hosts::default()));
            (
                listener,
                ("QUORATE_API_URL".into(), format!("http://{address}").into()),
            )
        }
    };
    Ok((
        listener,
        [place, ("QUORATE_API_TOKEN".into(), record.token.clone().into())],
    ))
}

/// The reason why an agent is asked to save a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckpointReason {
    /// The next periodic checkpoint is due.
    Periodic,
    /// The process is being stopped.
    Last,
}

/// What answers one process.
pub(crate) struct AgentApi {
    pub who: AgentIdentity,
    /// The epoch that it acts under; zero while it stands by.
    pub epoch: watch::Receiver<Revision>,
    pub token: String,
    pub orders: watch::Receiver<DesiredPlacement>,
    pub signs: watch::Sender<AgentReports>,
    /// Of an exclusive agent.
    pub lease: Option<Lease>,
    pub checkpoint: Arc<CheckpointFile>,
    pub hub: Arc<AgentHub>,
    pub endpoint: Arc<Endpoint>,
    /// Set until it begins to save the next one.
    pub wanted: watch::Sender<Option<CheckpointReason>>,
}

impl Serve for AgentApi {
    type Guard = ();

    fn let_in(&self, _: Option<IpAddr>) -> Option<()> {
        Some(())
    }

    async fn answer(&self, request: Request) -> Response {
        let mut response = self.route(request).await.into_response();
        response
            .headers_mut()
            .insert("quorate-epoch", self.epoch().into());
        response
    }
}

impl AgentApi {
    /// Serves until `end`.
    pub(crate) async fn serve(self, listener: Listener, end: CancellationToken) {
        let limits = Limits {
            connections: CONNECTIONS,
            drain: Duration::from_millis(200),
            ..Limits::default()
        };
        http::serve(listener, limits, self, end).await;
    }

    async fn route(&self, request: Request) -> Result<Response, Problem> {
        let (head, body) = request.into_parts();
        let mut request = Request::from_parts(head, ());
        self.admit(&request).await?;
        if request.uri().path().starts_with(proxy::PATH) {
            Names::of(&self.orders).resolve_callee(&mut request)?;
            return self.endpoint.call(&self.hub, request, body).await;
        }
        let uri = request.uri();
        match (request.method().as_str(), uri.path()) {
            ("GET", "/v1/self") => return Ok(self.describe()),
            ("GET", "/v1/active") => return Ok(self.until_active().await),
            ("GET", "/v1/checkpoint") => return self.read_checkpoint().await,
            ("GET", "/v1/checkpoint/wanted") => return Ok(self.until_wanted().await),
            ("PUT", "/v1/checkpoint") => return self.save_checkpoint(&request, body).await,
            (_, path) if hub::serves(path) => {
                return self.hub.answer(&request, body, &self.orders).await;
            }
            ("GET", path) if path.starts_with(CONFIGS) => {
                return self
                    .input(InputKey::Config(name_in(uri, CONFIGS)?), &request)
                    .await;
            }
            ("GET", path) if path.starts_with(SECRETS) => {
                return self
                    .input(InputKey::Secret(name_in(uri, SECRETS)?), &request)
                    .await;
            }
            ("POST", "/v1/ready") => self.signs.send_modify(|signs| signs.ready = true),
            ("POST", "/v1/heartbeat") => self.signs.send_modify(|signs| signs.heartbeats += 1),
            ("POST", "/v1/busy") => {
                let asked = Params::of(uri, &["seconds"])?
                    .parse("seconds", "a number")?
                    .filter(|asked| *asked <= BUSY);
                let asked =
                    asked.ok_or_else(|| refused(format!("`seconds` is required and must be 0 to {BUSY}")))?;
                let until = Instant::now() + seconds(asked);
                self.signs.send_modify(|signs| signs.busy_until = Some(until));
                self.endpoint.activity.busy_until(until);
            }
            _ => {
                return Err(Problem::new(
                    Code::NoSuchPath,
                    "no such endpoint: run `quorate agent-api` to list them",
                ));
            }
        }
        Ok(StatusCode::NO_CONTENT.into_response())
    }

    async fn admit(&self, request: &Request<()>) -> Result<(), Problem> {
        let given = request.headers().get(header::AUTHORIZATION);
        let given = given.and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        if !given.is_some_and(|given| given.ct_eq(self.token.as_bytes()).into()) {
            if given.is_some() {
                self.hub.note_foreign_token().await;
            }
            return Err(Problem::new(
                Code::Unauthenticated,
                "the agent's API token is missing or wrong: send `Authorization: Bearer $QUORATE_API_TOKEN`",
            ));
        }
        // A runner that has just taken the agent up gets its lease within a moment.
        if let Some(lease) = &self.lease
            && timeout(Duration::from_secs(1), lease.begun()).await.is_err()
        {
            return Err(Problem::new(
                Code::NoSession,
                "no manager has confirmed that this replica may act as the active replica",
            ));
        }
        Ok(())
    }

    fn epoch(&self) -> Revision {
        *self.epoch.borrow()
    }

    /// Answers once the process is the replica, and has its latest checkpoint.
    async fn until_active(&self) -> Response {
        self.signs
            .send_if_modified(|signs| !std::mem::replace(&mut signs.stands_by, true));
        let mut epochs = self.epoch.clone();
        let acts = timeout(WATCH, epochs.wait_for(|epoch| *epoch != 0)).await;
        if acts.is_ok_and(|acts| acts.is_ok()) {
            return self.describe();
        }
        StatusCode::NOT_MODIFIED.into_response()
    }

    async fn until_wanted(&self) -> Response {
        let mut wanted = self.wanted.subscribe();
        if timeout(WATCH, wanted.wait_for(Option::is_some)).await.is_err() {
            return StatusCode::NOT_MODIFIED.into_response();
        }
        Json(json!({"last": self.settle(CheckpointReason::Last)})).into_response()
    }

    /// Takes a request back, and says whether there was that one. A periodic one is met by a write. The last one is met by being
    /// told: a write that was under way before has not got the last state.
    fn settle(&self, request: CheckpointReason) -> bool {
        self.wanted
            .send_if_modified(|wanted| wanted.take_if(|wanted| *wanted == request).is_some())
    }

    async fn read_checkpoint(&self) -> Result<Response, Problem> {
        let provided = self.checkpoint.read().await;
        let provided = provided
            .map_err(|why| Problem::new(Code::NoSession, format!("the checkpoint is unavailable: {why}")))?;
        let (version, file, bytes) =
            provided.ok_or_else(|| Problem::new(Code::NotFound, "this replica has no checkpoint"))?;
        Ok(([(header::ETAG, etag(version))], http::body::of_file(file, bytes)).into_response())
    }

    async fn save_checkpoint(&self, request: &Request<()>, body: Body) -> Result<Response, Problem> {
        let (epoch, condition) = (self.epoch(), precondition::for_write(request.headers())?);
        if epoch == 0 {
            return Err(Problem::new(
                Code::Fenced,
                "this process is on standby: wait for `GET /v1/active` to return first",
            ));
        }
        if self.orders.borrow().spec.has_state_dir() {
            let detail =
                "this agent's checkpoint is its state directory: write to `$QUORATE_STATE_DIR` instead";
            return Err(Problem::new(Code::InvalidRequest, detail));
        }
        http::body::expect_identity(request.headers())?;
        let length = request.headers().get(header::CONTENT_LENGTH);
        let announced = length.and_then(|length| length.to_str().ok()?.parse().ok());
        if let Some(announced) = announced.filter(|bytes| *bytes > 0) {
            Blob::check_size(announced).map_err(|why| Problem::new(Code::TooLarge, why))?;
        }
        self.settle(CheckpointReason::Periodic);
        let version = self
            .checkpoint
            .save(epoch, &condition, body.into_data_stream())
            .await?;
        self.signs.send_modify(|signs| signs.checkpoints += 1);
        Ok(([(header::ETAG, etag(version))], Json(json!({"version": version}))).into_response())
    }

    fn describe(&self) -> Response {
        let (who, order) = (self.who, self.orders.borrow());
        let mailbox = order.spec.mailbox.as_deref().copied().unwrap_or_default();
        let mut about = json!({
            "agent": order.spec.name,
            "id": who.replica.agent,
            "replica": who.replica.ordinal,
            "replicas": order.spec.replicas,
            "placement": who.placement,
            "container": who.container,
            "epoch": self.epoch(),
            "generation": order.generation,
            "max_connections": CONNECTIONS,
            "ack_seconds": mailbox.ack_seconds,
            "max_attempts": mailbox.max_attempts,
        });
        if let Some(retry) = &order.spec.retry {
            about["retry"] = json!(retry);
        }
        Json(about).into_response()
    }

    /// The value of a config or secret; with `after`, once there is a later version than that.
    async fn input(&self, key: InputKey, request: &Request<()>) -> Result<Response, Problem> {
        let after: Option<Revision> = Params::of(request.uri(), &["after"])?.parse("after", "a version")?;
        let key = Names::of(&self.orders).input(key);
        let mut orders = self.orders.clone();
        let is_news = |order: &DesiredPlacement| {
            order
                .inputs
                .get(&key)
                .is_none_or(|value| Some(value.version) > after)
        };
        let Ok(Ok(order)) = timeout(WATCH, orders.wait_for(is_news)).await else {
            return Ok(StatusCode::NOT_MODIFIED.into_response());
        };
        let absent = || {
            Problem::new(
                Code::NotFound,
                format!("{key} is not in this agent's spec, or does not exist"),
            )
        };
        let value = order.inputs.get(&key).ok_or_else(absent)?;
        Ok(([(header::ETAG, etag(value.version))], value.bytes.clone()).into_response())
    }
}
