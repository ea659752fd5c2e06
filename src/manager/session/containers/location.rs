//! Verifies which container a runner is in, by checking the runner's proof inside that container through its engine.
//!
//! A join request waits briefly for the result, so that the runner gets the record that was created from its engine's report, and
//! so that a token that was copied into one container is valid in no other. If there is no result by then, verification continues
//! during the session for as long as it takes: the engine may not have reported the container yet, or may be unreachable.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};

use crate::{
    backoff::Backoff,
    command::{Command, ContainerCommand, LocateResult},
    model::{
        Container, ContainerId, EngineClaim, EngineRef, JoinTokenId,
        session::{EngineProof, Hello},
    },
    session::{Core, Refusal, access::proposer::RunnerProposer},
    state::State,
};

/// Asks an engine whether the runner that shows this is in one of its containers.
pub type FindRunner = Arc<dyn Fn(EngineRef, EngineProof) -> BoxFuture<'static, LocateResult> + Send + Sync>;

/// The longest that joining waits for an engine.
const JOINING: Duration = Duration::from_secs(3);

/// Between two looks for an engine that has the container.
const LOOKS: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// Between two questions to an engine.
const ASKS: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The container of an engine in which a runner that joins is, if it can be found there.
///
/// # Errors
/// When it shows the token of who was brought into that container, and is not found in it: to be tried again, as it may
/// be the engine that does not answer.
pub(in crate::session) async fn of_newcomer(
    core: &Core,
    token: JoinTokenId,
    hello: &Hello,
) -> Result<Option<String>, Refusal> {
    let Some(theirs) = &hello.engine_container else {
        return Ok(None);
    };
    let Some(record) = core.consensus.objects().at_engine(theirs).cloned() else {
        return Ok(None);
    };
    let Some(place) = &record.engine else {
        return Ok(None);
    };
    let late = || {
        LocateResult::Unknown(format!(
            "the container's engine did not respond within {JOINING:?}"
        ))
    };
    let answer = timeout(JOINING, ask(core, place, hello.engine_proof.as_ref())).await;
    match answer.unwrap_or_else(|_| late()) {
        LocateResult::There => Ok(Some(theirs.clone())),
        LocateResult::Missing(why) | LocateResult::Unknown(why) => {
            let brought_in = record.adoption.as_ref().is_some_and(|it| it.token == Some(token));
            tracing::info!(name = %hello.name, why, "cannot verify that a runner is in the container that it claims");
            if brought_in {
                let words = format!(
                    "join token {token} is valid only in container `{}`: {why}",
                    record.name
                );
                return Err(Refusal::for_now(words));
            }
            Ok(None)
        }
    }
}

async fn ask(core: &Core, place: &EngineRef, proof: Option<&EngineProof>) -> LocateResult {
    match proof {
        Some(proof) => (core.find_runner)(place.clone(), proof.clone()).await,
        None => LocateResult::Missing(
            "the runner sent no proof of which container it is in: see the runner's log".into(),
        ),
    }
}

/// Has a runner looked for where it says it is, until it is found there.
pub(in crate::session) async fn find(
    core: Arc<Core>,
    author: RunnerProposer,
    id: ContainerId,
    boot: u64,
    proof: Option<EngineProof>,
) {
    let (mut looks, mut asks) = (LOOKS, ASKS);
    loop {
        let Some((claim, place)) = claimed(&core.consensus.objects(), id, boot) else {
            return;
        };
        let Some(place) = place else {
            sleep(looks.next_max_delay()).await;
            continue;
        };
        let answer = ask(&core, &place, proof.as_ref()).await;
        let told = match &answer {
            LocateResult::There => false,
            LocateResult::Missing(why) | LocateResult::Unknown(why) => *why == claim.reason,
        };
        if !told {
            let locate = Command::Container(ContainerCommand::Locate {
                id,
                boot,
                engine_container: claim.container,
                answer,
            });
            author.insist(&locate).await;
        }
        sleep(asks.next_max_delay()).await;
    }
}

/// Where a runner says it is, if nobody knows whether that is so; and the place of that container, once an engine has told of
/// it and no other runner is known to be there.
fn claimed(state: &State, id: ContainerId, boot: u64) -> Option<(EngineClaim, Option<EngineRef>)> {
    let known = state.container(id).filter(|known| known.boot == boot)?;
    let claim = known.engine_claim.clone()?;
    let holder = state.at_engine(&claim.container);
    let may_leave = |holder: &Container| holder.fenced || holder.is_unclaimed();
    let free = holder.filter(|holder| holder.id == id || may_leave(holder));
    let place = free.and_then(|holder| holder.engine.clone());
    Some((claim, place))
}
