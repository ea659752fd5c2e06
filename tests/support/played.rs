//! Runners of this process, which speak the real protocol and run nothing.

use std::{
    collections::{BTreeMap, VecDeque},
    error::Error,
    sync::Arc,
    time::{Duration, Instant},
};

use quorate_client::Page;
use quorate_model::{
    AgentId, AgentState, Capabilities, ContainerId, ContainerState, IncarnationClaim, Labels, PlacementId,
    PlacementRole, ReplicaId, Resources,
    session::{Assignment, FromManager, FromRunner, Hello, MAX_FRAME_BYTES, PROTOCOL, PlacementReport},
};
pub use quorate_runner::pace::PATIENCE;
use quorate_runner::pace::{ANSWER, DIAL, next_heartbeat};
use quorate_runtime::wire::{
    self, FramedReader, FramedWriter,
    streams::{Limits, Mux, Role},
};
use quorate_security::{self as security, JoinToken, KeyRequest, Leaf, Trust};
use tokio::{
    io::{ReadHalf, WriteHalf, split},
    net::TcpStream,
    time::{sleep, sleep_until, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::sync::CancellationToken;

use super::Cluster;

/// As a runner has it: until it asks for the certificate that a manager wants it to have.
const RENEW: Duration = Duration::from_secs(20);

/// Where all runners may go.
pub struct ManagerAccess {
    pub managers: Vec<String>,
    pub token: JoinToken,
    pub trust: Trust,
}

impl ManagerAccess {
    pub fn of(cluster: &Cluster, count: usize) -> Arc<Self> {
        let token = std::fs::read_to_string(cluster.bundle().join("join.token")).unwrap();
        Self::with_token(cluster, count, &token)
    }

    /// With a join token of its own.
    pub fn with_token(cluster: &Cluster, count: usize, token: &str) -> Arc<Self> {
        let ca = std::fs::read_to_string(cluster.bundle().join("ca.pem")).unwrap();
        let managers = (0..count).map(|at| format!("127.0.0.1:{}", cluster.session_port(at)));
        Arc::new(Self {
            managers: managers.collect(),
            token: token.trim().parse().unwrap(),
            trust: Trust::from_pem(&ca).unwrap(),
        })
    }
}

/// What a runner has to tell at the end.
#[derive(Debug, Default)]
pub struct RunnerReport {
    pub wrong: Vec<String>,
    pub sessions: u32,
    /// The longest that its lease was without a renewal.
    pub longest: Duration,
    /// When each heartbeat was sent that was acknowledged, and how long that took.
    pub trips: Vec<(Instant, Duration)>,
}

pub struct Runner {
    pub access: Arc<ManagerAccess>,
    /// What it says of itself.
    about: Hello,
    container: ContainerId,
    pub leaf: Leaf,
    /// Which manager is tried next.
    at: usize,
    seq: u64,
    /// The sessions that it has asked for.
    asked: u64,
    reports: BTreeMap<ReplicaId, PlacementReport>,
    /// After so long without a renewal its exclusive agents would be stopped.
    fenced: Duration,
    /// When the last heartbeat was sent that was acknowledged.
    counted: Option<Instant>,
    told: RunnerReport,
}

type Reader = FramedReader<ReadHalf<TlsStream<TcpStream>>>;
type Writer = FramedWriter<WriteHalf<TlsStream<TcpStream>>>;

pub async fn connect(address: &str, tls: Arc<rustls::ClientConfig>) -> std::io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    TlsConnector::from(tls)
        .connect(security::manager_name(), stream)
        .await
}

async fn dial(address: &str, tls: Arc<rustls::ClientConfig>) -> std::io::Result<(Reader, Writer)> {
    let (read, write) = split(connect(address, tls).await?);
    Ok((
        FramedReader::new(read, MAX_FRAME_BYTES),
        FramedWriter::new(write, MAX_FRAME_BYTES),
    ))
}

/// What a runner of this name says of itself if it has nothing to say.
pub fn about(name: &str) -> Hello {
    Hello {
        name: name.parse().unwrap(),
        boot: 7,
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

/// An assignment that nobody gave.
pub fn invented(n: u64) -> Assignment {
    Assignment {
        placement: PlacementId(n),
        replica: ReplicaId {
            agent: AgentId(n),
            ordinal: 1,
        },
        epoch: n,
        generation: 1,
        role: PlacementRole::Active,
        run: true,
    }
}

pub fn runs(assigned: &Assignment) -> PlacementReport {
    PlacementReport {
        placement: assigned.placement,
        replica: assigned.replica,
        epoch: assigned.epoch,
        generation: assigned.generation,
        state: AgentState::Running,
        reason: "runs as process 7".into(),
        restarts: 0,
        number: 1,
        exit_code: None,
        details: Default::default(),
    }
}

impl Runner {
    pub async fn join(access: Arc<ManagerAccess>, number: usize) -> Self {
        let at = number % access.managers.len();
        Self::join_as(access, at, about(&format!("box-{number}"))).await
    }

    /// Joins by this manager, and says this of itself.
    pub async fn join_as(access: Arc<ManagerAccess>, at: usize, about: Hello) -> Self {
        let name = about.name.clone();
        let joined = Self::try_join(access, at, about).await;
        joined.unwrap_or_else(|error| panic!("{name}: {error:?}"))
    }

    /// As [`Self::join_as`], unless it is not let in.
    pub async fn try_join(
        access: Arc<ManagerAccess>,
        at: usize,
        about: Hello,
    ) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let request = KeyRequest::generate()?;
        let tls = security::pinned_client(access.token.ca())?;
        let (mut reader, mut writer) = dial(&access.managers[at], tls).await?;
        let enroll = FromRunner::Enroll {
            protocol: PROTOCOL,
            token: access.token.to_string(),
            csr: request.csr_pem.clone(),
            hello: about.clone(),
        };
        writer.send(&enroll).await?;
        let answer = reader.read().await?;
        let Some(FromManager::Certificate { container, chain }) = answer else {
            return Err(format!("{answer:?}").into());
        };
        Ok(Self {
            leaf: Leaf::from_pem(&chain, &request.key_pem)?,
            access,
            about,
            container,
            at,
            seq: 0,
            asked: 0,
            reports: BTreeMap::new(),
            fenced: Duration::MAX,
            counted: None,
            told: RunnerReport::default(),
        })
    }

    pub async fn live(mut self, end: CancellationToken) -> RunnerReport {
        while !end.is_cancelled() {
            let opened = timeout(DIAL + ANSWER, self.open()).await.ok().flatten();
            if let Some((reader, writer)) = opened {
                self.told.sessions += 1;
                self.serve(reader, writer, &end).await;
            }
            // The next one, as a runner does when a session breaks.
            self.at += 1;
            sleep(Duration::from_millis(50)).await;
        }
        self.told
    }

    pub async fn open(&mut self) -> Option<(Reader, Writer)> {
        let tls = security::session_client(&self.access.trust, Some(&self.leaf)).unwrap();
        let managers = &self.access.managers;
        let (mut reader, mut writer) = dial(&managers[self.at % managers.len()], tls).await.ok()?;
        self.asked += 1;
        let hello = FromRunner::Hello {
            protocol: PROTOCOL,
            hello: Hello {
                start: IncarnationClaim {
                    session: self.asked,
                    ..IncarnationClaim::default()
                },
                placements: self.reports.values().cloned().collect(),
                ..self.about.clone()
            },
        };
        writer.send(&hello).await.ok()?;
        match reader.read().await.ok()?? {
            FromManager::Welcome {
                container,
                fence_after_ms,
                ..
            } => {
                assert_eq!(container, self.container);
                self.fenced = Duration::from_millis(fence_after_ms);
            }
            FromManager::Refused { retry: true, .. } => return None,
            other => {
                self.told.wrong.push(format!("{}: {other:?}", self.about.name));
                return None;
            }
        }
        Some((reader, writer))
    }

    /// The second connection of a session that is open at its manager.
    pub async fn streams(&self, (reader, writer): &mut (Reader, Writer)) -> Mux {
        writer.send(&FromRunner::WantStreams).await.unwrap();
        let ticket = loop {
            if let FromManager::OpenStreams { ticket } = reader.read().await.unwrap().unwrap() {
                break ticket;
            }
        };
        let tls = security::session_client(&self.access.trust, Some(&self.leaf)).unwrap();
        let managers = &self.access.managers;
        let mut stream = connect(&managers[self.at % managers.len()], tls).await.unwrap();
        let (container, boot) = (self.container, self.about.boot);
        let first = FromRunner::Streams {
            container,
            boot,
            ticket,
        };
        wire::write_frame(&mut stream, &first, MAX_FRAME_BYTES)
            .await
            .unwrap();
        let answer = wire::read_frame(&mut stream, MAX_FRAME_BYTES).await.unwrap();
        assert_eq!(answer, Some(FromManager::StreamsOpen));
        Mux::new(stream, Role::Dialled, Limits::default())
    }

    /// Until the session breaks, or no heartbeat is counted for too long.
    async fn serve(&mut self, mut reader: Reader, mut writer: Writer, end: &CancellationToken) {
        let mut waiting: VecDeque<(u64, Instant)> = VecDeque::new();
        let (mut beat_at, mut patient_until) = (Instant::now(), Instant::now() + PATIENCE);
        let (mut renew_at, mut list) = (None, Vec::new());
        loop {
            let sent = tokio::select! {
                () = end.cancelled() => return,
                () = sleep_until(patient_until.into()) => return,
                () = sleep_until(beat_at.into()) => {
                    beat_at = Instant::now() + next_heartbeat();
                    self.seq += 1;
                    waiting.push_back((self.seq, Instant::now()));
                    writer.send(&FromRunner::Heartbeat { seq: self.seq, applied: 0 }).await
                }
                () = sleep_until(renew_at.unwrap_or(beat_at).into()), if renew_at.is_some() => {
                    renew_at = None;
                    let csr = self.leaf.renewal().unwrap().csr_pem;
                    writer.send(&FromRunner::Renew { csr }).await
                }
                frame = reader.read() => match frame {
                    Ok(Some(FromManager::HeartbeatAck { seq })) => {
                        while let Some((_, at)) = waiting.front().copied().filter(|(known, _)| *known <= seq) {
                            waiting.pop_front();
                            self.acknowledged(at);
                            patient_until = Instant::now() + PATIENCE;
                        }
                        Ok(())
                    }
                    Ok(Some(FromManager::Lease { fence_after_ms })) => {
                        self.fenced = Duration::from_millis(fence_after_ms);
                        Ok(())
                    }
                    Ok(Some(FromManager::Spec { .. } | FromManager::Prefer { .. } | FromManager::Managers { .. })) => Ok(()),
                    Ok(Some(FromManager::RenewCertificate)) => {
                        renew_at = Some(Instant::now() + RENEW.mul_f64(rand::random_range(0.3..1.0)));
                        Ok(())
                    }
                    Ok(Some(FromManager::Certificate { chain, .. })) => {
                        let key = self.leaf.renewal().unwrap().key_pem;
                        self.leaf = Leaf::from_pem(&chain, &key).unwrap();
                        writer.send(&FromRunner::Renewed).await
                    }
                    // So few that a list is one part.
                    Ok(Some(FromManager::Desired { placements, .. })) => {
                        list = placements;
                        self.follow(&list, &mut writer).await
                    }
                    Ok(Some(FromManager::DesiredChanges { changes, .. })) => {
                        list = changes.apply(list);
                        self.follow(&list, &mut writer).await
                    }
                    Ok(Some(FromManager::Echo { number })) => writer.send(&FromRunner::Echo { number }).await,
                    _ => return,
                },
            };
            if sent.is_err() {
                return;
            }
        }
    }

    async fn follow(&mut self, list: &[Assignment], writer: &mut Writer) -> Result<(), wire::WireError> {
        let news: Vec<_> = list.iter().filter_map(|a| self.assigned(a)).collect();
        if list.len() < self.reports.len() || list.iter().any(|a| !a.run) {
            self.told
                .wrong
                .push(format!("{} is to stop an agent", self.about.name));
        }
        for report in news {
            writer.send(&FromRunner::Report(report)).await?;
        }
        Ok(())
    }

    fn acknowledged(&mut self, sent: Instant) {
        self.told.trips.push((sent, sent.elapsed()));
        if let Some(before) = self.counted {
            let lease = Instant::now() - before;
            self.told.longest = self.told.longest.max(lease);
            if lease > self.fenced {
                let words = format!("{} would have stopped its agents: {lease:?}", self.about.name);
                self.told.wrong.push(words);
            }
        }
        self.counted = Some(sent);
    }

    /// What is to be reported of an agent that is to run.
    fn assigned(&mut self, assigned: &Assignment) -> Option<PlacementReport> {
        let report = runs(assigned);
        let before = self.reports.insert(assigned.replica, report.clone());
        let Some(before) = before else {
            return Some(report);
        };
        if before == report {
            return None;
        }
        let words = format!("it is to start anew: {report:?} and not {before:?}");
        self.told.wrong.push(words);
        Some(report)
    }
}

/// How many containers are ready.
pub async fn ready(cluster: &Cluster) -> usize {
    let (client, mut ready, mut after) = (cluster.client_of_all(), 0, None);
    loop {
        let page = Page {
            after,
            limit: Some(100),
            ..Page::default()
        };
        let list = client.containers(&page).await.unwrap();
        ready += list
            .items
            .iter()
            .filter(|one| one.state == ContainerState::Ready)
            .count();
        after = list.next;
        if after.is_none() {
            return ready;
        }
    }
}
