//! Strangers with a join token: runners that want a certificate, managers that want to join.
//!
//! The token is looked at here first, so that only who holds its secret writes to the log; apply
//! decides again, in log order, and spends a use.
//!
//! An enrolment that is asked again, with the same token for the same key, is answered again and spends
//! nothing: the answer may have been lost on its way, and the token is used up by then, or gone with the
//! record that it was for. What is refused is a final answer too, so nobody is told so while it is not known.

use std::{net::IpAddr, time::Duration};

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::certificates;
use crate::{
    command::{
        ClusterCommand, Command, ContainerCommand, IdempotencyKey, Outcome, Principal, Rejection, Reply,
    },
    consensus::ProposeError,
    model::{
        ContainerId, JoinRole, JoinTokenId, KeyFingerprint, ManagerId, Revision, TokenId,
        session::{FromManager, FromRunner, Hello},
    },
    security::{self, SecurityError},
    session::{Core, Refusal, containers::location},
};

/// How long this manager may take to catch up with what it has asked for.
const LOOKING: Duration = Duration::from_secs(2);

/// The answer to a stranger's only frame; `None` when nobody knows it, so that it asks again.
pub(in crate::session) async fn answer(core: &Core, from: IpAddr, frame: FromRunner) -> Option<FromManager> {
    let answer = match frame {
        FromRunner::Enroll {
            token, csr, hello, ..
        } => enroll(core, from, &token, &csr, &hello).await,
        FromRunner::JoinManager {
            token,
            incarnation,
            key,
            ..
        } => join(core, from, &token, incarnation, key).await.map(Some),
        _ => Err(Refusal::for_good(
            "a client without a certificate of this cluster can only join: present a join token",
        )),
    };
    answer.unwrap_or_else(|refusal| Some(refusal.into()))
}

async fn enroll(
    core: &Core,
    from: IpAddr,
    token: &str,
    csr: &str,
    hello: &Hello,
) -> Result<Option<FromManager>, Refusal> {
    let shown = shown(core, token)?;
    let key = enrolment(&shown, csr);
    let token = match checked(core, &shown, JoinRole::Runner).await {
        Ok(token) => token,
        Err(refusal) if refusal.retry => return Ok(undecided(core, from, hello, &refusal.reason)),
        Err(refusal) => {
            let container = enrolled_before(core, &key).await.ok_or(refusal)?;
            tracing::info!(%container, name = %hello.name, "a runner that already joined repeated its request; responding again");
            return certify(core, (JoinTokenId(shown.id()), from), csr, container, hello).await;
        }
    };
    let engine_container = location::of_newcomer(core, token, hello).await?;
    let fresh = ContainerId(rand::random());
    // Before the token is spent: a request that can't be signed must not cost a use.
    sign(core, csr, fresh)?;
    let command = Command::Container(ContainerCommand::Enroll {
        id: fresh,
        token,
        name: hello.name.clone(),
        engine_container,
    });
    let by = Principal::Newcomer { token, from };
    let reply = match core.consensus.propose(by, Some(key), command).await {
        Ok(reply) => reply,
        // Also where this try had no effect: an earlier one may have had.
        Err(error) => return Ok(undecided(core, from, hello, &error)),
    };
    let Outcome::Enrolled(container) = outcome(reply)? else {
        return Err(Refusal::for_now("unexpected response from the cluster"));
    };
    tracing::info!(%container, name = %hello.name, "a runner has joined");
    certify(core, (token, from), csr, container, hello).await
}

/// The certificate of a runner that has joined, once the log has its key.
async fn certify(
    core: &Core,
    (token, from): (JoinTokenId, IpAddr),
    csr: &str,
    container: ContainerId,
    hello: &Hello,
) -> Result<Option<FromManager>, Refusal> {
    let refused = |error: SecurityError| Refusal::for_good(error.to_string());
    let (key, ca) = (
        security::requested_key(csr).map_err(refused)?,
        core.keyring.ca().fingerprint(),
    );
    let news = certificates::news(&core.consensus.objects(), container, key, ca);
    if let Some(news) = news {
        let by = Principal::Newcomer { token, from };
        match core.consensus.propose(by, None, news).await {
            Ok(Reply { result: Ok(_), .. }) => {}
            Ok(Reply {
                result: Err(rejection),
                ..
            }) => return Ok(undecided(core, from, hello, &rejection)),
            Err(error) => return Ok(undecided(core, from, hello, &error)),
        }
    }
    let chain = sign(core, csr, container)?;
    Ok(Some(FromManager::Certificate { container, chain }))
}

/// What a runner says is its engine's own id of its container, if it can be one. A longer text would only fill the log.
pub(in crate::session) fn engine_id(told: Option<String>) -> Option<String> {
    told.filter(|id| id.len() <= 128)
}

/// Nothing is said to a runner of which nobody knows whether it has joined.
fn undecided(core: &Core, from: IpAddr, hello: &Hello, why: &dyn std::fmt::Display) -> Option<FromManager> {
    if core.complaints.due(from) {
        tracing::warn!(name = %hello.name, %from, %why, "the outcome of a runner's join request is unknown; the runner will retry");
    }
    None
}

/// Whom an earlier enrolment with this key has let in, if the record is still there. Writes nothing.
async fn enrolled_before(core: &Core, key: &IdempotencyKey) -> Option<ContainerId> {
    let newest = core.consensus.read().await;
    let state = newest.unwrap_or_else(|_| core.consensus.state());
    match state.answered(key)?.result {
        Ok(Outcome::Enrolled(container)) => state.container(container).map(|known| known.id),
        _ => None,
    }
}

/// The key under which the log knows an enrolment: the same for the same token and request, through whichever
/// manager, and of no use to who reads it. Whoever finds the answer by it knew the token's secret, and can use
/// the certificate only with the key that the request is for.
fn enrolment(token: &security::JoinToken, csr: &str) -> IdempotencyKey {
    let hash = Sha256::new()
        .chain_update(b"quorate enrolment 1\0")
        .chain_update(token.hash())
        .chain_update(csr)
        .finalize();
    let key = format!("enroll-{}", HEXLOWER.encode(&hash));
    // All that matters is in the key.
    request_key(JoinTokenId(token.id()), key, 0)
}

async fn join(
    core: &Core,
    from: IpAddr,
    token: &str,
    incarnation: u64,
    shows: KeyFingerprint,
) -> Result<FromManager, Refusal> {
    let token = checked(core, &shown(core, token)?, JoinRole::Manager).await?;
    let managers = core.consensus.status().managers;
    let managers: Vec<_> = managers.into_iter().map(|(id, m)| (id, m.info)).collect();
    if managers.is_empty() {
        return Err(Refusal::for_now(
            "this manager does not know the other managers yet",
        ));
    }
    // The same data directory gets the same id, however often it has to ask.
    let key = request_key(token, format!("join-{incarnation:016x}"), token.0);
    let command = Command::Cluster(ClusterCommand::AllocateManager { token, incarnation });
    let by = Principal::Newcomer { token, from };
    let reply = core.consensus.propose(by.clone(), Some(key), command).await;
    let reply = reply.map_err(|error| unanswered(&error))?;
    let allocated = reply.revision;
    let Outcome::ManagerAllocated(id) = outcome(reply)? else {
        return Err(Refusal::for_now("unexpected response from the cluster"));
    };
    introduce(core, by, allocated, id, shows).await?;
    let ca = core.keyring.share(core.keyring.ca().fingerprint());
    let ca = ca.ok_or_else(|| Refusal::for_now("the cluster's CA is being replaced"))?;
    tracing::info!(manager = id, "admitted a joining manager");
    Ok(FromManager::Admitted { id, ca, managers })
}

/// Has the managers know a new one by its key. Who shows another one for an id that is known is somebody else.
async fn introduce(
    core: &Core,
    by: Principal,
    allocated: Revision,
    id: ManagerId,
    key: KeyFingerprint,
) -> Result<(), Refusal> {
    let state = core.consensus.at_least(allocated, Instant::now() + LOOKING).await;
    let state = state.map_err(|error| Refusal::for_now(error.to_string()))?;
    match state.manager_pin(id).key {
        Some(known) if known == key => return Ok(()),
        Some(_) => {
            return Err(Refusal::for_good(format!(
                "manager {id} is registered with another key"
            )));
        }
        None => {}
    }
    let pin = Command::Cluster(ClusterCommand::PinManager { id, key });
    let reply = core.consensus.propose(by, None, pin).await;
    outcome(reply.map_err(|error| unanswered(&error))?).map(drop)
}

/// The token, if it is one of this cluster by its looks.
fn shown(core: &Core, text: &str) -> Result<security::JoinToken, Refusal> {
    if core.consensus.state().cluster_id().is_none() {
        return Err(Refusal::for_now("the cluster is not initialized yet"));
    }
    let shown: security::JoinToken = text
        .parse()
        .map_err(|error| Refusal::for_good(format!("invalid join token: {error}")))?;
    if !core.keyring.leads_from(shown.ca()) {
        return Err(Refusal::for_good(
            "the join token is for another cluster, or for a CA that this cluster replaced long ago: request a new token",
        ));
    }
    Ok(shown)
}

/// The token's id, if its holder knows its secret and it is fit for `role` as far as is known here.
async fn checked(core: &Core, shown: &security::JoinToken, role: JoinRole) -> Result<JoinTokenId, Refusal> {
    let state = core.consensus.state();
    let id = JoinTokenId(shown.id());
    let bad = |why: &str| Refusal::for_good(format!("join token {id} {why}: request a new one"));
    let known = match state.join_token(id) {
        Some(known) => known.clone(),
        // It may be younger than what is known here.
        None => {
            let newest = core.consensus.read().await;
            let newest = newest
                .map_err(|error| Refusal::for_now(format!("cannot look up the join token: {error}")))?;
            let known = newest.join_token(id).cloned();
            known.ok_or_else(|| bad("is not valid"))?
        }
    };
    if !shown.verify(&known.hash) {
        return Err(bad("is not valid"));
    }
    if known.role != role {
        return Err(bad("is for another role"));
    }
    // Both are final, so what is known here is enough.
    if known.expires_at.is_some_and(|at| at <= state.now()) {
        return Err(bad("has expired"));
    }
    if known.uses_left == Some(0) {
        return Err(bad("is used up"));
    }
    Ok(id)
}

fn request_key(token: JoinTokenId, key: String, fingerprint: u64) -> IdempotencyKey {
    IdempotencyKey {
        principal: TokenId(token.0),
        key,
        fingerprint,
    }
}

fn outcome(reply: Reply) -> Result<Outcome, Refusal> {
    reply.result.map_err(|rejection| match rejection {
        Rejection::Refused(why) => Refusal::for_good(why),
        other => Refusal::for_now(other.to_string()),
    })
}

/// What a runner is told when the log gave no answer.
pub(super) fn unanswered(error: &ProposeError) -> Refusal {
    tracing::debug!(%error, "temporarily rejected a runner or manager");
    Refusal::for_now("the managers have no working quorum at the moment")
}

/// A certificate for a runner.
pub(super) fn sign(core: &Core, csr: &str, id: ContainerId) -> Result<String, Refusal> {
    core.keyring
        .ca()
        .sign_runner(csr, &id.to_string())
        .map_err(|error| Refusal::for_good(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::{Fingerprint, JoinToken};

    #[test]
    fn an_enrolment_s_key_is_its_own_and_tells_nothing_of_the_token() {
        let ca = Fingerprint::of(&[1].as_slice().into());
        let token = |secret| JoinToken::from_secret(7, [secret; 32], ca);
        let key = enrolment(&token(3), "a request");
        assert_eq!(key, enrolment(&token(3), "a request"));
        assert_ne!(key.key, enrolment(&token(4), "a request").key);
        assert_ne!(key.key, enrolment(&token(3), "another request").key);
        // As long as keys may be.
        assert!(key.key.len() <= 128 && key.principal == TokenId(7));
        for secret in [[3; 32], token(3).hash()] {
            assert!(!key.key.contains(&HEXLOWER.encode(&secret)));
        }
        assert!(!token(3).to_string().contains(&key.key["enroll-".len()..]));
    }
}
