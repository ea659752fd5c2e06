//! The ports of the agents that expose `tcp`, on the address of the gateway's own listener.
//!
//! The bytes are passed on unchanged. A connection that the policy or a limit does not allow is reset at once.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use tokio::{
    net::{TcpListener, TcpSocket},
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    gateway::Gateway,
    http::proxy::splice_lasting,
    model::{
        Agent, AgentId, Desired, ObjectKind, ProxyChoice, ProxyError, StreamService, Tables,
        hub::HubErrorKind,
    },
    session::Destination,
    state::State,
    task::spawn_boxed,
    wire::RelayedTcp,
};

/// The longest time between two checks of the ports, and of whether a connection may stay open.
const CHECK: Duration = Duration::from_millis(500);

/// The shortest time between two checks of the ports, and the pause after `accept` has failed.
const PAUSE: Duration = Duration::from_millis(20);

const BACKLOG: u32 = 1024;

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv6() {
        TcpSocket::new_v6()?
    } else {
        TcpSocket::new_v4()?
    };
    socket.set_reuseaddr(true)?;
    // Managers on one machine share the port, and so do a manager's old and new listener when its settings change.
    socket.set_reuseport(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Keeps a listener open for each port in the state, until this future is dropped.
pub(super) async fn follow_ports(gateway: Arc<ArcSwap<Gateway>>, ip: IpAddr) {
    let consensus = gateway.load().deps.consensus.clone();
    let mut agents = consensus.watch(Tables::of(&[ObjectKind::Agent]));
    let mut open = BTreeMap::new();
    loop {
        let wanted = consensus.objects().gateway_settings().tcp_ports.clone();
        open.retain(|(agent, port), _| wanted.get(agent) == Some(port));
        let mut failures = Vec::new();
        for (&agent, &port) in wanted.iter() {
            if open.contains_key(&(agent, port)) {
                continue;
            }
            match listen(SocketAddr::new(ip, port)) {
                Ok(listener) => {
                    let task = spawn_boxed(accept(gateway.clone(), listener, agent));
                    open.insert((agent, port), AbortOnDropHandle::new(task));
                }
                Err(error) => failures.push(format!(
                    "cannot listen on TCP port {port} ({error}): stop the program that uses it, or choose other ports with \
                     `quorate gateway tcp-ports`"
                )),
            }
        }
        let problem = failures.into_iter().next();
        gateway
            .load()
            .tcp_problem
            .send_if_modified(|known| std::mem::replace(known, problem.clone()) != problem);
        sleep(PAUSE).await;
        let _ = timeout(CHECK, agents.changed()).await;
    }
}

async fn accept(gateway: Arc<ArcSwap<Gateway>>, listener: TcpListener, agent: AgentId) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                if let Ok(stream) = RelayedTcp::new(stream) {
                    // It outlives the listener, as a WebSocket does.
                    spawn_boxed(gateway.load_full().carry(stream, from.ip().to_canonical(), agent));
                }
            }
            Err(_) => sleep(PAUSE).await,
        }
    }
}

/// The agent, if the client may be connected to it.
fn admitted(state: &State, agent: AgentId, client: IpAddr) -> Option<&Arc<Agent>> {
    let policy = &state.gateway_settings().policy;
    state.agent(agent).filter(|agent| {
        agent.spec.exposes_tcp()
            && agent.desired != Desired::Paused
            && policy.admits_tcp(&agent.spec.name, client)
    })
}

impl Gateway {
    async fn carry(self: Arc<Self>, stream: RelayedTcp, client: IpAddr, agent: AgentId) {
        let name =
            admitted(&self.deps.consensus.objects(), agent, client).map(|agent| agent.spec.name.clone());
        let Some(name) = name else {
            return tracing::debug!(%agent, %client, "the policy does not allow a TCP connection");
        };
        let Ok(_permits) = self.limits.begin_connection(client) else {
            return tracing::debug!(agent = %name, %client, "a TCP connection exceeds a limit");
        };
        let began = Instant::now();
        let gateway = self.clone();
        let reached = async move {
            let find = |state: &State| {
                admitted(state, agent, client).ok_or_else(|| {
                    ProxyError::from(HubErrorKind::Forbidden.because("it is no longer exposed"))
                })?;
                Destination::for_tcp(state, &name, ProxyChoice::default())
            };
            let deps = &gateway.deps;
            let reached = deps
                .streams
                .reach_patiently(&deps.consensus, StreamService::Tcp, &name, find)
                .await;
            reached.inspect_err(
                |error| tracing::debug!(agent = %name, %error, "cannot reach a replica over TCP"),
            )
        };
        let reached = self.on_manager(reached).await.and_then(Result::ok);
        self.deps
            .traffic
            .record(agent, reached.is_none(), began.elapsed());
        let Some((target, destination)) = reached else {
            return;
        };
        let is_allowed = |state: &State| {
            admitted(state, agent, client).is_some() && !self.deps.streams.has_lost(state, &destination)
        };
        let withdrawn = async {
            while is_allowed(&self.deps.consensus.objects()) {
                sleep(CHECK).await;
            }
        };
        let abandoned = target.abandoned();
        tokio::select! {
            // The client learns of a failure from the reset.
            _ = splice_lasting(stream, target) => {}
            () = withdrawn => {}
            () = abandoned => {}
        }
    }
}
