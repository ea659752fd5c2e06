//! What runners measured in the last hour, in memory, at the manager that held their sessions.
//!
//! A sample never enters the log, and dies with this manager. What was taken stays for its hour also when
//! the session has moved on, so that several managers may each have a part of it. Metrics of sessions that
//! are open now are shown among the metrics. A manager knows since when it has held a session, and so whether
//! another one may have a part.
//!
//! Memory: a sample takes 32 bytes here, an hour of one container 22.5 KiB, and 5,000 containers whose
//! sessions all are with one manager 110 MiB; over three managers 37 MiB each. A runner that sends more
//! often than it should gains nothing: what comes too soon is dropped.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Write,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use crate::{
    model::{ContainerId, Name, Sample, SampleHistory, Sampled, Timestamp},
    telemetry::{CONTAINER_CPU, CONTAINER_MEMORY, CONTAINERS_UNSHOWN},
};

/// How long samples are kept.
const KEPT: Duration = Duration::from_secs(3600);

/// Runners measure every 5 s; what follows sooner than this is dropped.
const APART: Duration = Duration::from_secs(4);

/// Samples of one container at most: an hour of them.
const MOST: usize = 720;

/// Room is made for so many at a time.
const STEP: usize = 60;

/// Containers whose samples are kept at most: as many as there can be sessions.
const CONTAINERS: usize = 20_000;

/// Between looks for containers of which nothing is of use any more.
const TIDY: Duration = Duration::from_secs(60);

/// Containers that are shown among the metrics at most.
const SHOWN: usize = 1_000;

/// A page of memory, in bytes: the unit in which memory is kept.
const PAGE: u64 = 4 << 10;

/// The unit in which disks are kept, in bytes.
const DISK_UNIT: u64 = 1 << 20;

/// The unit in which rates are kept, in bytes a second.
const RATE_UNIT: u64 = 16;

/// The compact, stored form of a sample. Values that are too large for a field saturate at its maximum.
#[derive(Debug, Clone, Copy)]
struct PackedSample {
    /// Seconds since the Unix epoch.
    at: u32,
    cpu_millis: u32,
    memory_pages: u32,
    disk_units: u32,
    /// Read, written, received, sent.
    rates: [u32; 4],
}

impl PackedSample {
    fn new(at: Timestamp, sample: &Sample) -> Self {
        let short = |figure: u64, unit: u64| u32::try_from(figure.div_ceil(unit)).unwrap_or(u32::MAX);
        let rates = [
            sample.disk_read_rate,
            sample.disk_write_rate,
            sample.receive_rate,
            sample.send_rate,
        ];
        Self {
            at: u32::try_from(at.0 / 1000).unwrap_or(u32::MAX),
            cpu_millis: short(sample.cpu_millis, 1),
            memory_pages: short(sample.memory_bytes, PAGE),
            disk_units: short(sample.disk_used_bytes, DISK_UNIT),
            rates: rates.map(|rate| short(rate, RATE_UNIT)),
        }
    }

    fn at(&self) -> Timestamp {
        Timestamp(u64::from(self.at) * 1000)
    }

    fn sampled(&self) -> Sampled {
        let [read, written, received, sent] = self.rates.map(|rate| u64::from(rate) * RATE_UNIT);
        Sampled {
            at: self.at(),
            sample: Sample {
                cpu_millis: self.cpu_millis.into(),
                memory_bytes: u64::from(self.memory_pages) * PAGE,
                disk_used_bytes: u64::from(self.disk_units) * DISK_UNIT,
                disk_read_rate: read,
                disk_write_rate: written,
                receive_rate: received,
                send_rate: sent,
            },
        }
    }
}

/// One container's samples, the oldest first.
#[derive(Debug, Default)]
struct Ring {
    taken: VecDeque<PackedSample>,
    /// Only while sessions of it are open here.
    open: Option<OpenHere>,
}

/// A container's sessions here; one may be open before the last one has ended.
#[derive(Debug)]
struct OpenHere {
    /// How many there are.
    sessions: usize,
    /// Since when there always was one.
    since: Timestamp,
}

impl Ring {
    fn take(&mut self, at: Timestamp, sample: &Sample) {
        // This machine's clock was set back: what it dated later than now is worth nothing.
        while self.taken.back().is_some_and(|last| last.at() > at.after(APART)) {
            self.taken.pop_back();
        }
        let last = self.taken.back().map(PackedSample::at);
        if last.is_some_and(|last| at.since(last) < APART) {
            return;
        }
        self.forget(at);
        if self.taken.len() == MOST {
            self.taken.pop_front();
        } else if self.taken.len() == self.taken.capacity() {
            self.taken.reserve_exact(STEP);
        }
        self.taken.push_back(PackedSample::new(at, sample));
    }

    /// Forgets what is older than the hour before `now`.
    fn forget(&mut self, now: Timestamp) {
        while self
            .taken
            .front()
            .is_some_and(|oldest| now.since(oldest.at()) > KEPT)
        {
            self.taken.pop_front();
        }
    }

    /// Whether the session was here, and nowhere else, from `since` on, or for as long as samples are kept.
    fn is_whole(&self, since: Timestamp, now: Timestamp) -> bool {
        let from = since.max(now.before(KEPT));
        self.open.as_ref().is_some_and(|open| open.since <= from)
    }

    fn is_of_use(&mut self, now: Timestamp) -> bool {
        self.forget(now);
        self.open.is_some() || !self.taken.is_empty()
    }
}

/// The samples of all sessions of this manager.
#[derive(Debug, Default)]
pub struct Samples {
    held: Mutex<Rings>,
}

#[derive(Debug, Default)]
struct Rings {
    rings: BTreeMap<ContainerId, Ring>,
    /// When all were last looked through for what is past its hour.
    tidied: Timestamp,
}

impl Rings {
    /// Forgets the containers of which nothing is of use any more: their sessions are over, and their hour is.
    fn tidy(&mut self, now: Timestamp) {
        self.tidied = now;
        self.rings.retain(|_, ring| ring.is_of_use(now));
    }

    /// As [`Self::tidy`], now and then; this machine's clock may have been set back.
    fn tidy_if_due(&mut self, now: Timestamp) {
        if now.since(self.tidied).max(self.tidied.since(now)) >= TIDY {
            self.tidy(now);
        }
    }
}

impl Samples {
    /// Keeps a sample of a container whose session is open here.
    pub(in crate::session) fn take(&self, container: ContainerId, sample: &Sample) {
        self.take_at(container, now(), sample);
    }

    fn take_at(&self, container: ContainerId, at: Timestamp, sample: &Sample) {
        let mut held = self.lock();
        held.tidy_if_due(at);
        if let Some(ring) = held.rings.get_mut(&container) {
            ring.take(at, sample);
        }
    }

    /// What is kept of a container from `since` on.
    pub fn history(&self, container: ContainerId, since: Timestamp) -> SampleHistory {
        self.history_at(container, since, now())
    }

    fn history_at(&self, container: ContainerId, since: Timestamp, now: Timestamp) -> SampleHistory {
        let mut held = self.lock();
        let Some(ring) = held.rings.get_mut(&container) else {
            return SampleHistory::default();
        };
        ring.forget(now);
        let asked = ring.taken.iter().filter(|kept| kept.at() >= since);
        SampleHistory {
            samples: asked.map(PackedSample::sampled).collect(),
            whole: ring.is_whole(since, now),
        }
    }

    /// Makes room for the samples of a session, until what this gives is dropped.
    pub(in crate::session) fn open(self: &Arc<Self>, container: ContainerId) -> Open {
        self.open_at(container, now())
    }

    fn open_at(self: &Arc<Self>, container: ContainerId, now: Timestamp) -> Open {
        let mut held = self.lock();
        held.tidy_if_due(now);
        if held.rings.len() >= CONTAINERS {
            held.tidy(now);
        }
        if held.rings.len() < CONTAINERS || held.rings.contains_key(&container) {
            let ring = held.rings.entry(container).or_default();
            let others = ring.open.as_ref().map(|open| (open.sessions, open.since));
            let (others, since) = others.unwrap_or((0, now));
            ring.open = Some(OpenHere {
                sessions: others + 1,
                since,
            });
        } else {
            tracing::warn!(%container, "cannot store a container's samples: this manager already stores those of {CONTAINERS} containers");
        }
        drop(held);
        Open {
            samples: self.clone(),
            container,
        }
    }

    /// Metrics of the containers with open sessions, in the text form of Prometheus, each under what `name_of`
    /// calls it now. Containers beyond [`SHOWN`] are only counted: who scrapes many has to ask for each.
    pub fn render(&self, name_of: impl Fn(ContainerId) -> Option<Name>) -> String {
        let held = self.lock();
        let open = held.rings.iter().filter(|(_, ring)| ring.open.is_some());
        let latest = open.filter_map(|(id, ring)| Some((id, name_of(*id)?, ring.taken.back()?)));
        let latest: Vec<_> = latest.collect();
        let mut text = String::new();
        if latest.is_empty() {
            return text;
        }
        let mut gauge = |name: &str, help: &str, of: &dyn Fn(&PackedSample) -> f64| {
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
            for (id, container, kept) in latest.iter().take(SHOWN) {
                // Ids and names are of letters, digits and a few signs that need no escape.
                let _ = writeln!(
                    text,
                    "{name}{{id=\"{id}\",container=\"{container}\"}} {}",
                    of(kept)
                );
            }
        };
        gauge(CONTAINER_CPU.0, CONTAINER_CPU.1, &|kept| {
            f64::from(kept.cpu_millis) / 1000.0
        });
        gauge(CONTAINER_MEMORY.0, CONTAINER_MEMORY.1, &|kept| {
            kept.sampled().sample.memory_bytes as f64
        });
        let (name, help) = CONTAINERS_UNSHOWN;
        let unshown = latest.len().saturating_sub(SHOWN);
        let _ = writeln!(
            text,
            "# HELP {name} {help}\n# TYPE {name} gauge\n{name} {unshown}"
        );
        text
    }

    fn lock(&self) -> MutexGuard<'_, Rings> {
        // Nothing panics while it is held.
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn now() -> Timestamp {
    SystemTime::now().into()
}

/// A session whose samples are taken, until it is dropped.
#[derive(Debug)]
pub(in crate::session) struct Open {
    samples: Arc<Samples>,
    container: ContainerId,
}

impl Drop for Open {
    fn drop(&mut self) {
        let mut held = self.samples.lock();
        let Some(ring) = held.rings.get_mut(&self.container) else {
            return;
        };
        // A later session of the same container may be open already.
        ring.open = ring.open.take().filter(|open| open.sessions > 1);
        if let Some(open) = &mut ring.open {
            open.sessions -= 1;
        }
        if ring.taken.is_empty() && ring.open.is_none() {
            held.rings.remove(&self.container);
        }
    }
}

#[cfg(test)]
#[path = "samples_tests.rs"]
mod tests;
