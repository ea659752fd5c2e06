//! `quorate runner-mcp-bridge PROGRAM ARGS…` serves an MCP server that uses standard input and output over streamable HTTP.
//!
//! The runner starts it in place of the program of an `mcp-stdio` agent. It therefore has the agent's user, limits and log, and
//! survives a restart of the runner. It listens on the agent's socket.
//!
//! A server with sessions (up to revision 2025-11-25) has one client, so each session gets a process of its own. The stateless
//! requests of revision 2026-07-28 get one for each caller, because such a server may keep anything in its memory. Before it listens,
//! the bridge starts the server once and waits for its answer to a `ping`, so that a server that cannot start fails its deploy.

mod callers;
mod processes;
mod replies;
mod routes;
mod server;
mod sessions;
mod stateless;

use std::{
    convert::Infallible,
    env,
    ffi::OsString,
    io,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{runtime::Builder, time::sleep};
use tokio_util::sync::CancellationToken;

use self::{
    callers::Callers,
    replies::{INVALID_REQUEST, PARSE_ERROR, Rejection},
    server::{Program, Server},
    sessions::Sessions,
};
use crate::{
    http::{
        self, IntoResponse, Limits, Listener, Request, Response, Serve, StatusCode, UnixSocket, json_text,
        proxy::GATEWAY_IDLE, quota::Quota,
    },
    model::{Role, TokenId},
};

/// The hidden subcommand that leads here.
pub const SUBCOMMAND: &str = "runner-mcp-bridge";

/// The size limit of a message in either direction.
const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// The time between two searches for idle processes.
const SWEEP: Duration = Duration::from_secs(5);

const SESSION: &str = "mcp-session-id";

/// The header in which every proxy names the caller. An anonymous one has none.
const CALLER: &str = "quorate-caller";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Serves the program that `args` name, and returns the exit code.
pub fn run(args: impl Iterator<Item = OsString>) -> u8 {
    let runtime = Builder::new_current_thread().enable_all().build();
    let served = runtime.and_then(|runtime| runtime.block_on(serve(Program(args.collect()))));
    served.unwrap_or_else(|error| {
        eprintln!("quorate: cannot run the MCP server: {error}");
        super::exec::CANNOT_RUN as u8
    })
}

async fn serve(program: Program) -> io::Result<u8> {
    let socket = env::var_os("QUORATE_LISTEN_SOCKET")
        .ok_or_else(|| io::Error::other("QUORATE_LISTEN_SOCKET is not set"))?;
    if let Some(code) = program.try_out().await? {
        eprintln!("quorate: the MCP server exited before it answered a request");
        return Ok(code.max(1));
    }
    let bridge = Arc::new(Bridge {
        program,
        callers: Callers::default(),
        sessions: Sessions::default(),
        // One client may use half of a quota, and all requests count as one client.
        bodies: Quota::new(4 * MAX_MESSAGE_BYTES as u64),
    });
    let listener = Listener::Unix(UnixSocket::bind(socket)?);
    // Every caller is a proxy, which enforces its own timeout and then closes the connection.
    let limits = Limits {
        idle: GATEWAY_IDLE,
        ..Limits::default()
    };
    tokio::select! {
        () = http::serve(listener, limits, Service(bridge.clone()), CancellationToken::new()) => Ok(0),
        never = bridge.expire() => match never {},
    }
}

struct Bridge {
    program: Program,
    callers: Callers,
    sessions: Sessions,
    bodies: Arc<Quota>,
}

/// The bridge as an HTTP service.
#[derive(Clone)]
struct Service(Arc<Bridge>);

impl Serve for Service {
    type Guard = ();

    fn let_in(&self, _: Option<IpAddr>) -> Option<()> {
        Some(())
    }

    async fn answer(&self, request: Request) -> Response {
        self.0
            .route(request)
            .await
            .unwrap_or_else(IntoResponse::into_response)
    }
}

impl Bridge {
    async fn route(&self, request: Request) -> Result<Response, Rejection> {
        let (head, body) = request.into_parts();
        if !matches!(head.uri.path(), "/" | "/mcp" | "/mcp/") {
            return Err(Rejection::new(
                StatusCode::NOT_FOUND,
                INVALID_REQUEST,
                "the MCP endpoint is `/mcp`",
            ));
        }
        let session = head
            .headers
            .get(SESSION)
            .map(|id| id.to_str().unwrap_or_default());
        match (head.method.as_str(), session) {
            ("POST", _) => {}
            ("GET", Some(id)) => return self.sessions.listen(id),
            ("DELETE", Some(id)) => return self.sessions.end(id),
            _ => {
                let why = "use `POST`, or `GET` or `DELETE` with `Mcp-Session-Id`";
                return Err(Rejection::new(
                    StatusCode::METHOD_NOT_ALLOWED,
                    INVALID_REQUEST,
                    why,
                ));
            }
        }
        let mut share = self.bodies.share(TokenId(0), Role::Admin);
        let body =
            match http::body::read(&head.headers, body, MAX_MESSAGE_BYTES, GATEWAY_IDLE, &mut share).await {
                Ok(body) => body,
                Err(problem) => return Ok(problem.into_response()),
            };
        let message = str::from_utf8(&body)
            .ok()
            .filter(|text| json_text::find(text, &["jsonrpc"]).is_some());
        let why = "the body must be one JSON-RPC message; batches are not supported";
        let message = json_text::on_one_line(message.ok_or(Rejection::new(
            StatusCode::BAD_REQUEST,
            PARSE_ERROR,
            why,
        ))?);
        let caller = head.headers.get(CALLER).and_then(|caller| caller.to_str().ok());
        let answered = match (session, json_text::string(&message, &["method"]).as_deref()) {
            (Some(id), _) => self.sessions.post(id, &message).await,
            (None, Some("initialize")) => {
                self.callers.end_if_useless(caller);
                self.sessions.begin(|| self.new_server(), &message).await
            }
            // A client then falls back to `initialize`, and its session gives it a process that lasts.
            (None, Some("server/discover")) if caller.is_none() => Err(Rejection::new(
                StatusCode::BAD_REQUEST,
                INVALID_REQUEST,
                "a caller without a token needs a session: send `initialize`",
            )),
            (None, _) => {
                let server = || self.callers.server(caller, || self.new_server());
                stateless::post(server, &head.headers, &message).await
            }
        };
        answered.map_err(|rejection| rejection.of(&message))
    }

    fn new_server(&self) -> Result<Arc<Server>, Rejection> {
        let started = self.program.start();
        started.map_err(|error| Rejection::failed(format!("cannot start the MCP server: {error}")))
    }

    /// Stops the processes that have been idle for long.
    async fn expire(&self) -> Infallible {
        loop {
            sleep(SWEEP).await;
            self.sessions.expire();
            self.callers.expire();
        }
    }
}
