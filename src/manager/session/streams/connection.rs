//! A runner's stream connection.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::{calls, detached};
use crate::{
    model::{
        ContainerId, GATEWAY_CONNECTIONS, KeyFingerprint, LINK_CONNECTIONS, PROXIED_IN, PROXIED_OUT,
        Revision, RunnerCall, StreamTicket,
        session::{FromManager, MAX_FRAME_BYTES},
    },
    session::{
        Core, Refusal,
        access::proposer::RunnerProposer,
        connection::{accept::refuse, registry::Handle, serve::stopping},
    },
    wire::{
        self,
        streams::{Limits, Mux, Role, TLS_BUFFER},
    },
};

/// Connections for streams that a manager holds at a time. Those that nobody uses end.
pub(in crate::session) const CONNECTIONS: usize = 1024;

/// For the answer to go out.
const WRITE: Duration = Duration::from_secs(5);

/// Streams towards a container that the proxy leaves to logs and exec.
pub(super) const SPARE: u32 = 64;

/// Streams towards a container, and the calls of its runner. Calls through the proxy that are being refused take places, too.
const LIMITS: Limits = Limits {
    incoming: 32 + PROXIED_OUT + LINK_CONNECTIONS,
    outgoing: SPARE + PROXIED_IN + GATEWAY_CONNECTIONS + LINK_CONNECTIONS,
    window: 32 << 10,
    widest: 512 << 10,
    bytes: (14 << 20) + (GATEWAY_CONNECTIONS + 2 * LINK_CONNECTIONS) * (32 << 10),
    idle: Duration::from_secs(60),
    stream_idle: Duration::from_secs(300),
};

/// The credential that a runner presents to open a stream connection.
#[derive(Debug)]
pub(in crate::session) struct Claim {
    pub container: ContainerId,
    pub boot: u64,
    /// The key and the expiry time of its certificate.
    pub key: KeyFingerprint,
    pub not_after: SystemTime,
    /// `None` for a connection without a session.
    pub ticket: Option<StreamTicket>,
}

/// Serves the connection until it closes.
pub(in crate::session) async fn serve(
    core: &Core,
    mut stream: TlsStream<TcpStream>,
    address: SocketAddr,
    claim: Claim,
) {
    let (session, opened) = match admit(core, &claim) {
        Ok(admitted) => admitted,
        Err(refusal) => return refuse(core, stream, address, refusal).await,
    };
    let Ok(_place) = core.stream_places.try_acquire() else {
        let why = format!("this manager has reached its limit of {CONNECTIONS} stream connections");
        return refuse(core, stream, address, Refusal::for_now(why)).await;
    };
    let confirmed = wire::write_frame(&mut stream, &FromManager::StreamsOpen, MAX_FRAME_BYTES);
    if !matches!(timeout(WRITE, confirmed).await, Ok(Ok(()))) {
        return;
    }
    // Without a session, this manager could not ask for another connection.
    let idle = if session.is_some() {
        LIMITS.idle
    } else {
        Duration::MAX
    };
    stream.get_mut().1.set_buffer_limit(Some(TLS_BUFFER));
    let mux = Arc::new(Mux::new(stream, Role::Called, Limits { idle, ..LIMITS }));
    let session_closed = match &session {
        Some(session) => session.streams.fill(mux.clone()),
        None => {
            let token = CancellationToken::new();
            token.cancel();
            token
        }
    };
    let (container, allowance) = (claim.container, core.allowances.of(claim.container));
    tracing::debug!(%container, %address, calls_only = session.is_none(), "a stream connection is open");
    let author = RunnerProposer::new(core, allowance.clone(), container, claim.boot, address.ip());
    let kept = async {
        session_closed.cancelled().await;
        match allowance.detached.try_acquire() {
            Ok(_permit) => detached::keep(core, &claim, &mux, opened).await,
            Err(_) => "the runner's session has closed".to_owned(),
        }
    };
    let closed = mux.closed();
    tokio::select! {
        () = answer_calls(core, &author, &mux, &session_closed) => {}
        _ = mux.closed() => {}
        reason = core.shutdown.run_until_cancelled(kept) => mux.close(&reason.unwrap_or_else(|| stopping().reason)),
    }
    let reason = closed.await;
    tracing::debug!(%container, %address, %reason, "a stream connection closed");
}

/// Returns the connection's session, if it has one, and the revision of the runner's last session.
fn admit(core: &Core, claim: &Claim) -> Result<(Option<Arc<Handle>>, Revision), Refusal> {
    let Some(ticket) = &claim.ticket else {
        if core.streams.is_draining() {
            return Err(stopping());
        }
        return Ok((None, detached::authorize(core, claim)?));
    };
    let session = core.roster.session(claim.container);
    let Some(session) = session.filter(|session| session.boot == claim.boot) else {
        let why = "a stream connection requires a session, and the runner has none open on this manager";
        return Err(Refusal::for_now(why));
    };
    if !session.streams.redeem(ticket) {
        let why = "the ticket was not issued to this session, was already used, or has expired";
        return Err(Refusal::for_now(why));
    }
    let opened = session.opened;
    Ok((Some(session), opened))
}

/// Answers the runner's calls until the connection closes. Only calls to other agents are answered without a session.
async fn answer_calls(core: &Core, author: &RunnerProposer, mux: &Mux, session_closed: &CancellationToken) {
    let answer = async |call: RunnerCall, stream| {
        let needs_session = call.needs_session();
        tokio::select! {
            biased;
            () = session_closed.cancelled(), if needs_session => {}
            () = calls::answer(core, author, call, stream) => {}
        }
    };
    let mut answering = FuturesUnordered::new();
    loop {
        tokio::select! {
            // A call that the runner has abandoned counts until it is done.
            opened = mux.accept(), if answering.len() < LIMITS.incoming as usize => match opened {
                Ok((call, stream)) => answering.push(answer(call, stream)),
                Err(_) => return,
            },
            Some(()) = answering.next() => {}
        }
    }
}
