//! The session port: connections, TLS, the first frame, and whom it leads to.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::stream::{StreamExt as _, poll_fn, select_all};
use nix::sys::socket::{Backlog, listen};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use super::{
    introduction::{ConnectionPurpose, FirstFrame, introduced, understood},
    open,
};
use crate::{
    admission::{Bounds, ConnectionLimits, ConnectionPermit, Handshakes, SourceRates},
    model::{
        error_chain,
        session::{FromManager, FromRunner, MAX_FRAME_BYTES},
    },
    security::PeerIdentity,
    session::{
        Core, Refusal,
        access::{admit, readmit},
        streams,
    },
    state::State,
    task::SpawnBoxed,
    wire::{self, WireError},
};

/// Connections of one manager, where the machine has room for them.
pub const CONNECTIONS: usize = 20_000;

/// Connections that have not said who they are, from addresses where no runner was lately. Never more than half of all
/// connections.
const STRANGERS: usize = 2048;

/// How often strangers at one address may ask to join, a second and at once. Behind one may be many machines.
const NEWCOMERS: (u64, u64) = (200, 5_000);

/// Between looks at where runners are.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// From the connection to the end of the first frame.
const GREETING: Duration = Duration::from_secs(5);

/// The longest wait before a handshake begins. It leaves half of [`GREETING`] to finish, and ends before the runner opens a
/// second connection.
const HANDSHAKE_WAIT: Duration = Duration::from_millis(2500);

/// The first frame of who has no certificate, in bytes: a token, a request, some labels.
const STRANGER_FRAME_BYTES: usize = 64 << 10;

/// For the last frame to go out, and for the other side to close after it.
const FAREWELL: Duration = Duration::from_secs(2);

/// Bytes that are thrown away at the end, at most.
const DRAINED_BYTES: u64 = 1 << 20;

/// Pause after a failed accept: out of descriptors, say. Waiting helps, ending does not.
const AFTER_FAILURE: Duration = Duration::from_millis(100);

/// Why a connection came to nothing before it said who it is.
#[derive(Debug, thiserror::Error)]
enum Greeting {
    #[error("the TLS handshake failed")]
    Tls(#[from] io::Error),
    #[error("the client's certificate is invalid")]
    Certificate(#[from] crate::security::SecurityError),
    #[error("the first frame is invalid")]
    Frame(#[from] WireError),
    #[error("the client closed the connection without sending a frame")]
    Silent,
    #[error("the client only checked this manager's identity")]
    Looked,
    #[error("the client did not identify itself within {GREETING:?}")]
    Slow,
    #[error("the client sent nothing, and its slot was needed for another connection")]
    Replaced,
}

/// The port itself: who has a place at it, and whose turn it is.
struct Port {
    acceptor: TlsAcceptor,
    limits: Arc<ConnectionLimits>,
    handshakes: Handshakes,
    newcomers: SourceRates,
}

/// Places for connections that have not said who they are, of `most` in all. Runners of a manager that died come together,
/// and have room here. How many are of one source is nobody's business before there are too many: behind one address may be
/// a thousand runners.
fn bounds(most: usize) -> Bounds {
    let strangers = STRANGERS.min(most.div_ceil(2));
    Bounds {
        connections: (most / 4 * 3).max(strangers),
        strangers,
        of_one_source: strangers,
    }
}

/// Lengthens a listener's queue from tokio's 128 connections to the system's limit, `net.core.somaxconn`. The kernel drops the
/// connections that do not fit, and their runners would spend seconds of their leases waiting for TCP's retransmissions.
fn lengthen_queue(listener: &TcpListener) {
    if let Err(error) = listen(listener, Backlog::MAXALLOWABLE) {
        warn!(%error, "cannot lengthen the connection queue of the session port");
    }
}

/// Accepts connections until the shutdown.
pub(in crate::session) async fn run(
    listeners: Vec<TcpListener>,
    acceptor: TlsAcceptor,
    core: Arc<Core>,
    most: usize,
    tasks: TaskTracker,
) {
    listeners.iter().for_each(lengthen_queue);
    let (per_second, at_once) = NEWCOMERS;
    let port = Arc::new(Port {
        acceptor,
        limits: ConnectionLimits::new(bounds(most)),
        handshakes: Handshakes::with_longest_wait(HANDSHAKE_WAIT),
        newcomers: SourceRates::new(per_second, at_once),
    });
    tokio::select! {
        () = accept(&listeners, port.clone(), core.clone(), most, tasks) => {}
        () = know_runners(&core, &port.limits) => {}
        () = core.complaints.sum_up() => {}
        () = core.shutdown.cancelled() => {}
    }
}

/// Keeps in mind where runners are, those of other managers among them: when one dies they come here, and a crowd must not
/// be in their way.
async fn know_runners(core: &Core, limits: &ConnectionLimits) {
    loop {
        let state = Arc::clone(&core.consensus.objects());
        addresses_of_runners(&state).for_each(|address| limits.know(address));
        drop(state);
        sleep(LOOK_EVERY).await;
    }
}

/// Where those were seen last that have joined. What a scan has found may be anybody.
fn addresses_of_runners(state: &State) -> impl Iterator<Item = IpAddr> {
    let joined = state.containers(None).filter(|container| container.enrolled);
    let address = |told: &str| told.parse::<SocketAddr>().ok().map(|address| address.ip());
    joined.filter_map(move |container| address(container.address.as_deref()?))
}

async fn accept(
    listeners: &[TcpListener],
    port: Arc<Port>,
    core: Arc<Core>,
    most: usize,
    tasks: TaskTracker,
) {
    let places = Arc::new(Semaphore::new(most));
    // They take turns, so that a crowd at one does not shut out the others.
    let callers = listeners
        .iter()
        .map(|listener| poll_fn(|context| listener.poll_accept(context).map(Some)));
    let mut callers = select_all(callers);
    while let Some(accepted) = callers.next().await {
        let (stream, address) = match accepted {
            Ok((stream, from)) => (stream, super::source::normalize(from, &core.consensus)),
            Err(error) => {
                warn!(%error, "cannot accept a connection to the session port");
                sleep(AFTER_FAILURE).await;
                continue;
            }
        };
        let place = places.clone().try_acquire_owned().ok();
        let admitted = place.and_then(|place| Some((place, port.limits.admit(address.ip())?)));
        let Some((place, permit)) = admitted else {
            if core.complaints.due(address.ip()) {
                warn!(%address, "rejected a connection: this manager has reached a connection limit ({most} in total)");
            }
            continue;
        };
        let (port, core) = (port.clone(), core.clone());
        tasks.spawn_boxed(async move {
            connection(stream, address, &port, &core, permit).await;
            drop(place);
        });
    }
}

async fn connection(
    stream: TcpStream,
    address: SocketAddr,
    port: &Port,
    core: &Arc<Core>,
    permit: ConnectionPermit,
) {
    let greeting = async { timeout(GREETING, greet(stream, port, core, &permit)).await };
    let greeted = match core.shutdown.run_until_cancelled(permit.stay(greeting)).await {
        Some(Some(Ok(greeted))) => greeted,
        Some(Some(Err(_))) => Err(Greeting::Slow),
        Some(None) => Err(Greeting::Replaced),
        None => return,
    };
    let (stream, identity, frame) = match greeted {
        Ok(greeted) => greeted,
        Err(Greeting::Looked) => return,
        Err(error) => {
            if core.complaints.due(address.ip()) {
                warn!(%address, error = %error_chain(&error), "closed a connection to the session port");
            }
            return;
        }
    };
    match (frame, identity) {
        (Ok(frame), None) => newcomer(core, stream, address, port, &permit, frame).await,
        (Ok(frame), Some(identity)) => runner(core, stream, address, &permit, identity, frame).await,
        (Err(refusal), _) => {
            permit.stay(refuse(core, stream, address, refusal)).await;
        }
    }
}

/// Answers who has no certificate: once.
async fn newcomer(
    core: &Core,
    stream: TlsStream<TcpStream>,
    address: SocketAddr,
    port: &Port,
    permit: &ConnectionPermit,
    frame: FromRunner,
) {
    if !port.newcomers.admit(address.ip()) {
        let refusal = Refusal::for_now("too many join requests from this address: try again later");
        permit.stay(refuse(core, stream, address, refusal)).await;
        return;
    }
    permit.hold();
    let answer = admit::answer(core, address.ip(), frame);
    let Some(Some(answer)) = core.shutdown.run_until_cancelled(answer).await else {
        return;
    };
    match &answer {
        FromManager::Refused { reason, .. } => complain(core, address, reason),
        _ => port.limits.know(address.ip()),
    }
    permit.release();
    permit.stay(farewell(stream, &answer)).await;
}

/// Serves a runner, which has a certificate, unless it may not come or comes too often.
async fn runner(
    core: &Arc<Core>,
    stream: TlsStream<TcpStream>,
    address: SocketAddr,
    permit: &ConnectionPermit,
    identity: PeerIdentity,
    frame: FromRunner,
) {
    let welcome = introduced(frame, &identity).and_then(|introduced| {
        let allowance = core.allowances.of(introduced.container());
        allowance.come()?;
        Ok((introduced, allowance))
    });
    let (introduced, allowance) = match welcome {
        Ok(welcome) => welcome,
        Err(refusal) => {
            permit.stay(refuse(core, stream, address, refusal)).await;
            return;
        }
    };
    permit.identified();
    match introduced {
        ConnectionPurpose::Session(id, hello) => {
            open::serve(core, stream, address, identity, allowance, id, *hello).await;
        }
        ConnectionPurpose::Streams(claim) => streams::serve(core, stream, address, claim).await,
        ConnectionPurpose::Again(id, request) => {
            let answer = readmit::answer(core, address.ip(), &identity, id, &request);
            if let Some(Some(answer)) = core.shutdown.run_until_cancelled(answer).await {
                farewell(stream, &answer).await;
            }
        }
    }
}

async fn greet(
    stream: TcpStream,
    port: &Port,
    core: &Core,
    permit: &ConnectionPermit,
) -> Result<(TlsStream<TcpStream>, Option<PeerIdentity>, FirstFrame), Greeting> {
    wire::lasting(&stream)?;
    let mut stream = port.handshakes.accept(permit, &port.acceptor, stream).await?;
    let identity = PeerIdentity::of(stream.get_ref().1)?;
    let container = identity.as_ref().and_then(|identity| identity.name.parse().ok());
    let body = match container.map(|id| core.allowances.of(id)) {
        Some(allowance) => allowance.greeted(first_frame(&mut stream, MAX_FRAME_BYTES)).await,
        None => first_frame(&mut stream, STRANGER_FRAME_BYTES).await,
    };
    let body = match body {
        // Runners see by the handshake whether a manager still is one.
        Err(Greeting::Silent) if identity.is_some() => return Err(Greeting::Looked),
        body => body?,
    };
    Ok((stream, identity, understood(&body)?))
}

/// Reads the first frame and not a byte beyond it.
async fn first_frame(stream: &mut (impl AsyncRead + Unpin), limit: usize) -> Result<Vec<u8>, Greeting> {
    let mut header = [0; wire::HEADER];
    if let Err(error) = stream.read_exact(&mut header).await {
        return Err(match error.kind() {
            io::ErrorKind::UnexpectedEof => Greeting::Silent,
            _ => Greeting::Frame(error.into()),
        });
    }
    let size = u32::from_be_bytes(header) as usize;
    if size > limit {
        return Err(WireError::TooLarge { size, limit }.into());
    }
    // Grows with what arrives, not with what was announced.
    let mut body = Vec::new();
    (&mut *stream)
        .take(size as u64)
        .read_to_end(&mut body)
        .await
        .map_err(WireError::from)?;
    if body.len() < size {
        return Err(WireError::Io(io::ErrorKind::UnexpectedEof.into()).into());
    }
    Ok(body)
}

pub(super) fn complain(core: &Core, address: SocketAddr, reason: &str) {
    if core.complaints.due(address.ip()) {
        warn!(%address, reason, "rejected a client on the session port");
    }
}

pub(in crate::session) async fn refuse(
    core: &Core,
    stream: TlsStream<TcpStream>,
    address: SocketAddr,
    refusal: Refusal,
) {
    complain(core, address, &refusal.reason);
    farewell(stream, &refusal.into()).await;
}

/// Sends the last frame and closes.
pub(super) async fn farewell(mut stream: TlsStream<TcpStream>, frame: &FromManager) {
    let last = async {
        wire::write_frame(&mut stream, frame, MAX_FRAME_BYTES).await?;
        stream.shutdown().await?;
        // Bytes that arrive after a close would make the system take back what was just sent.
        let mut rest = stream.take(DRAINED_BYTES);
        tokio::io::copy(&mut rest, &mut tokio::io::sink()).await?;
        Ok::<_, WireError>(())
    };
    match timeout(FAREWELL, last).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(%error, "the last frame of a connection may not have arrived"),
        Err(_) => debug!("a connection did not close in time"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        command::{Command, DiscoveryCommand},
        model::{ContainerId, DiscoveredRunner, ScanCount, ScanId, ScanPlan},
        state::fixture::{StateFixture, TERM},
    };

    /// Whoever waits to be found by a scan would have the places that are kept for runners.
    #[test]
    fn runners_are_known_by_where_they_are_and_candidates_are_not() {
        let mut bench = StateFixture::new();
        bench.ready(1);
        let met = DiscoveredRunner {
            id: ContainerId(2),
            name: "stranger".parse().unwrap(),
            address: "10.0.0.66:7997".parse().unwrap(),
            fingerprint: "k".into(),
        };
        let plan = ScanPlan::new(vec!["10.0.0.0/24".parse().unwrap()], Some(vec![7997])).unwrap();
        let (id, scheduled) = (ScanId(1), false);
        let scan = DiscoveryCommand::Scan { id, plan, scheduled };
        bench.apply(Command::Discovery(scan)).unwrap();
        let progress = DiscoveryCommand::Progress {
            id,
            term: TERM,
            count: ScanCount::default(),
            met: vec![met],
            findings: Vec::new(),
        };
        bench.apply(Command::Discovery(progress)).unwrap();
        assert_eq!(bench.state.containers(None).count(), 2);
        let known: Vec<_> = addresses_of_runners(&bench.state).collect();
        assert_eq!(known, [IpAddr::from([10, 0, 0, 1])]);
    }

    #[tokio::test]
    async fn a_first_frame_is_bounded_whole_and_alone() {
        let read = async |mut bytes: &[u8]| {
            let frame = first_frame(&mut bytes, 4).await;
            (frame, bytes.len())
        };
        let (frame, left) = read(&[0, 0, 0, 2, 7, 8, 9]).await;
        assert_eq!((frame.unwrap(), left), (vec![7, 8], 1));
        let (frame, _) = read(&[0, 0, 0, 5, 1, 2, 3, 4, 5]).await;
        assert!(matches!(
            frame,
            Err(Greeting::Frame(WireError::TooLarge { size: 5, limit: 4 }))
        ));
        let (frame, _) = read(&[0, 0, 0, 3, 1]).await;
        assert!(matches!(frame, Err(Greeting::Frame(WireError::Io(_)))));
        assert!(matches!(read(&[]).await.0, Err(Greeting::Silent)));
    }
}
