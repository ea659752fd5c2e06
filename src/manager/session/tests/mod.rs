//! Tests of sessions against a real single-manager cluster, with real connections and certificates.

mod admission;
mod floods;
mod golden;
mod intruders;
mod overload;
mod peer;
mod readmission;
mod sessions;
mod streams;
mod tails;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::BoxFuture;
use rustls::ClientConfig;
use tempfile::TempDir;
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::sync::CancellationToken;

use self::peer::Peer;
use super::{Deps, SessionRegistry, SessionServer, Streams, liveness::heartbeats::DigestEntry};
use crate::{
    command::{
        AgentCommand, Binding, ClusterCommand, Command, ContainerCommand, IdempotencyKey, LocateResult,
        Outcome, Precondition, Principal, Reply,
    },
    consensus::{
        BootstrapMode, Clock, Consensus, Fatal, Options, ProposeError, RaftSettings, Running, Stores,
    },
    model::{
        AgentId, AgentState, Capabilities, Container, ContainerId, Desired, IncarnationClaim, JoinBounds,
        JoinRole, JoinTokenId, KeyFingerprint, Labels, ManagerId, PeerInfo, ReplicaId, Resources, Revision,
        Role, Timestamp, Token, TokenId, Versions,
        session::{Assignment, FromManager, FromRunner, Hello, MAX_FRAME_BYTES, PROTOCOL, PlacementReport},
    },
    peers::{BoxedStream, Dial, LocalNode, Peers},
    security::{self, Ca, JoinToken, KeyRequest, Leaf},
    state::State,
};

/// Generous: what is waited for takes milliseconds, on a machine that may be busy.
const WAIT: Duration = Duration::from_secs(30);

/// There is nobody to dial.
#[derive(Debug)]
struct Alone;

impl Dial for Alone {
    fn dial(&self, _address: String, _: Option<ManagerId>) -> BoxFuture<'static, io::Result<BoxedStream>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }
}

/// The keys of runners, as the state has them.
#[derive(Debug)]
struct Pins(Consensus);

impl security::KeyPins for Pins {
    fn runner(&self, name: &str) -> Option<KeyFingerprint> {
        let state = self.0.objects();
        state.runner_pin(name.parse().ok()?).map(|pin| pin.key)
    }
}

struct Bench {
    consensus: Consensus,
    running: Running,
    server: SessionServer,
    shutdown: CancellationToken,
    address: SocketAddr,
    ca: Arc<Ca>,
    keyring: Arc<security::Keyring>,
    streams: Arc<Streams>,
    /// What the leader counted.
    counted: Arc<Mutex<Vec<DigestEntry>>>,
    _dir: TempDir,
}

impl Bench {
    /// A manager whose cluster is founded.
    async fn start() -> Self {
        let bench = Self::start_with(true).await;
        bench
            .until("the cluster is founded", |state| state.cluster_id().is_some())
            .await;
        bench
    }

    async fn start_with(founded: bool) -> Self {
        security::install_crypto();
        let ca = Arc::new(Ca::generate("test").unwrap());
        Self::start_in(TempDir::new().unwrap(), ca, founded).await
    }

    async fn start_in(dir: TempDir, ca: Arc<Ca>, founded: bool) -> Self {
        let counted = Arc::new(Mutex::new(Vec::new()));
        let counting = counted.clone();
        let me = PeerInfo {
            peer: "peer-1".into(),
            api: "api-1".into(),
            session: "session-1".into(),
        };
        let fatal: Fatal = Arc::new(|why| panic!("{why}"));
        let incarnation = 11;
        let peers = Peers::new(Arc::new(Alone), LocalNode { id: 1, incarnation });
        let options = Options {
            info: me.clone(),
            stores: Stores::open(dir.path(), fatal.clone()).await.unwrap(),
            clock: Clock::system(),
            raft: RaftSettings {
                heartbeat: Duration::from_millis(50),
                election_min: Duration::from_millis(150),
                election_max: Duration::from_millis(300),
                snapshot_every: 10_000,
                keep_logs: 1_000,
            },
            first: BootstrapMode::Form(BTreeMap::from([(1, me)])),
            bootstrap: founded.then(|| bootstrap(&ca)).into_iter().collect(),
            peers: peers.clone(),
            fatal,
        };
        let (consensus, running) = Consensus::start(options).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let leaf = ca.issue_manager(1, &[]).unwrap();
        let roster = Arc::<SessionRegistry>::default();
        let keyring = Arc::new(security::Keyring::of(&ca).unwrap());
        let blobs = dir.path().join("blobs");
        let blobs = crate::blobs::Blobs::open(&blobs, u64::MAX, consensus.clone(), peers.clone());
        let blobs = blobs.await.unwrap();
        let streams = Streams::start(roster.clone(), peers.clone());
        let deps = Deps {
            telemetry: tokio::sync::watch::channel(Arc::default()).1,
            hub: crate::hub::Hub::start(
                consensus.clone(),
                peers.clone(),
                blobs.clone(),
                Default::default(),
            ),
            blobs,
            consensus: consensus.clone(),
            peers: peers.clone(),
            count: Arc::new(move |digest| counting.lock().unwrap().extend(&digest.heartbeats)),
            find_runner: Arc::new(|place, _| {
                let answer = match place.container.as_str() {
                    "there" => LocateResult::There,
                    _ => LocateResult::Missing("it is elsewhere".into()),
                };
                Box::pin(async move { answer })
            }),
            keyring: keyring.clone(),
            tls: security::Credentials::new(leaf, &[ca.trust().clone()])
                .unwrap()
                .session_server(&(Arc::new(Pins(consensus.clone())) as _))
                .unwrap(),
            samples: Arc::default(),
            roster,
            streams: streams.clone(),
            connections: 1_000,
        };
        let shutdown = CancellationToken::new();
        let server = SessionServer::start(vec![listener], deps, shutdown.clone());
        Self {
            consensus,
            running,
            server,
            shutdown,
            address,
            ca,
            keyring,
            streams,
            counted,
            _dir: dir,
        }
    }

    async fn stop(self) {
        self.shutdown.cancel();
        timeout(WAIT, self.server.stopped())
            .await
            .expect("sessions do not end");
        self.running.stop().await;
    }

    /// A busy machine may not apply a large command within the deadline of a write. It is then repeated under its key.
    async fn propose(&self, command: Command) -> Reply {
        let key = IdempotencyKey {
            principal: TokenId(1),
            key: rand::random::<u128>().to_string(),
            fingerprint: 0,
        };
        let once = || {
            self.consensus
                .propose(Principal::Manager, Some(key.clone()), command.clone())
        };
        let answered = async {
            loop {
                match once().await {
                    Err(ProposeError::Unknown(_)) => {}
                    answer => return answer.unwrap(),
                }
            }
        };
        timeout(WAIT, answered).await.expect("a command gets no answer")
    }

    /// Waits until the state is as wanted, and gives it.
    async fn until(&self, what: &str, holds: impl Fn(&State) -> bool) -> Arc<State> {
        let mut applied = self.consensus.watch_applied();
        let reached = async {
            loop {
                let state = self.consensus.state();
                if holds(&state) {
                    return state;
                }
                applied.changed().await.unwrap();
            }
        };
        timeout(WAIT, reached)
            .await
            .unwrap_or_else(|_| panic!("never: {what}"))
    }

    fn container(&self, id: ContainerId) -> Arc<Container> {
        self.consensus.state().container(id).unwrap().clone()
    }

    /// A join token that the cluster knows.
    async fn token(
        &self,
        role: JoinRole,
        expires_at: Option<Timestamp>,
        uses_left: Option<u32>,
    ) -> JoinToken {
        let token = JoinToken::generate(self.ca.fingerprint()).unwrap();
        let stored = stored(&token, role, expires_at, uses_left);
        let command = Command::Cluster(ClusterCommand::CreateJoinToken(stored));
        self.propose(command).await.result.unwrap();
        token
    }

    async fn connect(&self, tls: Arc<ClientConfig>) -> Peer {
        Peer::over(self.dial(tls).await)
    }

    async fn dial(&self, tls: Arc<ClientConfig>) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(self.address).await.unwrap();
        let stream = TlsConnector::from(tls)
            .connect(security::manager_name(), stream)
            .await;
        stream.unwrap()
    }

    /// The answer to a stranger's frame.
    async fn ask(&self, frame: FromRunner) -> FromManager {
        let mut peer = self
            .connect(security::pinned_client(self.ca.fingerprint()).unwrap())
            .await;
        peer.send(frame).await;
        peer.read().await
    }

    async fn enroll(&self, name: &str, token: &str) -> FromManager {
        self.ask(FromRunner::Enroll {
            protocol: PROTOCOL,
            token: token.to_owned(),
            csr: KeyRequest::generate().unwrap().csr_pem,
            hello: hello(name, 1),
        })
        .await
    }

    /// A runner that has joined.
    async fn runner(&self, name: &str) -> Runner {
        let token = self.token(JoinRole::Runner, None, None).await;
        let request = KeyRequest::generate().unwrap();
        let answer = self
            .ask(FromRunner::Enroll {
                protocol: PROTOCOL,
                token: token.to_string(),
                csr: request.csr_pem,
                hello: hello(name, 1),
            })
            .await;
        let FromManager::Certificate { container, chain } = answer else {
            panic!("not joined: {answer:?}");
        };
        Runner {
            id: container,
            leaf: Leaf::from_pem(&chain, &request.key_pem).unwrap(),
            name: name.to_owned(),
        }
    }

    /// Connects with a runner's certificate and says one thing.
    async fn say(&self, leaf: &Leaf, frame: FromRunner) -> Peer {
        let tls = security::session_client(self.ca.trust(), Some(leaf)).unwrap();
        let mut peer = self.connect(tls).await;
        peer.send(frame).await;
        peer
    }

    async fn hello(&self, runner: &Runner, boot: u64) -> Peer {
        self.introduce(runner, self.about(runner, boot)).await
    }

    async fn introduce(&self, runner: &Runner, hello: Hello) -> Peer {
        let frame = FromRunner::Hello {
            protocol: PROTOCOL,
            hello,
        };
        self.say(&runner.leaf, frame).await
    }

    /// What a runner says for its next session: of the start that its container has, or of one that follows it in
    /// the same place.
    fn about(&self, runner: &Runner, boot: u64) -> Hello {
        let state = self.consensus.state();
        let starts = state.container(runner.id).map(|known| known.starts.clone());
        let starts = starts.unwrap_or_default();
        Hello {
            start: IncarnationClaim {
                after: starts.number,
                claim: 0,
                lock: 1,
                session: starts.shown.session + 1,
            },
            ..hello(&runner.name, boot)
        }
    }

    /// A session that is open, with its first list taken.
    async fn session(&self, runner: &Runner, boot: u64) -> Peer {
        let mut peer = self.hello(runner, boot).await;
        peer.welcome().await;
        peer.desired().await;
        peer
    }

    /// An agent, placed in a container.
    async fn agent(&self, n: u64, container: ContainerId) -> (AgentId, Revision) {
        self.large_agent(n, container, 0).await
    }

    /// An agent with an argument of so many bytes.
    async fn large_agent(&self, n: u64, container: ContainerId, size: usize) -> (AgentId, Revision) {
        let id = AgentId(n);
        let name = format!("agent-{n}");
        let spec = serde_json::json!({ "name": name, "command": "sh", "args": ["x".repeat(size)] });
        let spec = serde_json::from_value(spec).unwrap();
        let deployed = self
            .propose(Command::Agent(AgentCommand::Deploy { id, spec }))
            .await;
        assert_eq!(deployed.result, Ok(Outcome::AgentDeployed(id)));
        let placed = self
            .propose(Command::Agent(AgentCommand::Place(vec![binding(id, container)])))
            .await;
        let made = Ok(Outcome::Placed { made: 1, refused: 0 });
        assert_eq!(placed.result, made);
        (id, placed.revision)
    }

    /// What the runner that has an agent would report of it.
    fn seen(&self, agent: AgentId, state: AgentState) -> PlacementReport {
        let replica = replica(agent);
        let known = self.consensus.state().active(replica).unwrap().clone();
        PlacementReport {
            placement: known.id,
            replica,
            epoch: known.epoch,
            generation: known.generation,
            state,
            reason: "as observed".into(),
            restarts: 0,
            number: self.consensus.state().revision(),
            exit_code: None,
            details: Default::default(),
        }
    }

    async fn want(&self, id: AgentId, desired: Desired) {
        let condition = Precondition::Any;
        let command = AgentCommand::SetDesired {
            id,
            desired,
            condition,
        };
        self.propose(Command::Agent(command)).await.result.unwrap();
    }

    async fn remove(&self, id: ContainerId) {
        let condition = Precondition::Any;
        let command = ContainerCommand::Remove { id, condition };
        self.propose(Command::Container(command)).await.result.unwrap();
    }
}

fn bootstrap(ca: &Ca) -> ClusterCommand {
    let token = JoinToken::generate(ca.fingerprint()).unwrap();
    ClusterCommand::Bootstrap {
        cluster_id: "test".into(),
        admin: Token {
            id: TokenId(1),
            name: "admin".parse().unwrap(),
            role: Role::Admin,
            hash: [0; 32],
            expires_at: None,
            version: 0,
            scope: None,
            namespaces: Default::default(),
            logs: false,
            identity: None,
        },
        join: stored(&token, JoinRole::Runner, None, None),
        next_manager: 2,
    }
}

fn stored(
    token: &JoinToken,
    role: JoinRole,
    expires_at: Option<Timestamp>,
    uses_left: Option<u32>,
) -> crate::model::JoinToken {
    crate::model::JoinToken {
        id: JoinTokenId(token.id()),
        role,
        hash: token.hash(),
        expires_at,
        uses_left,
        labels: Default::default(),
        // It gives any name, also one that was left by another.
        bounds: JoinBounds {
            name: Some("*".parse().unwrap()),
            ..JoinBounds::default()
        },
        version: 0,
    }
}

fn hello(name: &str, boot: u64) -> Hello {
    Hello {
        name: name.parse().unwrap(),
        boot,
        start: IncarnationClaim::default(),
        engine_container: None,
        engine_proof: None,
        labels: Labels::default(),
        capabilities: Capabilities::default(),
        resources: Resources::default(),
        assessment: None,
        placements: Vec::new(),
        results: Vec::new(),
    }
}

fn replica(agent: AgentId) -> ReplicaId {
    ReplicaId { agent, ordinal: 1 }
}

/// What a plan would say of an agent that was just deployed.
fn binding(agent: AgentId, container: ContainerId) -> Binding {
    Binding {
        replica: replica(agent),
        after: 0,
        generation: 1,
        container,
    }
}

/// A runner's lasting half.
struct Runner {
    id: ContainerId,
    leaf: Leaf,
    name: String,
}

/// What a refusal says, and whether to try again.
#[track_caller]
fn refusal(answer: impl Debug + Into<FromManager>) -> (String, bool) {
    match answer.into() {
        FromManager::Refused { reason, retry } => (reason, retry),
        other => panic!("not refused: {other:?}"),
    }
}
