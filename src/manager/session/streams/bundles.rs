//! Serves bundles to runners, and records their prefetches. A runner can read only the bundles that its container needs.

use super::calls::{CallResult, failed, read_argument, send_parts};
use crate::{
    command::{BundleCommand, Command},
    model::{BundleId, CallResponse, MAX_CALL_ANSWER_BYTES, PlacementId, Revision, text::sanitize},
    session::{Core, access::proposer::RunnerProposer},
    wire::streams::Stream,
};

pub(super) async fn get(
    core: &Core,
    author: &RunnerProposer,
    id: BundleId,
    offset: u64,
    stream: &mut Stream,
) -> CallResult {
    let bundle = {
        let state = core.consensus.objects();
        if !state.may_fetch_bundle(author.container, id) {
            return Err(CallResponse::Failed("no agent in this container needs it".into()));
        }
        state.usable_bundle(id).cloned()
    };
    let lost = || CallResponse::Failed("the managers have lost it: deploy the same files again".into());
    let bundle = bundle.ok_or_else(lost)?;
    let announcement = CallResponse::Bundle { bytes: bundle.bytes };
    send_parts(core, (bundle.parts.clone(), offset), &announcement, stream).await
}

pub(super) async fn prefetched(
    author: &RunnerProposer,
    placement: PlacementId,
    rollout: Revision,
    has_failed: bool,
    stream: &mut Stream,
) -> CallResult<CallResponse> {
    let result = match has_failed {
        true => Err(sanitize(
            &read_argument::<String>(stream, MAX_CALL_ANSWER_BYTES).await?,
            400,
        )),
        false => Ok(()),
    };
    let report = BundleCommand::Prefetched {
        container: author.container,
        placement,
        rollout,
        result,
    };
    author.propose(Command::Bundle(report)).await.map_err(failed)?;
    Ok(CallResponse::Recorded)
}
