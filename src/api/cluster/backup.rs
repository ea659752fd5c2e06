//! `/api/v1/cluster/snapshot`: all that a cluster is, as one stream. Whoever has it has the cluster's keys.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufWriter, Write},
    sync::Arc,
    time::{Duration, SystemTime},
};

use axum::{
    body::Body,
    extract::{Request, State},
    http::header,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::{runtime::Handle, sync::mpsc, task::spawn_blocking};
use tokio_util::io::ReaderStream;

use crate::{
    api::{App, Routes},
    api_types::ConfigBytes,
    blobs::PART,
    http::{Code, Problem, precondition},
    model::error_chain,
    security::{
        Action, Fingerprint,
        backup::{MAGIC, Manifest, MissingBlob, Piece},
    },
    state,
    task::spawn_boxed,
};

/// For the client to take the next piece. Meanwhile nobody else can save, and blobs are not collected.
const TAKEN: Duration = Duration::from_secs(60);

pub(in crate::api) fn routes(routes: Routes) -> Routes {
    routes!(routes: save)
}

/// Download a cluster snapshot
///
/// Streams the cluster's current keys, state and checkpoints. The stream is not encrypted; `quorate cluster snapshot save`
/// encrypts it. A checkpoint or message payload that the managers have lost is omitted and listed at the end.
#[utoipa::path(post, path = "/api/v1/cluster/snapshot", tag = "cluster",
    operation_id = "cluster.snapshot",
    security(("token" = ["admin"])),
    responses(
        (status = 200, body = ConfigBytes, content_type = "application/octet-stream"),
        (status = 409, description = "`busy`: this manager is sending another snapshot, or has not received the keys of a \
            new CA yet"),
    ))]
pub(super) async fn save(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let params = call.params(&[])?;
    call.no_key_for("a snapshot changes nothing: omit `Idempotency-Key`")?;
    precondition::none(call.headers())?;
    call.bytes(0).await?;
    app.note_request(&call, "cluster.snapshot", None).await?;
    let busy = |why: &str| Problem::new(Code::Busy, format!("this manager {why}: try again soon"));
    let state = app.blobs().spare(&app.view(&params).await?.state);
    let state = state.ok_or_else(|| busy("is sending another snapshot"))?;
    let signs = state
        .authority()
        .cas
        .last()
        .map(|ca| Fingerprint::from_bytes(ca.fingerprint));
    if signs.is_some_and(|signs| app.keyring().share(signs).is_none()) {
        return Err(busy("has not received the keys of the new CA yet"));
    }
    let (pieces, mut sent) = mpsc::channel(4);
    spawn_boxed(async move {
        let out = Pieces(pieces);
        if let Err(error) = write(&app, state, &out).await {
            // Where it is the client that has gone, nobody is left to tell.
            let _ = out.send(Piece::Failed(error_chain(&error))).await;
        }
    });
    let body = stream::iter([Bytes::from_static(MAGIC)]).chain(stream::poll_fn(move |cx| sent.poll_recv(cx)));
    let body = Body::from_stream(body.map(Ok::<_, io::Error>));
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], body).into_response())
}

/// The way to the client.
#[derive(Clone)]
struct Pieces(mpsc::Sender<Bytes>);

impl Pieces {
    async fn send(&self, piece: Piece) -> io::Result<()> {
        let bytes = piece.encode().map_err(io::Error::other)?;
        self.0.send_timeout(bytes, TAKEN).await.map_err(io::Error::other)
    }
}

/// The state is written by what blocks.
impl Write for Pieces {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let part = bytes.get(..PART).unwrap_or(bytes);
        Handle::current().block_on(self.send(Piece::State(Bytes::copy_from_slice(part))))?;
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

async fn write(app: &App, state: Arc<state::State>, out: &Pieces) -> io::Result<()> {
    out.send(Piece::Manifest(manifest(app, &state))).await?;
    out.send(Piece::Keys(app.keyring().export().to_string())).await?;
    let (written, mut writer) = (state.clone(), BufWriter::with_capacity(PART, out.clone()));
    spawn_blocking(move || written.write_to(&mut writer).and_then(|()| writer.flush())).await??;
    let mut lost = BTreeSet::new();
    for blob in state.blobs().collect::<Vec<_>>() {
        let file = match app.blobs().read(blob).await {
            Ok(file) => file,
            Err(_) if app.blobs().is_lost_on_majority(blob).await => {
                lost.insert(blob.id);
                continue;
            }
            Err(error) => return Err(io::Error::other(error)),
        };
        out.send(Piece::Blob(blob)).await?;
        let mut parts = ReaderStream::with_capacity(file, PART);
        while let Some(part) = parts.next().await {
            out.send(Piece::Bytes(part?)).await?;
        }
    }
    if !lost.is_empty() {
        let (scanned, wanted) = (state.clone(), lost.clone());
        let owners = spawn_blocking(move || scanned.blob_owners(&|id| wanted.contains(&id))).await?;
        let owners = BTreeMap::from_iter(owners);
        for id in lost {
            let owner = owners.get(&id).map_or_else(
                || "the payload of a discarded message".into(),
                ToString::to_string,
            );
            let sha256 = id.to_string();
            out.send(Piece::Missing(MissingBlob { sha256, owner })).await?;
        }
    }
    // The next one may be asked for as soon as this one is whole.
    drop(state);
    out.send(Piece::End).await
}

fn manifest(app: &App, state: &state::State) -> Manifest {
    let managers = app.consensus().status().managers.into_iter();
    Manifest {
        cluster_id: state.cluster_id().unwrap_or_default().to_owned(),
        revision: state.revision(),
        saved_at: SystemTime::now().into(),
        release: env!("CARGO_PKG_VERSION").into(),
        managers: managers.map(|(id, manager)| (id, manager.info)).collect(),
        agents: state.counts().agents,
        containers: state.counts().containers,
        blobs: state.blobs().count(),
        blob_bytes: state.blobs().map(|blob| blob.bytes).sum(),
        missing: Vec::new(),
    }
}
