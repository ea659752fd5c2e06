//! Decides whether a large save fits on the managers' disks, before any of it is sent.

use std::time::Duration;

use rand::seq::IteratorRandom;

use super::calls::{CallResult, failed};
use crate::{
    blobs::Reservation,
    command::{NewSave, Principal, SaveCommand},
    model::{CallResponse, ContainerId, PlacementId, text::byte_size},
    session::Core,
    task::run_blocking,
};

/// A smaller save does not wait for the other managers to report their room.
const ASK_ABOVE: u64 = 16 << 20;

const MOVES_WITHIN: Duration = Duration::from_secs(5);

/// Reserves this manager's disk for `bytes` of a save from `container`.
///
/// # Errors
/// `Failed` if the runner was sent to another manager, and `Quota` if the save does not fit now.
pub(super) async fn reserve(
    core: &Core,
    container: ContainerId,
    bytes: u64,
) -> Result<Reservation<'_>, CallResponse> {
    let reserved = core.blobs.reserve(bytes);
    if reserved.is_ok() && bytes <= ASK_ABOVE {
        return reserved.map_err(|_| too_large(bytes));
    }
    let (mut shortfalls, status) = (core.blobs.shortfalls(bytes).await, core.consensus.status());
    let roomy = shortfalls
        .iter()
        .filter(|(_, lacking)| **lacking == 0)
        .map(|(id, _)| *id);
    // The runner may be unable to reach some of them.
    let other = roomy
        .choose(&mut rand::rng())
        .and_then(|id| core.blobs.session_address(id));
    shortfalls.insert(status.id, reserved.as_ref().err().copied().unwrap_or(0));
    let voters = status.managers.iter().filter(|(_, one)| one.voter);
    let mut all = Vec::from_iter(voters.map(|(id, _)| shortfalls.get(id).copied().unwrap_or(0)));
    all.sort_unstable();
    let lacking = match (all.get(all.len() / 2).copied().unwrap_or(0), reserved, other) {
        (0, Ok(reservation), _) => return Ok(reservation),
        (0, Err(_), Some(address)) => {
            let why = format!(
                "manager {} has too little free disk space, and sends the runner to another one",
                status.id
            );
            // A runner that stays has to give this save up, because its files may have been deleted.
            return Err(
                match core.roster.redirect_for_room(container, &address) < MOVES_WITHIN {
                    true => CallResponse::Failed(why),
                    false => CallResponse::Quota(why),
                },
            );
        }
        (0, Err(own), None) => own,
        (of_quorum, ..) => of_quorum,
    };
    let state = core.consensus.state();
    // The files of blobs that were released are deleted a little later. Each retry would otherwise give up more history.
    let released = core
        .blobs
        .counts()
        .bytes
        .saturating_sub(state.blobs().map(|blob| blob.bytes).sum());
    let excess = lacking.saturating_sub(released);
    if excess > state.all_history_bytes() {
        return Err(too_large(bytes));
    }
    if excess > 0 {
        let trim = SaveCommand::TrimHistory {
            bytes: excess,
            quota: core.blobs.quota(),
        };
        core.consensus
            .propose(Principal::Manager, None, trim.into())
            .await
            .map_err(failed)?;
    }
    // The runner takes a new cut, which may be smaller.
    Err(CallResponse::Quota(
        "the managers are deleting earlier saves to make room for it".into(),
    ))
}

/// Treats a small save as a large one if its replica has used up its share of the disk's headroom.
///
/// # Errors
/// As [`reserve`].
pub(super) async fn reserve_small<'a>(
    core: &'a Core,
    save: &NewSave,
    bytes: u32,
) -> Result<Option<Reservation<'a>>, CallResponse> {
    if core.blobs.admits_small_save(save.replica, save.link.save.bytes) {
        return Ok(None);
    }
    let placement = core.consensus.objects().placement(save.writer.placement).cloned();
    match placement {
        Some(placement) => reserve(core, placement.container, bytes.into()).await.map(Some),
        // Apply rejects it.
        None => Ok(None),
    }
}

/// Adds who holds the room to the result of a save that does not fit.
pub(super) async fn name_holders(
    core: &Core,
    placement: PlacementId,
    result: CallResult<CallResponse>,
) -> CallResult<CallResponse> {
    let Err(CallResponse::Quota(why)) = result else {
        return result;
    };
    let state = core.consensus.state();
    let holders = run_blocking(move || {
        let agent = state.agent(state.placement(placement)?.replica.agent)?;
        state.describe_holders_to(agent)
    });
    Err(CallResponse::Quota(match holders.await {
        Ok(Some(holders)) => format!("{why}; {holders}"),
        _ => why,
    }))
}

fn too_large(bytes: u64) -> CallResponse {
    CallResponse::Quota(format!(
        "its {} of changes do not fit on the managers' disks: delete some files, or add disk space",
        byte_size(bytes)
    ))
}
