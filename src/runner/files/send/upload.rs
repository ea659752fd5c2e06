//! Sends a delta to the manager.

use std::{io, sync::Arc};

use tokio::time::timeout;

use crate::{
    agents::context::RunnerServices,
    blocking,
    files::{
        cut::draft::Delta,
        remote::transfer::{MOVED, failed, hear, hear_offset, offer_chunks, write_all},
    },
    model::{
        Blob, CallResponse, RunnerCall,
        save::{MAX_SAVE_FRAME_BYTES, SaveAge, SaveHeader},
    },
    wire,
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
