//! `…/exec` of agents and containers: a WebSocket to a command that runs there. `docs/reference/api.md` has the messages.
//!
//! The audit says who asked and where, before anything runs. It has no arguments, which may be secrets. The command is
//! killed when its client goes or falls silent, when the client's token ends, and when this manager stops.

use std::time::Duration;

use axum::{
    extract::{Request, State},
    response::Response,
};
use bytes::Bytes;
use futures::{
    SinkExt, StreamExt,
    stream::{SplitSink, SplitStream},
};
use serde_json::Value;
use tokio::{
    io::{ReadHalf, WriteHalf, split},
    sync::watch,
    time::{Interval, interval, sleep, timeout},
};
use tokio_tungstenite::tungstenite::Message;

use super::screen::{self, RequestedSize};
use crate::{
    App, Routes,
    access::auth::Caller,
    agents::read::replica_named,
    http::{
        Code, Problem,
        websocket::{self, WebSocket},
    },
    model::{
        Agent, Container, ContainerId, ExecInput, ExecOutput, MAX_STREAM_FRAME_BYTES, Name, PlacementId,
        StreamService, TerminalSize,
    },
    openapi::parameters::OfReplica,
    request::{
        context::RequestContext,
        quotas,
        resource::{self, Named},
        watch::KEEP_ALIVE,
    },
    security::Action,
    task::spawn_boxed,
    wire::{FramedReader, streams::Stream, write_frame},
};

/// How long a client may answer no ping.
const SILENCE: Duration = Duration::from_secs(120);

/// Between two looks at the caller's token.
const LOOK: Duration = Duration::from_secs(1);

const LOST: &str = "the connection to the container was lost; the command's exit status is unknown";

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: in_agent, in_container)
}

/// Run a command alongside a replica
///
/// The command runs as the replica's user and in its environment. If a service's replica has crashed, it runs in its kept files,
/// which are then saved. This endpoint is a WebSocket.
#[utoipa::path(get, path = "/api/v1/agents/{name}/exec", tag = "agents",
    operation_id = "agents.exec", security(("token" = ["operator"])),
    params(("name" = Name, Path, description = "name or id"), OfReplica),
    responses(
        (status = 101, description = "The WebSocket is open"),
        (status = 404, description = "`not_found`: there is no such agent or replica"),
        (status = 409, description = "`busy`: the replica has neither a process nor files in a container"),
        (status = 426, description = "`upgrade_required`: the request is not a WebSocket upgrade"),
        (status = 503, description = "`no_session`: the runner is not connected; `stream_failed`: the runner could not be reached"),
    ))]
pub(super) async fn in_agent(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit_scoped(request, Action::Write).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["replica"])?;
    let view = app.view(&params).await?;
    let replica = replica_named(&view, &name, &params)?;
    let agent = resource::named::<Agent>(&view, &name)?;
    let object = format!("{}/{}", agent.spec.name, replica.id.ordinal);
    let Some(placement) = replica
        .active
        .filter(|one| !one.is_terminal() || view.state.is_repairable(one))
    else {
        return Err(Problem::new(
            Code::Busy,
            format!("`{object}` has no process: {}", replica.reason),
        ));
    };
    // During a rollout, the process may still have an earlier spec.
    let spec = view.state.spec_of(&placement).unwrap_or(&agent.spec);
    view.state.check_exec(&view.scope, spec)?;
    let audited = app.note_request(&call, "agents.exec", Some(&object));
    open(app, call, audited, placement.container, Some(placement.id)).await
}

/// Run a command in a container
///
/// The command runs as the runner's user. This endpoint is a WebSocket.
#[utoipa::path(get, path = "/api/v1/containers/{name}/exec", tag = "containers",
    operation_id = "containers.exec", security(("token" = ["admin"])),
    params(("name" = Name, Path, description = "name or id")),
    responses(
        (status = 101, description = "The WebSocket is open"),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 426, description = "`upgrade_required`: the request is not a WebSocket upgrade"),
        (status = 503, description = "`no_session`: the runner is not connected; `stream_failed`: the runner could not be reached"),
    ))]
pub(super) async fn in_container(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Admin).await?;
    let name: Name = call.name_in(Container::AT)?;
    let params = call.params(&[])?;
    let container = resource::named::<Container>(&app.view(&params).await?, &name)?.clone();
    let audited = app.note_request(&call, "containers.exec", Some(&container.name));
    open(app, call, audited, container.id, None).await
}

async fn open(
    app: App,
    call: RequestContext,
    audited: impl Future<Output = Result<(), Problem>>,
    container: ContainerId,
    placement: Option<PlacementId>,
) -> Result<Response, Problem> {
    let (response, socket) = websocket::accept(&call.parts, MAX_STREAM_FRAME_BYTES / 2)?;
    let place = quotas::share(&app.quotas().streams, &call.caller, 1, "streams")?;
    let stream = app
        .streams()
        .open(container, StreamService::Exec(placement))
        .await?;
    audited.await?;
    let caller = call.caller.clone();
    spawn_boxed(async move {
        let _place = place;
        if let Some(socket) = socket.await {
            relay(&app, &caller, socket, stream).await;
        }
    });
    Ok(response)
}

async fn relay(app: &App, caller: &Caller, socket: WebSocket, stream: Stream) {
    let ((mut to_client, mut from_client), (from_runner, to_runner)) = (socket.split(), split(stream));
    let unwelcome = async {
        while app.still_welcome(caller, &app.consensus().objects()) {
            sleep(LOOK).await;
        }
    };
    let (screen_size, requested) = watch::channel(None);
    let link = Downstream {
        runner: FramedReader::new(from_runner, MAX_STREAM_FRAME_BYTES),
        client: &mut to_client,
        pings: interval(KEEP_ALIVE),
    };
    let last = tokio::select! {
        last = downstream(app, link, requested) => last.unwrap_or_else(ExecOutput::Error),
        why = upstream(&mut from_client, to_runner, screen_size) => ExecOutput::Error(why),
        () = unwelcome => ExecOutput::Error("the token expired or was revoked, and the command was killed".into()),
        () = app.stopping() => ExecOutput::Error("the manager is stopping, and the command was killed".into()),
    };
    let farewell = async {
        to_client
            .send(Message::text(serde_json::json!(last).to_string()))
            .await?;
        to_client.close().await?;
        // A connection that is closed with input unread takes the last messages with it.
        from_client.count().await;
        Ok::<_, tokio_tungstenite::tungstenite::Error>(())
    };
    // A client that has gone needs no last word.
    let _ = timeout(KEEP_ALIVE, farewell).await;
}

/// The direction from the runner to the client.
pub(super) struct Downstream<'a> {
    runner: FramedReader<ReadHalf<Stream>>,
    client: &'a mut SplitSink<WebSocket, Message>,
    pings: Interval,
}

impl Downstream<'_> {
    /// Returns the command's next output or its last message, or `None` when a ping is due. It is cancel safe.
    pub async fn next(&mut self) -> Option<ExecOutput> {
        loop {
            tokio::select! {
                _ = self.pings.tick() => return None,
                frame = self.runner.read() => match frame {
                    Ok(Some(ExecOutput::Alive)) => {}
                    Ok(Some(output)) => return Some(output),
                    Ok(None) | Err(_) => return Some(ExecOutput::Error(LOST.into())),
                },
            }
        }
    }

    pub async fn ping(&mut self) -> Result<(), String> {
        self.send(Message::Ping(Bytes::new())).await
    }

    pub async fn send(&mut self, message: Message) -> Result<(), String> {
        match timeout(SILENCE, self.client.send(message)).await {
            Ok(Ok(())) => Ok(()),
            _ => Err("the client did not read the output, and the command was killed".into()),
        }
    }
}

/// Carries output to the client; gives the last message.
async fn downstream(
    app: &App,
    mut link: Downstream<'_>,
    mut requested: RequestedSize,
) -> Result<ExecOutput, String> {
    let tagged = |tag, bytes: Bytes| Message::binary([&[tag][..], &bytes].concat());
    let size = loop {
        tokio::select! {
            // The size is set before the command starts, so no output of a screen is sent as bytes.
            biased;
            Ok(()) = requested.changed() => {
                if let Some(size) = *requested.borrow() {
                    break size;
                }
            }
            event = link.next() => match event {
                None => link.ping().await?,
                Some(ExecOutput::Stdout(bytes)) => link.send(tagged(ExecOutput::STDOUT, bytes)).await?,
                Some(ExecOutput::Stderr(bytes)) => link.send(tagged(ExecOutput::STDERR, bytes)).await?,
                Some(last) => return Ok(last),
            },
        }
    };
    Box::pin(screen::show(app.screens(), &mut link, size, requested)).await
}

/// Carries input to the runner; gives why it can't go on. In screen mode it publishes the terminal's size in `screen_size`.
async fn upstream(
    client: &mut SplitStream<WebSocket>,
    mut runner: WriteHalf<Stream>,
    screen_size: watch::Sender<Option<TerminalSize>>,
) -> String {
    // The first message decides it.
    let mut is_screen = None;
    loop {
        let (mut input, wants_screen) = match timeout(SILENCE, client.next()).await {
            Ok(Some(Ok(Message::Binary(bytes)))) => (ExecInput::Stdin(bytes), false),
            Ok(Some(Ok(Message::Text(text)))) => match parse(&text) {
                Ok(parsed) => parsed,
                Err(error) => return format!("invalid WebSocket message: {error}"),
            },
            Ok(Some(Ok(Message::Ping(_) | Message::Pong(_)))) => continue,
            Ok(Some(Err(error))) => return error.to_string(),
            _ => return "the client disconnected or stopped responding, and the command was killed".into(),
        };
        let size = match (&mut input, is_screen) {
            (ExecInput::Start { terminal, .. }, None) if wants_screen => terminal.as_mut(),
            (ExecInput::Resize(size), Some(true)) => Some(size),
            _ => None,
        };
        if let Some(size) = size {
            *size = screen::supported(*size);
            screen_size.send_replace(Some(*size));
        }
        is_screen.get_or_insert(wants_screen);
        // Where the stream has broken, the other direction tells so after the output that is left.
        let _ = write_frame(&mut runner, &input, MAX_STREAM_FRAME_BYTES).await;
    }
}

/// Parses a text message, and returns whether it requests the screen mode. Runners do not know the `screen` field, so it is not
/// part of [`ExecInput`].
fn parse(text: &str) -> Result<(ExecInput, bool), String> {
    let mut message: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let start = message.get_mut("start").and_then(Value::as_object_mut);
    let wants_screen = match start.and_then(|start| start.remove("screen")) {
        None => false,
        Some(Value::Bool(wanted)) => wanted,
        Some(_) => return Err("`screen` must be true or false".into()),
    };
    match serde_json::from_value(message).map_err(|error| error.to_string())? {
        ExecInput::Start { terminal: None, .. } if wants_screen => {
            Err("`screen` requires `terminal`: add its `rows` and `columns`".into())
        }
        input => Ok((input, wants_screen)),
    }
}
