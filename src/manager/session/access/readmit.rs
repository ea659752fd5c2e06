//! Runners that ask for a certificate by their key, before any session: each was away until its last one had ended.
//!
//! Nobody knows where its key was meanwhile. So its container is cordoned, and it gets the certificate once an operator has
//! taken that back.

use std::{net::IpAddr, time::SystemTime};

use super::{admit, certificates};
use crate::{
    command::{Command, ContainerCommand, Principal},
    model::{ContainerId, ContainerState, session::FromManager},
    security::PeerIdentity,
    session::{Core, Refusal, agents::desired},
};

/// The answer to such a runner's only frame.
pub(in crate::session) async fn answer(
    core: &Core,
    from: IpAddr,
    identity: &PeerIdentity,
    id: ContainerId,
    csr: &str,
) -> FromManager {
    match certify(core, from, identity, id, csr).await {
        Ok(chain) => FromManager::Certificate { container: id, chain },
        Err(refusal) => refusal.into(),
    }
}

async fn certify(
    core: &Core,
    from: IpAddr,
    identity: &PeerIdentity,
    id: ContainerId,
    csr: &str,
) -> Result<String, Refusal> {
    let state = core.consensus.read().await;
    let state = state.map_err(|error| Refusal::for_now(format!("cannot look up the container: {error}")))?;
    let container = state.container(id).ok_or_else(|| desired::removed(id))?;
    let pin = state.runner_pin(id).filter(|pin| pin.key == identity.key);
    let pin = pin.ok_or_else(|| Refusal::for_good("the container is registered with another key"))?;
    let (name, has_ended) = (&container.name, identity.not_after <= SystemTime::now());
    if has_ended && container.state == ContainerState::Ready {
        return Err(Refusal::for_now(format!(
            "the runner of container `{name}` was just seen with a valid certificate: this one is a copy, or reconnected too early"
        )));
    }
    if has_ended && !(pin.quarantined && container.cordoned.is_none()) {
        if !pin.quarantined {
            let by = Principal::Runner { container: id, from };
            let quarantine = Command::Container(ContainerCommand::Quarantine { id });
            let reply = core.consensus.propose(by, None, quarantine).await;
            reply.map_err(|error| admit::unanswered(&error))?;
        }
        return Err(Refusal::for_now(format!(
            "the certificate of container `{name}` expired while its runner was offline: \
             run `quorate container uncordon {name}` to readmit it"
        )));
    }
    let chain = certificates::sign_again(core, csr, identity.key, id)?;
    tracing::info!(container = %id, %name, "issued a new certificate for a runner's existing key");
    Ok(chain)
}
