//! What a runner and a manager say to each other over a session.
//!
//! Frames are postcard. The first one offers the versions that the runner speaks, and the welcome says which
//! of them the session is in. Where there is none that both speak, the manager says which side to upgrade
//! first; the runner keeps its agents and tries again.
//!
//! So that any version understands the first frame of any other, its beginning stays for ever: which of the
//! first three variants of [`FromRunner`] it is, and then the versions.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

pub use super::list_changes::ListChanges;
pub use super::use_counts::UseCounts;
pub use crate::agents::report::PlacementReport;
use crate::{
    AgentId, AgentSpec, BundleId, Capabilities, Checkpoint, ContainerId, ExportReport, FilesPolicy,
    Generation, HostInfo, IncarnationClaim, InputKey, InputValue, KeyFingerprint, Labels, ManagerId, Name,
    PeerInfo, PlacementId, PlacementRole, ReplicaId, Resources, Revision, RunnerTelemetry, Sample,
    StreamTicket, TailChunk, Versions, encoding::named::named,
};

/// The versions of these types that are spoken here. What came with a later one is only sent in a session whose
/// welcome names that one or a later one.
pub const PROTOCOL: Versions = Versions::between(14, DETAILS_VERSION);

/// The version from which a report may carry fields beside the text of its reason.
pub const DETAILS_VERSION: u16 = 15;

/// The version from which a manager accepts [`RunnerCall::PutInlineSave`](crate::RunnerCall::PutInlineSave).
pub const INLINE_SAVES_VERSION: u16 = 15;

/// The versions that a process offers and takes: [`PROTOCOL`], and where it plays the next version one more.
pub fn spoken() -> Versions {
    let last = PROTOCOL.highest();
    if plays_next!() {
        Versions::between(last, last + 1)
    } else {
        PROTOCOL
    }
}

/// How long a runner's certificate lasts.
pub const RUNNER_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// Placements in one part of a list, at most.
pub const LIST_PART: usize = 1_000;

/// The largest session frame, in bytes.
pub const MAX_FRAME_BYTES: usize = 4 << 20;

/// From the runner to the manager.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FromRunner {
    /// First frame of a runner without a certificate: who it wants to be, and the proof. A runner with an expired certificate
    /// sends it without a token, to return by its key.
    Enroll {
        /// [`PROTOCOL`] of the runner.
        protocol: Versions,
        /// The join token as text.
        token: String,
        /// A certificate signing request, PEM. The key never leaves the runner.
        csr: String,
        /// Who it is.
        hello: Hello,
    },
    /// First frame of a manager that joins the cluster; it has no certificate yet.
    JoinManager {
        /// [`PROTOCOL`] of the manager.
        protocol: Versions,
        /// The join token as text, for the role manager.
        token: String,
        /// Its data directory's random number.
        incarnation: u64,
        /// The key by which the managers will know it.
        key: KeyFingerprint,
    },
    /// First frame of a runner with a certificate.
    Hello {
        /// [`PROTOCOL`] of the runner.
        protocol: Versions,
        /// Who it is.
        hello: Hello,
    },
    /// Liveness: sent each second (±10 %).
    Heartbeat {
        /// Grows by one with each heartbeat of this start of the runner, over all its sessions.
        seq: u64,
        /// The revision of the last list of placements that was put into effect.
        applied: Revision,
    },
    /// What became of a placement.
    Report(PlacementReport),
    /// Asks for a fresh certificate.
    Renew {
        /// A certificate signing request, PEM.
        csr: String,
    },
    /// The runner leaves on purpose; its agents are stopped.
    Goodbye,
    /// The runner looked at its container again and found something else than it told before.
    Assessed(HostInfo),
    /// What is in use in the container; each 5 s.
    Sample(Sample),
    /// An echo, back as it came.
    Echo {
        /// Its number.
        number: u64,
    },
    /// First frame of a runner's second connection, which was asked for over its session.
    Streams {
        /// The container's id.
        container: ContainerId,
        /// Which start of the runner.
        boot: u64,
        /// As it was told in the session.
        ticket: StreamTicket,
    },
    /// The runner keeps the last certificate that it was given in this session, and shows it from here on.
    Renewed,
    /// Output of agents was dropped since the runner last said so. It is said once, also if the session breaks over it.
    Dropped {
        /// How much.
        bytes: u64,
    },
    /// The runner has a call to make, and wants to be asked for its second connection.
    WantStreams,
    /// The runner is to end, and wants its replicas moved away before.
    Drain,
    /// New lines of logs, for the managers to retain. The next batch may follow after [`FromManager::OutputAck`].
    Output(Vec<TailChunk>),
    /// First frame of a stream connection that a runner opens while it has no session. The connection carries calls and logs, but
    /// renews no lease and changes no state.
    CallsOnly {
        /// The runner process, which must be the one that had the container's last session.
        boot: u64,
    },
    /// The results of the export of agents' output since the last such frame. It is not repeated if the session breaks.
    Exported(ExportReport),
}

/// Who a runner is, said at the start of each session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Hello {
    /// The container's name.
    pub name: Name,
    /// Changes with each start of the runner.
    pub boot: u64,
    /// What tells this start from others, and from a copy's.
    #[serde(default)]
    pub start: IncarnationClaim,
    /// The engine's own id of the container the runner finds itself in.
    pub engine_container: Option<String>,
    /// What shows that it is there; without it nobody believes it.
    pub engine_proof: Option<EngineProof>,
    /// Labels of the runner's configuration.
    #[serde(default)]
    pub labels: Labels,
    /// What the runner found out.
    #[serde(default)]
    pub capabilities: Capabilities,
    /// What the container can host.
    #[serde(default)]
    pub resources: Resources,
    /// What the runner found when it last looked, if it has looked yet.
    pub assessment: Option<HostInfo>,
    /// The placements the runner holds right now, so that the manager's picture is made whole at once; of more than
    /// [`LIST_PART`] the others are reported in the session.
    #[serde(default)]
    pub placements: Vec<PlacementReport>,
    /// The results of jobs that the runner has on its disk, newest first. Their placements may have ended.
    #[serde(default)]
    pub results: Vec<PlacementReport>,
}

named!(
    Hello,
    omit & [
        "start",
        "engine_container",
        "engine_proof",
        "labels",
        "capabilities",
        "resources",
        "assessment",
        "placements",
        "results"
    ]
);

/// What a runner has left in its data directory, for managers to find there through the engine: whoever can put it there
/// is in the container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineProof {
    /// The data directory, as the container sees it.
    pub dir: String,
    /// A number that nobody else knows, drawn at each start.
    pub nonce: [u8; 32],
}

impl EngineProof {
    /// The name of the file. No other is ever looked at, whatever a runner says.
    pub const FILE: &str = "engine-proof";

    /// What is in the file, and in no other by chance.
    pub fn text(&self) -> String {
        let number: String = self.nonce.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("quorate-runner-is-here {number}\n")
    }
}

/// From the manager to the runner.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FromManager {
    /// The certificate that was asked for, and who the runner is from now on.
    Certificate {
        /// The container's id.
        container: ContainerId,
        /// The chain, PEM, leaf first.
        chain: String,
    },
    /// A manager may join under this id, with the CA's keys to issue itself a certificate.
    Admitted {
        /// Its id, for ever.
        id: ManagerId,
        /// The CA that signs, with its keys, PEM.
        ca: String,
        /// The managers there are.
        managers: Vec<(ManagerId, PeerInfo)>,
    },
    /// The session is open.
    Welcome {
        /// The version that both sides speak from here on.
        version: u16,
        /// The container's id.
        container: ContainerId,
        /// Session addresses of all managers, to reconnect to.
        managers: Vec<String>,
        /// How long the runner's exclusive agents may go on without an acknowledged heartbeat, in
        /// milliseconds, counted from the sending of the last acknowledged one.
        fence_after_ms: u64,
        /// The number of this start of the runner, which is kept before anything else is said.
        start: Revision,
    },
    /// A heartbeat was counted by a leader that a quorum confirmed afterwards.
    HeartbeatAck {
        /// The heartbeat.
        seq: u64,
    },
    /// To be sent back at once.
    Echo {
        /// Its number.
        number: u64,
    },
    /// What a generation of an agent is to run. It comes before the list that first names it, and once in a
    /// session for as long as each list names it: both sides forget what the last whole list does not name.
    Spec {
        /// The agent.
        agent: AgentId,
        /// Which generation of its spec this is.
        generation: Generation,
        /// What to run.
        spec: Arc<AgentSpec>,
    },
    /// A part of the list of all placements that this container shall have. The runner puts a list into
    /// effect once it is whole; what is not in it shall not run. Other frames may come between its parts.
    Desired {
        /// The revision the list was read at, the same in all its parts; grows.
        revision: Revision,
        /// Placements, at most [`LIST_PART`].
        placements: Vec<Assignment>,
        /// Whether the list is whole with this part.
        last: bool,
    },
    /// The session is over, and why; a runner shows it to the operator.
    Refused {
        /// Why, and what to do.
        reason: String,
        /// Whether trying again can help.
        retry: bool,
    },
    /// The runner is to open a second connection to this manager, for streams.
    OpenStreams {
        /// To show there.
        ticket: StreamTicket,
    },
    /// Answers the first frame of the second connection. What follows on it are streams.
    StreamsOpen,
    /// Acknowledgements that follow give leases of another length than those before: the cluster's windows changed.
    Lease {
        /// As in the welcome.
        fence_after_ms: u64,
    },
    /// Another CA signs from here on: the runner is to ask for a new certificate, soon, and trusts that CA with it.
    RenewCertificate,
    /// A config or secret that a spec of the next list names. It comes once for each version, and takes effect with that
    /// list. Both sides forget what the last whole list does not name.
    Input {
        /// Which one.
        key: InputKey,
        /// Its value; `None` when there is none any more.
        value: Option<InputValue>,
    },
    /// The latest checkpoint of a placement of the next list. It comes when it is another one than before, and takes effect
    /// with that list. A placement of which none is told has none.
    Checkpoint {
        /// Whose.
        placement: PlacementId,
        /// Which one.
        checkpoint: Checkpoint,
    },
    /// This manager is stopping, or has more than its share of sessions. The runner should move, if it reaches the other manager.
    Prefer {
        /// The session address of that manager.
        manager: String,
    },
    /// Asks the runner to fetch the bundles of a placement's successor, and to report the result with
    /// [`RunnerCall::Prefetched`](crate::RunnerCall::Prefetched).
    Prefetch {
        /// The placement that is to be replaced. It is part of the next list.
        placement: PlacementId,
        /// The revision at which the rollout started.
        rollout: Revision,
        /// The bundles.
        bundles: Vec<BundleId>,
    },
    /// Acknowledges [`FromRunner::Output`]. The manager delays it to limit the rate of output.
    OutputAck,
    /// The next list of placements, as changes to the previous list of this session, which may itself have come as changes.
    /// It takes effect like the last part of [`Self::Desired`].
    DesiredChanges {
        /// The revision the list was read at.
        revision: Revision,
        /// At most [`LIST_PART`] changes.
        changes: ListChanges,
    },
    /// The managers or their addresses have changed since the welcome.
    Managers {
        /// The session addresses of all managers.
        addresses: Vec<String>,
    },
    /// The settings for the export of logs and traces have changed. If a session's first list comes before any such frame, the
    /// export is off.
    Telemetry(Arc<RunnerTelemetry>),
    /// The successor of a placement keeps files, so the placement must save its own before it ends. It precedes the list that stops
    /// the placement.
    CarryOver {
        placement: PlacementId,
        files: Box<FilesPolicy>,
    },
    /// No manager has an intact copy of the placement's latest save, so its runner must send all files again.
    SaveLost { placement: PlacementId },
}

/// A placement that a container shall have.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// The placement.
    pub placement: PlacementId,
    /// Whose it is.
    pub replica: ReplicaId,
    /// The epoch it runs under.
    pub epoch: Revision,
    /// The generation of the agent's spec that it runs.
    pub generation: Generation,
    /// What it is to its replica.
    pub role: PlacementRole,
    /// Whether it shall run; otherwise it is to be stopped and reported.
    pub run: bool,
}
