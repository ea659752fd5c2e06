//! Issues a certificate to a runner that was offline until its last one expired.
//!
//! | first frame | result |
//! |---|---|
//! | `Enroll`, which has the start number | a certificate, if `runners.readmit` is `auto` and that number is the latest |
//! | `Renew` | the container is cordoned, and the certificate is issued once an operator has uncordoned it |
//!
//! `Enroll` writes nothing, so it can be repeated after a crash of either side. A certificate does not admit a process: of two
//! copies with the latest number, only one gets a session.

use std::{net::IpAddr, time::SystemTime};

use super::{admit, certificates};
use crate::{
    command::{Command, ContainerCommand, Principal},
    model::{Container, ContainerId, ContainerState, IncarnationClaim, session::FromManager},
    security::PeerIdentity,
    session::{Core, Refusal, agents::desired},
    state::State,
};

/// A request for a certificate outside a session.
pub(in crate::session) struct Request {
    pub csr: String,
    /// The boot id and start number of a runner that asks to return without an operator.
    pub start: Option<(u64, IncarnationClaim)>,
}

/// The response to a request. With `None`, the runner repeats the request.
pub(in crate::session) async fn answer(
    core: &Core,
    from: IpAddr,
    identity: &PeerIdentity,
    id: ContainerId,
    request: &Request,
) -> Option<FromManager> {
    let chain = match core.consensus.read().await {
        Ok(state) => certify(core, &state, from, identity, id, request).await,
        // After a refusal, a runner with a join token would give up its identity.
        Err(_) if request.start.is_some() => return None,
        Err(error) => Err(Refusal::for_now(format!("cannot look up the container: {error}"))),
    };
    Some(match chain {
        Ok(chain) => FromManager::Certificate { container: id, chain },
        Err(refusal) => refusal.into(),
    })
}

async fn certify(
    core: &Core,
    state: &State,
    from: IpAddr,
    identity: &PeerIdentity,
    id: ContainerId,
    request: &Request,
) -> Result<String, Refusal> {
    let container = state.container(id).ok_or_else(|| desired::removed(id))?;
    let pin = state.runner_pin(id).filter(|pin| pin.key == identity.key);
    let pin = pin.ok_or_else(|| Refusal::for_good("the container is registered with another key"))?;
    let name = &container.name;
    match &request.start {
        Some(_) if !state.readmits_by_key() => {
            return Err(Refusal::for_now(
                "this cluster readmits no runner by its key alone: an admin can allow that with \
                 `quorate cluster settings runners.readmit=auto`",
            ));
        }
        Some((boot, start)) if !state.is_latest_start(container, *boot, start) => {
            return Err(Refusal::for_now(format!(
                "this runner's data directory is an older copy of container `{name}`: move it aside and join again"
            )));
        }
        None if identity.not_after <= SystemTime::now() => {
            check_uncordoned(core, from, container, pin.quarantined).await?;
        }
        _ => {}
    }
    let chain = certificates::sign_again(core, &request.csr, identity.key, id)?;
    tracing::info!(container = %id, %name, %from, "issued a new certificate for a runner's existing key");
    Ok(chain)
}

/// Quarantines a container, and fails until an operator has uncordoned it.
async fn check_uncordoned(
    core: &Core,
    from: IpAddr,
    container: &Container,
    is_quarantined: bool,
) -> Result<(), Refusal> {
    let (id, name) = (container.id, &container.name);
    if container.state == ContainerState::Ready {
        return Err(Refusal::for_now(format!(
            "the runner of container `{name}` was just seen with a valid certificate: this one is a copy, or reconnected too early"
        )));
    }
    if !is_quarantined {
        let by = Principal::Runner { container: id, from };
        let quarantine = Command::Container(ContainerCommand::Quarantine { id });
        let reply = core.consensus.propose(by, None, quarantine).await;
        reply.map_err(|error| admit::unanswered(&error))?;
    } else if container.cordoned.is_none() {
        return Ok(());
    }
    Err(Refusal::for_now(format!(
        "the certificate of container `{name}` expired while its runner was offline: \
         run `quorate container uncordon {name}` to readmit it"
    )))
}
