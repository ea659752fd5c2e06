//! Sends deltas to the manager, and reads saves from it.

use std::{io, sync::Arc};

use futures::future::BoxFuture;
use tokio::{
    io::{AsyncReadExt, ReadHalf, WriteHalf, split},
    sync::{Mutex, SemaphorePermit},
    time::timeout,
};

use super::draft::Delta;
use crate::{
    agents::context::RunnerServices,
    blocking,
    checkpoints::transfer::{MOVED, failed, hear, hear_offset, offer_chunks, write_all},
    model::{
        Blob, CallResponse, Checkpoint, PlacementId, RunnerCall,
        save::{MAX_SAVE_FRAME_BYTES, SaveAge, SaveHeader, SegmentRead},
    },
    save_format::{Catalog, Source, Template, Tree},
    wire::{self, streams::Stream},
};

/// Sends a delta once, and returns the last response.
pub(super) async fn send(
    services: &RunnerServices,
    delta: &Arc<Delta>,
    chunks: &[Blob],
    header: SaveHeader,
    age: impl Fn() -> SaveAge,
) -> Result<CallResponse, io::Error> {
    let _turn = services
        .saves
        .admit(
            &services.saves.large_saves,
            chunks.iter().map(|chunk| chunk.bytes).sum(),
        )
        .await;
    let mut unreadable = None;
    let sent = async {
        let call = RunnerCall::PutSave(header);
        let (mut stream, _place) = services.uplink.call(&call).await.map_err(CallResponse::Failed)?;
        hear_offset(&mut stream).await?;
        let told = timeout(
            MOVED,
            wire::write_frame(&mut stream, &age(), MAX_SAVE_FRAME_BYTES),
        )
        .await;
        told.map_err(failed)?.map_err(failed)?;
        let wanted = match header.batched {
            Some(_) => vec![true],
            None => offer_chunks(&mut stream, chunks).await?,
        };
        for at in Vec::from_iter((0..wanted.len()).filter(|at| wanted[*at])) {
            let delta = delta.clone();
            match blocking(move || delta.segment(at)).await {
                Ok(segment) => write_all(&mut stream, &segment).await.map_err(failed)?,
                Err(error) => return Err(CallResponse::Failed(unreadable.insert(error).to_string())),
            }
        }
        hear(&mut stream).await
    };
    let response = sent.await.unwrap_or_else(|last| last);
    unreadable.map_or(Ok(response), Err)
}

/// An incremental save on the manager. After an error, open it again.
pub(crate) struct RemoteSave<'a> {
    segments: Segments,
    catalog: Catalog,
    _permits: ([Option<SemaphorePermit<'a>>; 2], SemaphorePermit<'a>),
}

impl<'a> RemoteSave<'a> {
    /// Opens a save of a placement's replica, and reads its tree.
    ///
    /// # Errors
    /// `InvalidData` if the save is damaged, and [`Replaced`] if it is no longer retained. Any other error may be temporary.
    pub(crate) async fn open(
        services: &'a RunnerServices,
        placement: PlacementId,
        save: Checkpoint,
    ) -> io::Result<(Self, Tree)> {
        Self::open_for(services, placement, save, save.blob.bytes).await
    }

    /// The same for a caller that will download only `bytes` of the files.
    pub(super) async fn open_for(
        services: &'a RunnerServices,
        placement: PlacementId,
        save: Checkpoint,
        bytes: u64,
    ) -> io::Result<(Self, Tree)> {
        let turn = services.saves.admit(&services.saves.large_restores, bytes).await;
        let call = RunnerCall::ReadSave {
            placement,
            version: save.version,
        };
        let (mut stream, place) = services.uplink.call(&call).await.map_err(io::Error::other)?;
        hear_offset(&mut stream).await.map_err(refusal)?;
        let sizes = timeout(MOVED, wire::read_frame(&mut stream, MAX_SAVE_FRAME_BYTES)).await?;
        let sizes = sizes
            .map_err(io::Error::other)?
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        let (responses, requests) = split(stream);
        let segments = Segments {
            requests: requests.into(),
            responses: responses.into(),
            sizes,
        };
        let (catalog, tree) = Catalog::load(&mut &segments).await?;
        Ok((
            Self {
                segments,
                catalog,
                _permits: (turn, place),
            },
            tree,
        ))
    }

    /// Downloads one part of the save's archive. Concurrent calls are pipelined.
    pub(crate) async fn fill(&self, part: Arc<Template>) -> io::Result<Vec<u8>> {
        self.catalog.fill(&mut &self.segments, part).await
    }
}

/// A save is no longer retained. This is the replica's latest checkpoint.
#[derive(Debug, thiserror::Error)]
#[error("the save has been replaced")]
pub(crate) struct Replaced(pub Option<Checkpoint>);

fn refusal(response: CallResponse) -> io::Error {
    match response {
        CallResponse::Failed(why) | CallResponse::Fenced(why) => io::Error::other(why),
        CallResponse::Latest(latest) => io::Error::other(Replaced(latest)),
        _ => io::Error::other("unexpected response from the manager"),
    }
}

struct Segments {
    requests: Mutex<WriteHalf<Stream>>,
    responses: Mutex<ReadHalf<Stream>>,
    sizes: Vec<u32>,
}

impl Source for &Segments {
    fn sizes(&self) -> Vec<u32> {
        self.sizes.clone()
    }

    fn read(&mut self, request: SegmentRead) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(async move {
            let mut requests = self.requests.lock().await;
            let sent = timeout(
                MOVED,
                wire::write_frame(&mut *requests, &request, MAX_SAVE_FRAME_BYTES),
            )
            .await?;
            sent.map_err(io::Error::other)?;
            // Taking the second lock before releasing the first keeps the readers in the order of their requests.
            let mut responses = self.responses.lock().await;
            drop(requests);
            hear_offset(&mut *responses).await.map_err(refusal)?;
            let mut bytes = vec![0; request.ranges.iter().map(|range| range.bytes as usize).sum()];
            for part in bytes.chunks_mut(256 << 10) {
                timeout(MOVED, responses.read_exact(part))
                    .await?
                    .map_err(io::Error::other)?;
            }
            Ok(bytes)
        })
    }
}
