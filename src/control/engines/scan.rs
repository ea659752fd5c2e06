//! Runs the scans that the state asks for, one at a time, and asks for those of the configuration.
//!
//! What is met goes into the log at most once a second, with how far the scan is. A scan that was cancelled
//! is left at once, with all its connections. One that another loop began, of a former leader or of this one
//! before it panicked, is called interrupted: what that one had met is in the state, and where it was is not
//! known here.
//!
//! A scan is *complete* when it dialled every place and wrote down all that it met. Only then does its end say
//! anything about what it did not meet: a manager out of descriptors or without a way into a network would
//! otherwise declare everything there gone.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use tokio::{
    task::{self, JoinError, JoinSet},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::scan_pace::ScanLimiter;
use crate::{
    CurrentSettings, StateHandle,
    command::{Command, ControllerKind, DiscoveryCommand},
    model::{
        ContainerId, DiscoveredRunner, Finding, FindingKind, JoinRole, JoinTokenId, ObjectKind, Scan,
        ScanCount, ScanId, ScanState, SecretHash, Tables,
    },
    probe::{ProbeError, ProbeResult, Prober},
    state::{MAX_CANDIDATES, MAX_FINDINGS, State},
    task::SpawnBoxed,
};

/// Places looked at at a time. Those that answer nothing take two seconds each.
const AT_ONCE: usize = 512;

/// Between two reports of one scan.
const REPORT: Duration = Duration::from_secs(1);

/// The state is looked at at least this often.
const LOOK: Duration = Duration::from_secs(5);

/// The state is looked at this often at most.
const BREATH: Duration = Duration::from_millis(100);

/// What this loop waits for.
const SCANS: Tables = Tables::of(&[ObjectKind::Scan]);

/// Of a visit that panicked.
const FAILED: &str = "the probe failed with an internal error; see the manager's log";

/// What one report holds at most: keeps an entry well below the log's row size.
const REPORTED: usize = 64;

/// How networks are looked at.
#[derive(Debug, Clone)]
pub struct Scanning {
    /// Has the networks of the periodic scan, its interval, and the rate of all scans.
    settings: CurrentSettings,
    prober: Prober,
}

impl Scanning {
    pub fn new(prober: Prober, settings: CurrentSettings) -> Self {
        Self { settings, prober }
    }
}

pub(crate) async fn run<R: StateHandle>(replica: R, scanning: Scanning, term: u64) {
    let mut applied = replica.watch(SCANS);
    let mut due = Instant::now();
    let mut config = scanning.settings.borrow().discovery.clone();
    loop {
        applied.mark_unchanged();
        let latest = scanning.settings.borrow().discovery.clone();
        if latest != config {
            config = latest;
            due = Instant::now();
        }
        // The settings were checked when they were read.
        let periodic = config.plan().unwrap_or_default();
        let state = replica.state();
        interrupt_left(&replica, &state, term).await;
        let waiting = state.scans().filter(|scan| scan.state == ScanState::Waiting);
        let next = waiting.min_by_key(|scan| scan.asked).cloned();
        drop(state);
        if let Some(scan) = next {
            Run::new(&replica, &scanning, &scan, term).run_whole().await;
            if scan.scheduled {
                due = Instant::now() + config.interval;
            }
            continue;
        }
        if let Some(plan) = &periodic
            && due <= Instant::now()
        {
            due = Instant::now() + config.interval;
            let command = DiscoveryCommand::Scan {
                id: ScanId(rand::random()),
                plan: plan.clone(),
                scheduled: true,
            };
            report(&replica, command).await;
            continue;
        }
        // Many changes are looked at together, and a refusal that stays is not asked for in a circle.
        sleep(BREATH).await;
        let pause = match &periodic {
            Some(_) => LOOK.min(due.saturating_duration_since(Instant::now())),
            None => LOOK,
        };
        // The sender lives as long as the replica, which this loop holds; a time-out is the period.
        let _ = timeout(pause, applied.changed()).await;
    }
}

/// Scans that are said to run are over: between two looks of this loop none does.
async fn interrupt_left<R: StateHandle>(replica: &R, state: &State, term: u64) {
    let left = |scan: &&Arc<Scan>| scan.state == ScanState::Running;
    let left: Vec<ScanId> = state.scans().filter(left).map(|scan| scan.id).collect();
    for id in left {
        let end = DiscoveryCommand::End {
            id,
            term,
            state: ScanState::Interrupted,
            complete: false,
            reason:
                "no manager is running this scan any more; its results are retained; scan again for the rest"
                    .into(),
        };
        report(replica, end).await;
    }
}

async fn report<R: StateHandle>(replica: &R, command: DiscoveryCommand) -> bool {
    match replica
        .propose(ControllerKind::Scan, Command::Discovery(command))
        .await
    {
        Ok(reply) => match reply.result {
            Ok(_) => return true,
            Err(rejection) => tracing::debug!(%rejection, "a scan update was rejected"),
        },
        Err(error) => tracing::warn!(%error, "a scan update was not confirmed"),
    }
    false
}

/// One scan.
struct Run<'a, R> {
    replica: &'a R,
    scanning: &'a Scanning,
    scan: &'a Scan,
    term: u64,
    count: ScanCount,
    met: Vec<DiscoveredRunner>,
    findings: Vec<Finding>,
    gaps: Gaps,
    /// The visits that are under way, and where. They end with the run.
    visits: JoinSet<ProbeResult>,
    under_way: HashMap<task::Id, SocketAddr>,
}

/// What keeps a scan from being complete.
#[derive(Debug, Default)]
struct Gaps {
    /// Places that were not looked at.
    unlooked: u64,
    /// Why the first of them was not.
    why: Option<String>,
    /// Whether there was no room for something that was met.
    dropped: bool,
}

impl Gaps {
    fn unlooked(&mut self, why: String) {
        self.unlooked += 1;
        self.why = self.why.take().or(Some(why));
    }

    fn none(&self) -> bool {
        self.unlooked == 0 && !self.dropped
    }

    fn words(&self) -> String {
        let looked = match &self.why {
            Some(why) if self.unlooked == 1 => format!("could not probe 1 address ({why})"),
            Some(why) => format!("could not probe {} addresses ({why})", self.unlooked),
            None => "probed all addresses".to_owned(),
        };
        let dropped = match self.dropped {
            true => ", found more results than can be stored",
            false => "",
        };
        let kept = match self.none() {
            true => "",
            false => ", and retained earlier results that were not seen again",
        };
        format!("{looked}{dropped}{kept}")
    }
}

/// The reason that a finished scan shows: its coverage, then its results.
fn summary(gaps: &Gaps, count: &ScanCount) -> String {
    let counted = |n: u32, one: &str, many: &str| format!("{n} {}", if n == 1 { one } else { many });
    format!(
        "{}: {} join token, {} approval, {}",
        gaps.words(),
        counted(count.proven, "runner proved its", "runners proved their"),
        counted(count.candidates, "awaits", "await"),
        counted(count.findings, "finding", "findings"),
    )
}

impl<'a, R: StateHandle> Run<'a, R> {
    fn new(replica: &'a R, scanning: &'a Scanning, scan: &'a Scan, term: u64) -> Self {
        Self {
            replica,
            scanning,
            scan,
            term,
            count: ScanCount::default(),
            met: Vec::new(),
            findings: Vec::new(),
            gaps: Gaps::default(),
            visits: JoinSet::new(),
            under_way: HashMap::new(),
        }
    }

    async fn run_whole(mut self) {
        let (id, total) = (self.scan.id, self.scan.plan.total());
        tracing::info!(scan = %id, networks = self.scan.plan.cidrs().len(), ports = ?self.scan.plan.ports(), total, "scan started");
        let replica = self.replica;
        let mut applied = replica.watch(SCANS);
        let wanted = |state: &State| state.scan(id).is_some_and(|scan| !scan.state.is_terminal());
        let looking = async {
            self.look().await;
            while !self.tell().await {
                // No quorum, say. What was found is worth waiting for.
                sleep(REPORT).await;
            }
            self
        };
        tokio::select! {
            run = looking => run.end().await,
            () = async {
                while wanted(&replica.state()) {
                    if applied.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                }
            } => tracing::info!(scan = %id, "scan stopped"),
        }
    }

    async fn end(self) {
        let (done, words) = (self.count.done, summary(&self.gaps, &self.count));
        tracing::info!(scan = %self.scan.id, done, "scan finished: {words}");
        let end = DiscoveryCommand::End {
            id: self.scan.id,
            term: self.term,
            state: ScanState::Done,
            complete: self.gaps.none(),
            reason: words,
        };
        while !report(self.replica, end.clone()).await {
            let state = self.replica.state();
            if state
                .scan(self.scan.id)
                .is_none_or(|scan| scan.state.is_terminal())
            {
                return;
            }
            sleep(REPORT).await;
        }
    }

    /// Looks at every place; reports meanwhile.
    async fn look(&mut self) {
        // At once, so that it is seen to run.
        self.tell().await;
        let prober = self.scanning.prober.clone();
        let rate = self.scanning.settings.borrow().discovery.rate;
        let mut pace = ScanLimiter::new(rate, Instant::now());
        let mut places = self.scan.plan.places().peekable();
        let mut next_report = Instant::now() + REPORT;
        loop {
            while self.visits.len() < AT_ONCE && places.peek().is_some() && pace.take(Instant::now()) {
                let Some(place) = places.next() else { break };
                let visit = visit(self.replica.clone(), prober.clone(), place);
                self.under_way.insert(self.visits.spawn_boxed(visit).id(), place);
            }
            if places.peek().is_none() && self.visits.is_empty() {
                return;
            }
            tokio::select! {
                Some(ended) = self.visits.join_next_with_id() => self.ended(ended),
                () = sleep_until(pace.next()), if self.visits.len() < AT_ONCE && places.peek().is_some() => {}
                () = sleep_until(next_report) => {
                    self.tell().await;
                    next_report = Instant::now() + REPORT;
                }
            }
        }
    }

    /// One visit that failed inside this manager is one place that was not looked at, and no more.
    fn ended(&mut self, ended: Result<(task::Id, ProbeResult), JoinError>) {
        let (task, seen) = match ended {
            Ok((task, seen)) => (task, Some(seen)),
            Err(error) => (error.id(), None),
        };
        let Some(place) = self.under_way.remove(&task) else {
            return;
        };
        match seen {
            Some(seen) => self.note(place, seen),
            None => {
                self.count.done += 1;
                self.gaps.unlooked(FAILED.to_owned());
                self.find(place, FindingKind::OddRunner, FAILED.to_owned());
            }
        }
    }

    fn note(&mut self, place: SocketAddr, seen: ProbeResult) {
        self.count.done += 1;
        let id = self.scan.id;
        match seen {
            ProbeResult::Nothing => {}
            ProbeResult::NotLooked { why } => self.gaps.unlooked(why),
            ProbeResult::Proven { name, invited } => {
                self.count.proven += 1;
                match invited {
                    Ok(()) => {
                        tracing::info!(scan = %id, %place, %name, "a runner proved its join token and was invited to join");
                    }
                    Err(error) => {
                        tracing::info!(scan = %id, %place, %name, %error, "a runner proved its join token but did not follow the invite");
                    }
                }
            }
            ProbeResult::Candidate { name, key } => {
                self.count.candidates += 1;
                if self.met.len() >= MAX_CANDIDATES {
                    self.gaps.dropped = true;
                    return;
                }
                self.met.push(DiscoveredRunner {
                    id: ContainerId(rand::random()),
                    name,
                    address: place,
                    fingerprint: key.to_string(),
                });
            }
            ProbeResult::Foreign { name } => self.find(
                place,
                FindingKind::ForeignRunner,
                format!("runner `{name}` has a join token that is not, or no longer, valid in this cluster"),
            ),
            ProbeResult::Odd(error) => self.find(place, FindingKind::OddRunner, odd(&error)),
            ProbeResult::OpenEngine { version } => {
                tracing::warn!(scan = %self.scan.id, %place, "a Docker Engine accepts unauthenticated clients");
                self.find(place, FindingKind::OpenEngine, format!("Docker Engine {version}"));
            }
        }
    }

    fn find(&mut self, place: SocketAddr, kind: FindingKind, detail: String) {
        self.count.findings += 1;
        if self.findings.len() >= MAX_FINDINGS {
            self.gaps.dropped = true;
            // Strangers must not hide what is open to anybody.
            let lesser = |finding: &Finding| finding.kind != FindingKind::OpenEngine;
            match self.findings.iter().position(lesser) {
                Some(at) if kind == FindingKind::OpenEngine => drop(self.findings.remove(at)),
                _ => return,
            }
        }
        self.findings.push(Finding {
            address: place,
            kind,
            detail,
            scan: self.scan.id,
            seen_at: Default::default(), // set by apply
        });
    }

    /// Writes down what is new. What was not taken is offered again with the next report.
    async fn tell(&mut self) -> bool {
        loop {
            let met = self.met[..self.met.len().min(REPORTED)].to_vec();
            let findings = self.findings[..self.findings.len().min(REPORTED)].to_vec();
            let (told, found) = (met.len(), findings.len());
            let progress = DiscoveryCommand::Progress {
                id: self.scan.id,
                term: self.term,
                count: self.count,
                met,
                findings,
            };
            if !report(self.replica, progress).await {
                return false;
            }
            self.met.drain(..told);
            self.findings.drain(..found);
            if self.met.is_empty() && self.findings.is_empty() {
                return true;
            }
        }
    }
}

/// In our words only: what the other side said may be anything.
fn odd(error: &ProbeError) -> String {
    format!("responds like a runner, but the probe failed: {error}")
}

async fn visit<R: StateHandle>(replica: R, prober: Prober, place: SocketAddr) -> ProbeResult {
    let known = |token| usable(&replica.state(), JoinTokenId(token));
    prober.visit(place, known, replica.session_addresses()).await
}

/// The hash of a runners' join token that is good now.
fn usable(state: &State, id: JoinTokenId) -> Option<SecretHash> {
    let token = state.join_token(id)?;
    let expired = token.expires_at.is_some_and(|at| at <= state.now());
    let good = token.role == JoinRole::Runner && !expired && token.uses_left != Some(0);
    good.then_some(token.hash)
}

#[cfg(test)]
#[path = "scan_tests.rs"]
mod tests;
