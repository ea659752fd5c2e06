//! A runner's second connection.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::server::TlsStream;

use super::{Slot, calls};
use crate::{
    model::{
        ContainerId, GATEWAY_CONNECTIONS, PROXIED_IN, PROXIED_OUT, StreamTicket,
        session::{FromManager, MAX_FRAME_BYTES},
    },
    session::{
        Core, Refusal,
        access::proposer::RunnerProposer,
        connection::{accept::refuse, serve::stopping},
    },
    wire::{
        self,
        streams::{Limits, Mux, Role},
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
    incoming: 32 + PROXIED_OUT,
    outgoing: SPARE + PROXIED_IN + GATEWAY_CONNECTIONS,
    window: 32 << 10,
    widest: 512 << 10,
    bytes: (14 << 20) + GATEWAY_CONNECTIONS * (32 << 10),
    idle: Duration::from_secs(60),
    stream_idle: Duration::from_secs(300),
};

/// What a runner's second connection says of itself. The container is the certificate's.
#[derive(Debug)]
pub(in crate::session) struct Claim {
    pub container: ContainerId,
    pub boot: u64,
    pub ticket: StreamTicket,
}

/// Serves the connection to its end.
pub(in crate::session) async fn serve(
    core: &Core,
    mut stream: TlsStream<TcpStream>,
    address: SocketAddr,
    claim: Claim,
) {
    let (container, session) = (claim.container, core.roster.session(claim.container));
    let session = session.filter(|session| session.boot == claim.boot);
    let Some(session) = session else {
        let why = "a stream connection requires a session, and the runner has none open on this manager";
        return refuse(core, stream, address, Refusal::for_now(why)).await;
    };
    if !session.streams.redeem(&claim.ticket) {
        let why = "the ticket was not issued to this session, was already used, or has expired";
        return refuse(core, stream, address, Refusal::for_now(why)).await;
    }
    let Ok(_place) = core.stream_places.try_acquire() else {
        let why = format!("this manager has reached its limit of {CONNECTIONS} stream connections");
        return refuse(core, stream, address, Refusal::for_now(why)).await;
    };
    let opened = wire::write_frame(&mut stream, &FromManager::StreamsOpen, MAX_FRAME_BYTES);
    if !matches!(timeout(WRITE, opened).await, Ok(Ok(()))) {
        return;
    }
    let mux = Arc::new(Mux::new(stream, Role::Called, LIMITS));
    let closed = mux.closed();
    session.streams.fill(mux.clone());
    tracing::debug!(%container, %address, "a stream connection is open");
    let author = RunnerProposer::new(
        core,
        core.allowances.of(container),
        container,
        claim.boot,
        address.ip(),
    );
    tokio::pin!(closed);
    let reason = tokio::select! {
        reason = &mut closed => reason,
        () = answer_calls(core, &author, &mux) => closed.await,
        reason = over(core, &session.streams) => {
            mux.close(&reason);
            closed.await
        }
    };
    tracing::debug!(%container, %address, %reason, "a stream connection closed");
}

/// Answers the runner's calls until the connection is over. One that was given up takes its place until it is done.
async fn answer_calls(core: &Core, author: &RunnerProposer, mux: &Mux) {
    let mut answering = FuturesUnordered::new();
    loop {
        tokio::select! {
            opened = mux.accept(), if answering.len() < LIMITS.incoming as usize => match opened {
                Ok((call, stream)) => answering.push(calls::answer(core, author, call, stream)),
                Err(_) => return,
            },
            Some(()) = answering.next() => {}
        }
    }
}

/// Waits until the connection has to end, and gives the reason.
async fn over(core: &Core, slot: &Slot) -> String {
    tokio::select! {
        () = slot.over() => "the runner's session has closed".to_owned(),
        () = core.shutdown.cancelled() => stopping().reason,
    }
}
