//! Reads an incremental save from the manager.

use std::{io, sync::Arc};

use futures::future::BoxFuture;
use tokio::{
    io::{AsyncReadExt, ReadHalf, WriteHalf, split},
    sync::{Mutex, SemaphorePermit},
    time::timeout,
};

use super::transfer::{MOVED, hear_offset};
use crate::{
    agents::context::RunnerServices,
    model::{
        CallResponse, Checkpoint, PlacementId, RunnerCall,
        save::{MAX_SAVE_FRAME_BYTES, SegmentRead},
    },
    save_format::{Catalog, Source, Template, Tree},
    wire::{self, streams::Stream},
};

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
    pub(crate) async fn open_for(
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
