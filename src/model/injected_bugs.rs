//! Deliberate bugs, each of which breaks one guarantee to prove that a test detects it.
//!
//! Without the Cargo feature `planted`, `planted!(Name)` is the literal `false` and `planted!(Name => code)` expands to nothing.
//! With the feature, an environment variable selects one bug for the process: `QUORATE_PLANTED=skip-fsync`. [`BUGS`] lists all
//! bugs. [`Planted::workload`] and [`Planted::faults`] specify the run of the fault-injection harness that should expose each
//! one, and `.ci/planted` runs the fast tests that detect them.
//!
//! The same feature lets a process simulate the next version of Quorate, which is not a bug. [`PLAYS`] selects this mode, and
//! `tests/cluster/upgrade.rs` uses it to upgrade a cluster. Without the feature, `plays_next!()` is `false`.

#[cfg(all(feature = "planted", not(debug_assertions)))]
compile_error!("the feature `planted` breaks what Quorate promises: build it with debug assertions");

/// The environment variable that chooses a bug.
pub const VARIABLE: &str = "QUORATE_PLANTED";

/// The environment variable that has a process play another version: `next`.
pub const PLAYS: &str = "QUORATE_PLAYS_VERSION";

/// A bug that can be chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Planted {
    /// What [`VARIABLE`] says to choose it.
    pub name: &'static str,
    /// What goes wrong.
    pub breaks: &'static str,
    /// The workload that should show it.
    pub workload: &'static str,
    /// The faults under which it should show.
    pub faults: &'static str,
}

macro_rules! bugs {
    ($($bug:ident $name:literal: $breaks:literal, shown by $workload:literal under $faults:literal;)*) => {
        /// Every bug.
        pub const BUGS: &[Planted] = &[$(Planted {
            name: $name,
            breaks: $breaks,
            workload: $workload,
            faults: $faults,
        }),*];

        /// The bugs, as the code names them.
        #[cfg(feature = "planted")]
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Bug {
            $(#[doc = $breaks] $bug),*
        }

        #[cfg(feature = "planted")]
        const ALL: &[Bug] = &[$(Bug::$bug),*];
    };
}

bugs! {
    SkipFsync "skip-fsync":
        "what the database flushed is acknowledged without fdatasync: a power cut loses it",
        shown by "set" under "power cut of all";
    OpeningNotSynced "opening-not-synced":
        "the names of what the database wrote when it was opened are not made durable: a power cut brings old ones back",
        shown by "any, until the log fills a second segment" under "power cut of all, again and again";
    SkipFlush "skip-flush":
        "entries are acknowledged while they are in the database's buffers only: a kill loses them",
        shown by "set" under "kill all";
    AcknowledgedBeforeLocalSync "acknowledged-before-local-sync":
        "the log tells raft that entries are durable before it has written them",
        shown by "set" under "kill all, with slow fsync";
    VoteNotPersisted "vote-not-persisted":
        "votes are kept in memory only: a restarted manager votes twice in a term, and terms go back",
        shown by "any, by the invariant on terms" under "kill all";
    VoteLogReordered "vote-log-reordered":
        "a vote is written up to a second after it was given, behind entries of its term",
        shown by "any, by the invariant on terms" under "kill all right after leadership was transferred";
    BlobNotSynced "blob-not-synced":
        "a blob counts as stored while its bytes are in the system's buffers only: a power cut damages it",
        shown by "checkpoints" under "power cut of all";
    NoSecondDrain "no-second-drain":
        "a save ignores the writes that happened while it read the files: it mixes two states of the directory",
        shown by "files" under "the death of a machine";
    EarlyOutput "early-output":
        "with `sync`, output does not wait for its save: acknowledged writes are lost",
        shown by "files-sync" under "the death of a machine";
    MappingMissed "mapping-missed":
        "a save ignores shared mappings: it lacks what a program wrote through them",
        shown by "a program with a writable mapping" under "the death of a machine";
    OpenMissed "open-missed":
        "the check before output ignores newly opened files: a write through a new mapping is acknowledged without a save",
        shown by "a program that maps a file for each request" under "the death of a machine";
    StaleCacheTrusted "stale-cache-trusted":
        "a replica that returns to a container uses its cached directory without comparing the save: it loses its writes elsewhere",
        shown by "files" under "moves back and forth";
    StaleDeltaAccepted "stale-delta-accepted":
        "a save of an earlier epoch is accepted: it changes the files under the replica's next process",
        shown by "files" under "a paused manager, and the death of a machine";
    LastCommitTrusted "last-commit-trusted":
        "the last commit in an SQLite write-ahead log is not read again: a save misses the commit that overwrites it",
        shown by "a database with several writers" under "the death of a writer";
    FilesBehindWal "files-behind-wal":
        "a cut beside new commits ignores changes of other files too: a saved row lacks the file that was written before it",
        shown by "files" under "the death of a machine";
    InlineDeltaNotInSnapshot "inline-delta-not-in-snapshot":
        "a snapshot lacks the deltas that travelled in the log: a manager that starts from it cannot serve their saves",
        shown by "files with sync, with a small raft.snapshot_every" under "kill all";
    SegmentCollectedEarly "segment-collected-early":
        "a fold also releases the deltas that came after it: the latest save loses their blobs",
        shown by "files" under "the death of a machine";
    StaleCheckpointAccepted "stale-checkpoint-accepted":
        "a process that is not the replica any more writes its checkpoint",
        shown by "moves" under "partition of a runner";
    CutoverBeforeEnd "cutover-before-end":
        "the target of a migration gets its epoch while the source's process is still stopping",
        shown by "moves" under "none";
    BudgetIgnored "budget-ignored":
        "replicas are interrupted on purpose although too few others are healthy",
        shown by "two drains at once" under "none";
    PurgeTooEarly "purge-too-early":
        "the log is purged up to the last committed entry, which no snapshot holds yet",
        shown by "any, with a small raft.snapshot_every" under "kill all";
    SnapshotWithoutMembership "snapshot-without-membership":
        "snapshots hold no membership: who starts from one knows no managers",
        shown by "any, with a small raft.snapshot_every and raft.keep_logs" under "kill all";
    SnapshotNotSynced "snapshot-not-synced":
        "a snapshot is renamed before its bytes are durable: a power cut leaves a damaged one",
        shown by "any, with a small raft.snapshot_every" under "power cut of all";
    DropDedupOnSnapshot "drop-dedup-on-snapshot":
        "the answers to idempotency keys are lost when a snapshot is restored",
        shown by "idempotent retries, with a small raft.snapshot_every" under "kill all";
    ApplySkipsAnEntryAfterRestart "apply-skips-an-entry-after-restart":
        "a manager that starts from a snapshot leaves the entry behind it out",
        shown by "set, with a small raft.snapshot_every" under "kill all";
    CommitOnAppend "commit-on-append":
        "the leader answers writes when it has appended them, before a quorum has",
        shown by "set" under "partition with the leader in the minority";
    ForwardAnsweredEarly "forward-answered-early":
        "as commit-on-append, for writes that came through another manager only",
        shown by "set" under "kill the leader, partition with the leader in the minority";
    IdempotencyIgnoredOnForward "idempotency-ignored-on-forward":
        "the idempotency key of a forwarded write is dropped: a retry has a second effect",
        shown by "idempotent retries" under "none, or kill the leader";
    TimeoutAsFailed "timeout-as-failed":
        "a write whose fate is unknown is told as one that had no effect",
        shown by "register or set" under "partition with the leader in the minority, pause";
    RetryWithoutKey "retry-without-key":
        "a write without a key is offered again when its leader is lost: it may take effect twice",
        shown by "append" under "kill the leader";
    LocalReadOnFollower "local-read-on-follower":
        "a follower answers linearizable reads from its own state",
        shown by "register" under "partition one, slow links";
    SkipReadindexQuorum "skip-readindex-quorum":
        "a leader answers linearizable reads without asking whether it still leads",
        shown by "register" under "partition with the leader in the minority, pause the leader";
    AskersVoteIgnored "askers-vote-ignored":
        "a leader takes a follower's question for its consent, whomever that follower follows by then",
        shown by "register" under "partition with the leader in the minority, pause the leader";
    ReadBeforeApply "read-before-apply":
        "a read does not wait until this manager has applied what the read must see",
        shown by "register" under "none, or slow links";
    StaleEtagAccepted "stale-etag-accepted":
        "If-Match holds for any version: compare-and-swap overwrites what it has not seen",
        shown by "register or append" under "none";
    IdReusedOnRejoin "id-reused-on-rejoin":
        "the id of a removed manager is given to the next one that joins",
        shown by "membership" under "replace a manager";
    WipedManagerReadmitted "wiped-manager-readmitted":
        "a manager that lost its data comes back as itself: it forgets what it voted and acknowledged",
        shown by "set" under "wiped rejoin";
    DeposedLeaderRejectsJoin "deposed-leader-rejects-join":
        "a deposed leader checks a join against its stale state: a manager with a newly allocated id is rejected and exits",
        shown by "the simulation's scripts" under "a join while the leader is partitioned";
    JointChangeNotFinished "joint-change-not-finished":
        "a new leader begins a membership change between the two steps of the previous one",
        shown by "the simulation's scripts" under "power cut of the leader during a removal";
    LeaderRemovesItself "leader-removes-itself":
        "a voter that is elected during its removal commits that removal itself, and leads without being a member",
        shown by "the simulation's scripts" under "power cut of the leader during a removal";
    UnknownTakenAsRemoved "unknown-taken-as-removed":
        "a learner without a log counts as a witness of a removal: restarted voters reject each other and elect no leader",
        shown by "the simulation's scripts" under "power cut of all voters while learners have no log";
    SilentSnapshotReceiverAwaited "silent-snapshot-receiver-awaited":
        "the leader waits a minute for a snapshot's receiver that has vanished, and sends it no entries in that time",
        shown by "the simulation's scripts" under "partition and power cut during a snapshot transfer";
    LogTimeGoesBack "log-time-goes-back":
        "log time follows each leader's clock, also backwards: keys and tokens live on or end early",
        shown by "idempotent retries" under "clock jumps, with leaders transferred";
    StaleEpochAccepted "stale-epoch-accepted":
        "a runner's report about a placement that has ended is taken for the present one",
        shown by "deploys" under "pause, kill the leader";
    ReplacedBeforeStopped "replaced-before-stopped":
        "a replica is placed anew before its old process is known to have ended: two copies act",
        shown by "the state's tests" under "updates";
    RolloutIgnoresHealth "rollout-ignores-health":
        "a roll-out stops the next replica although the last one is not healthy",
        shown by "the state's tests" under "a broken update";
    RevertReplacesAll "revert-replaces-all":
        "a revert replaces the replicas that still run the spec that comes back",
        shown by "the state's tests" under "a broken update";
    NewerSpecWaits "newer-spec-waits":
        "a newer spec does not replace a roll-out that has failed",
        shown by "the state's tests" under "a broken update";
    StepsWaitForWallClock "steps-wait-for-wall-clock":
        "a roll-out stands still for as long as the leader's wall clock is behind log time",
        shown by "the simulation's agents" under "clocks that are set back";
    FinishedRunsAgain "finished-runs-again":
        "a job that has finished runs again when its container goes",
        shown by "the state's tests" under "a container that is lost";
    CrashesForEver "crashes-for-ever":
        "a job that crashes everywhere is moved for ever",
        shown by "the state's tests" under "an agent that crashes";
    AnybodyDisplaced "anybody-displaced":
        "a replica displaces others that are exclusive, or as important",
        shown by "the state's tests" under "a full container";
    ResealUndoesPut "reseal-undoes-put":
        "a secret that is sealed again gets its old value back",
        shown by "the state's tests" under "a put while the keys are replaced";
    SealingKeyDropped "sealing-key-dropped":
        "a key is dropped while secrets are sealed with it",
        shown by "the state's tests" under "keys that are replaced";
    DuplicateNotMarked "duplicate-not-marked":
        "a message that is handed out again looks as it did the first time",
        shown by "mailbox" under "none";
    LostOnCutover "lost-on-cutover":
        "a message that a replica holds is gone once the replica has moved",
        shown by "the state's tests" under "a migration";
    RedeliveredOutOfOrder "redelivered-out-of-order":
        "later messages of a series overtake one that is handed out again",
        shown by "mailbox" under "none";
    AcceptedBeforeCommit "accepted-before-commit":
        "a message is called accepted before the log has it",
        shown by "mailbox" under "partition with the leader in the minority";
    CommitSplit "commit-split":
        "a commit's messages are sent by a second entry: a manager that dies between the two loses them",
        shown by "bank" under "kill all";
    DeadLetterLost "dead-letter-lost":
        "a message whose attempts are used up is gone, and is no dead letter",
        shown by "mailbox" under "none";
    ForgedSenderAccepted "forged-sender-accepted":
        "the hub believes a runner that speaks for another container's placement, or under an old epoch",
        shown by "the rogue runner" under "none";
    FenceNotAwaited "fence-not-awaited":
        "an exclusive agent leaves a silent container before the container is proven unable to act",
        shown by "containers" under "runners cut off, pause of runners";
    SupersededStartAccepted "superseded-start-accepted":
        "a start of a runner that another one has followed gets its place back: two copies of a machine both act",
        shown by "containers" under "runner-copy";
    LeaseNotKept "lease-not-kept":
        "a runner that no manager counts lets its exclusive agents go on",
        shown by "containers" under "runners cut off";
    BreakerIgnored "breaker-ignored":
        "containers are lost by silence although the breaker is open: verdicts under way evict a whole site",
        shown by "deploys" under "pause a third of the runners";
    EngineIdNotCompared "engine-id-not-compared":
        "whichever engine answers at an address is taken for the one that was there before",
        shown by "any, by what managers say of the engine" under "engine-replace";
    AbsenceTakenAsProof "absence-taken-as-proof":
        "a container that a list of its engine does not show running is dead, whatever its runner's heartbeats say",
        shown by "containers" under "engine-others";
}

/// The chosen bug.
///
/// # Errors
/// A name that is none of [`BUGS`].
pub fn chosen() -> Result<Option<&'static Planted>, String> {
    if !cfg!(feature = "planted") {
        return Ok(None);
    }
    match std::env::var(VARIABLE) {
        Err(_) => Ok(None),
        Ok(name) if name.is_empty() => Ok(None),
        Ok(name) => match BUGS.iter().find(|bug| bug.name == name) {
            Some(bug) => Ok(Some(bug)),
            None => Err(format!("{VARIABLE}: there is no planted bug `{name}`")),
        },
    }
}

/// Whether this process has the bug.
#[cfg(feature = "planted")]
pub fn is_chosen(bug: Bug) -> bool {
    static CHOSEN: std::sync::OnceLock<Option<Bug>> = std::sync::OnceLock::new();
    let choose = || {
        let name = chosen().ok().flatten()?.name;
        let listed = BUGS.iter().zip(ALL).find(|(listed, _)| listed.name == name);
        listed.map(|(_, bug)| *bug)
    };
    *CHOSEN.get_or_init(choose) == Some(bug)
}

#[cfg(feature = "planted")]
#[macro_export]
macro_rules! planted {
    ($bug:ident) => {
        $crate::injected_bugs::is_chosen($crate::injected_bugs::Bug::$bug)
    };
    ($bug:ident => $($code:tt)+) => {
        if $crate::planted!($bug) {
            $($code)+
        }
    };
}

#[cfg(not(feature = "planted"))]
#[macro_export]
macro_rules! planted {
    ($bug:ident) => {
        false
    };
    ($bug:ident => $($code:tt)+) => {};
}

/// Whether this process plays the next version of Quorate: it speaks and applies one version more than this one, with
/// a field and a command that this one does not know.
#[cfg(feature = "planted")]
pub fn plays_next() -> bool {
    static PLAYED: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
    *PLAYED.get_or_init(|| std::env::var(PLAYS).is_ok_and(|version| version == "next"))
}

#[cfg(feature = "planted")]
#[macro_export]
macro_rules! plays_next {
    () => {
        $crate::injected_bugs::plays_next()
    };
}

#[cfg(not(feature = "planted"))]
#[macro_export]
macro_rules! plays_next {
    () => {
        false
    };
}
