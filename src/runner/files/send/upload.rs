//! Sends a delta to the manager.

use std::io;

use bytes::Bytes;
use tokio::time::timeout;

use super::pending::Pending;
use crate::{
    agents::context::RunnerServices,
    blocking,
    files::remote::transfer::{MOVED, failed, hear, hear_offset, offer_chunks, write_all},
    model::{
        CallResponse, RunnerCall, Timestamp,
        save::{InlineHeader, MAX_SAVE_FRAME_BYTES, SaveHeader},
        session::INLINE_SAVES_VERSION,
    },
    wire::{self, streams::Stream},
};

/// Sends a delta once, and returns the last response. `at` is an estimate of its time by the managers' clock.
pub(super) async fn send(
    services: &RunnerServices,
    pending: &Pending,
    header: SaveHeader,
    at: Option<Timestamp>,
) -> Result<CallResponse, io::Error> {
    let bytes = pending.chunks.iter().map(|chunk| chunk.bytes).sum();
    let _turn = services.saves.admit(&services.saves.large_saves, bytes).await;
    if let Some(compressed) = &pending.inline
        && services.uplink.protocol() >= INLINE_SAVES_VERSION
    {
        let header = InlineHeader {
            save: header,
            compressed_bytes: compressed.len() as u32,
            age: pending.age(),
            at,
        };
        let sent = send_inline(services, pending, header, compressed).await;
        return Ok(sent.unwrap_or_else(|last| last));
    }
    let mut unreadable = None;
    let sent = async {
        let call = RunnerCall::PutSave(header);
        let (mut stream, _place) = services.uplink.call(&call).await.map_err(CallResponse::Failed)?;
        hear_offset(&mut stream).await?;
        send_age(&mut stream, pending).await?;
        let wanted = match header.batched {
            Some(_) => vec![true],
            None => offer_chunks(&mut stream, &pending.chunks).await?,
        };
        for at in Vec::from_iter((0..wanted.len()).filter(|at| wanted[*at])) {
            let delta = pending.delta.clone();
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

async fn send_inline(
    services: &RunnerServices,
    pending: &Pending,
    header: InlineHeader,
    compressed: &Bytes,
) -> Result<CallResponse, CallResponse> {
    let call = RunnerCall::PutInlineSave(header);
    let (mut stream, _place) = services.uplink.call(&call).await.map_err(CallResponse::Failed)?;
    write_all(&mut stream, compressed).await.map_err(failed)?;
    // Any other response is the last one.
    hear_offset(&mut stream).await?;
    send_age(&mut stream, pending).await?;
    hear(&mut stream).await
}

async fn send_age(stream: &mut Stream, pending: &Pending) -> Result<(), CallResponse> {
    let age = pending.age();
    let sent = timeout(MOVED, wire::write_frame(stream, &age, MAX_SAVE_FRAME_BYTES)).await;
    sent.map_err(failed)?.map_err(failed)
}
