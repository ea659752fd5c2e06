//! `…/exec` of agents and containers: a WebSocket to a command that runs there. `docs/api.md` has the messages.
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
use tokio::{
    io::{ReadHalf, WriteHalf, split},
    time::{interval, sleep, timeout},
};
use tokio_tungstenite::tungstenite::Message;

use crate::{
    api::{
        App, Routes,
        access::auth::Caller,
        agents::read::replica_named,
        openapi::parameters::OfReplica,
        request::{
            context::RequestContext,
            quotas,
            resource::{self, Named},
            watch::KEEP_ALIVE,
        },
    },
    http::{
        Code, Problem,
        websocket::{self, WebSocket},
    },
    model::{
        Agent, Container, ContainerId, ExecInput, ExecOutput, MAX_STREAM_FRAME_BYTES, Name, PlacementId,
        StreamService,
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

pub(in crate::api) fn routes(routes: Routes) -> Routes {
    routes!(routes: in_agent, in_container)
}

/// Run a command alongside a replica
///
/// The command runs as the replica's user and in its environment. This endpoint is a WebSocket.
#[utoipa::path(get, path = "/api/v1/agents/{name}/exec", tag = "agents",
    operation_id = "agents.exec", security(("token" = ["operator"])),
    params(("name" = Name, Path, description = "name or id"), OfReplica),
    responses(
        (status = 101, description = "The WebSocket is open"),
        (status = 404, description = "`not_found`: there is no such agent or replica"),
        (status = 409, description = "`busy`: the replica has no process"),
        (status = 426, description = "`upgrade_required`: the request is not a WebSocket upgrade"),
        (status = 503, description = "`no_session`: the runner is not connected; `stream_failed`: the runner could not be reached"),
    ))]
pub(super) async fn in_agent(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Write).await?;
    let name: Name = call.name_in(Agent::AT)?;
    let params = call.params(&["replica"])?;
    let view = app.view(&params).await?;
    let replica = replica_named(&view, &name, &params)?;
    let name = resource::named::<Agent>(&view, &name)?.spec.name.clone();
    let object = format!("{name}/{}", replica.id.ordinal);
    let Some(placement) = replica.active.filter(|placement| !placement.is_terminal()) else {
        return Err(Problem::new(
            Code::Busy,
            format!("`{object}` has no process: {}", replica.reason),
        ));
    };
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
    let last = tokio::select! {
        last = downstream(from_runner, &mut to_client) => last,
        why = upstream(&mut from_client, to_runner) => ExecOutput::Error(why),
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

/// Carries output to the client; gives the last message.
async fn downstream(runner: ReadHalf<Stream>, client: &mut SplitSink<WebSocket, Message>) -> ExecOutput {
    let (mut runner, mut pings) = (
        FramedReader::new(runner, MAX_STREAM_FRAME_BYTES),
        interval(KEEP_ALIVE),
    );
    let tagged = |tag, bytes: Bytes| Message::binary([&[tag][..], &bytes].concat());
    loop {
        let message = tokio::select! {
            _ = pings.tick() => Message::Ping(Bytes::new()),
            frame = runner.read() => match frame {
                Ok(Some(ExecOutput::Stdout(bytes))) => tagged(ExecOutput::STDOUT, bytes),
                Ok(Some(ExecOutput::Stderr(bytes))) => tagged(ExecOutput::STDERR, bytes),
                Ok(Some(ExecOutput::Alive)) => continue,
                Ok(Some(last)) => return last,
                Ok(None) | Err(_) => return ExecOutput::Error(LOST.into()),
            },
        };
        if !matches!(timeout(SILENCE, client.send(message)).await, Ok(Ok(()))) {
            return ExecOutput::Error(
                "the client did not read the output, and the command was killed".into(),
            );
        }
    }
}

/// Carries input to the runner; gives why it can't go on.
async fn upstream(client: &mut SplitStream<WebSocket>, mut runner: WriteHalf<Stream>) -> String {
    loop {
        let input = match timeout(SILENCE, client.next()).await {
            Ok(Some(Ok(Message::Binary(bytes)))) => ExecInput::Stdin(bytes),
            Ok(Some(Ok(Message::Text(text)))) => match serde_json::from_str(&text) {
                Ok(input) => input,
                Err(error) => return format!("invalid WebSocket message: {error}"),
            },
            Ok(Some(Ok(Message::Ping(_) | Message::Pong(_)))) => continue,
            Ok(Some(Err(error))) => return error.to_string(),
            _ => return "the client disconnected or stopped responding, and the command was killed".into(),
        };
        // Where the stream has broken, the other direction tells so after the output that is left.
        let _ = write_frame(&mut runner, &input, MAX_STREAM_FRAME_BYTES).await;
    }
}
