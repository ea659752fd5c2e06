//! Sets up logs and metrics, and defines every metric name.
//!
//! Logs go to standard error, which leaves standard output for the program's results. Verbose libraries are limited to a
//! quieter level unless `logs.level` names them. Repeated warnings are suppressed and counted ([`Repeats`]). Many log lines
//! contain untrusted text, so they are escaped: such text cannot start a new line or send control sequences to a terminal.
//!
//! A metric handle (`metrics::counter!(PROPOSALS)`) is looked up by name. On a hot path the caller creates it once and
//! reuses it, so that recording is one atomic operation. No metric contains a secret or a label of unbounded cardinality.
//! All managers in a test process share one set of metrics.

pub mod health;
pub mod latency;
mod repeats;

use std::fmt;
use std::io::{self, IsTerminal};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use metrics::{Unit, describe_counter, describe_gauge, describe_histogram};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use tracing::Subscriber;
use tracing::{field::Field, level_filters::LevelFilter};
use tracing_log::{LogTracer, log};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt;
use tracing_subscriber::fmt::{
    MakeWriter,
    format::{Writer, debug_fn},
};
use tracing_subscriber::layer::SubscriberExt;

pub use self::repeats::Repeats;
use crate::config::{LogFormat, LogsConfig};
use crate::model::Versions;
use crate::model::text::{escaped, escaped_json};

/// Declares constants for names and, from the same lines, `describe_all`.
macro_rules! names {
    ($($kind:ident $constant:ident = $name:literal, $unit:ident, $description:literal;)*) => {
        $(#[doc = $description] pub const $constant: &str = $name;)*

        #[cfg(test)]
        const NAMES: &[&str] = &[$($name),*];

        const RECORDED: &[process::Metric] = &[$(($name, stringify!($kind), $description)),*];

        /// Returns the name, type and description of every metric that a manager exports.
        pub fn all_metrics() -> Vec<process::Metric> {
            use self::process::{CPU, MAX_FDS, OPEN_FDS, RESIDENT, START, THREADS, VIRTUAL};
            let containers = [CONTAINER_CPU, CONTAINER_MEMORY, CONTAINERS_UNSHOWN];
            let mut all = RECORDED.to_vec();
            all.extend(containers.map(|(name, description)| (name, "gauge", description)));
            all.extend(health::ALL.map(|(name, description)| (name, "gauge", description)));
            all.extend([CPU, RESIDENT, VIRTUAL, OPEN_FDS, MAX_FDS, THREADS, START]);
            all
        }

        fn describe_all() {
            $(names!(@describe $kind, $constant, $unit, $description);)*
        }
    };
    (@describe counter, $name:ident, $unit:ident, $text:literal) => { describe_counter!($name, Unit::$unit, $text) };
    (@describe gauge, $name:ident, $unit:ident, $text:literal) => { describe_gauge!($name, Unit::$unit, $text) };
    (@describe histogram, $name:ident, $unit:ident, $text:literal) => { describe_histogram!($name, Unit::$unit, $text) };
}

names! {
    counter PROPOSALS = "quorate_proposals_total", Count, "Commands proposed on this manager.";
    histogram PROPOSAL_SECONDS = "quorate_proposal_seconds", Seconds, "Time from a proposal to its outcome.";
    counter READS = "quorate_reads_total", Count, "Reads, by `consistency`: linearizable, stale or cached.";
    histogram READ_ROUND_SECONDS = "quorate_read_round_seconds", Seconds, "Duration of one quorum round that confirms reads.";
    histogram LOG_SYNC_SECONDS = "quorate_log_sync_seconds", Seconds, "Duration of one flush and fdatasync of the Raft log.";
    histogram LOG_BATCH_ENTRIES = "quorate_log_batch_entries", Count, "Entries written per sync of the Raft log.";
    counter HUB_TRANSIENT = "quorate_hub_transient_total", Count, "Transient messages that were sent through this manager.";
    counter HUB_TRANSIENT_DROPPED = "quorate_hub_transient_dropped_total", Count, "Transient messages that this manager dropped, counted once per receiver.";
    counter HUB_WATCHERS_DROPPED = "quorate_hub_watchers_dropped_total", Count, "Topic watchers that were dropped because they fell too far behind.";
    gauge IS_LEADER = "quorate_is_leader", Count, "1 on the leader, else 0.";
    gauge TERM = "quorate_term", Count, "The current Raft term.";
    gauge APPLIED_REVISION = "quorate_applied_revision", Count, "The last revision applied on this manager.";
    gauge HAS_QUORUM = "quorate_has_quorum", Count, "1 while this manager knows of a leader that is in contact with a majority of the voters, else 0.";
    gauge MANAGERS = "quorate_managers", Count, "Members of the cluster, by `role`: voter or learner.";
    gauge MANAGERS_HEALTHY = "quorate_managers_healthy", Count, "Managers that responded to the leader recently, by `role`.";
    gauge QUEUE_LENGTH = "quorate_queue_length", Count, "Items waiting on this manager, by `queue`: proposals and reads awaiting a response, and entries to be applied.";
    gauge DISK_FREE = "quorate_disk_free_bytes", Bytes, "Free space available to this manager on the disk of its data directory.";
    gauge DISK_SIZE = "quorate_disk_size_bytes", Bytes, "Size of the disk that holds this manager's data directory.";
    gauge HAS_ROOM = "quorate_has_room", Count, "0 while this manager is too low on disk space or memory to accept more data, else 1.";
    gauge BUILD_INFO = "quorate_build_info", Count, "Always 1. `version` is the release, and `cluster_version` is the highest cluster version that it supports. It is reported only to a request with a token.";
    counter DIGESTS = "quorate_digests_total", Count, "Batches of runner heartbeats that this manager sent to the leader.";
    counter DIGEST_BYTES = "quorate_digest_bytes_total", Bytes, "Bytes of heartbeat batches that this manager sent to the leader, excluding framing and TLS.";
    gauge SESSIONS = "quorate_sessions", Count, "Open runner sessions on this manager.";
    gauge CONTAINERS = "quorate_containers", Count, "Containers, by lifecycle `state`.";
    gauge BREAKER_OPEN = "quorate_breaker_open", Count, "1 while the circuit breaker is open because too many machines missed heartbeats at once, else 0.";
    counter ADOPTIONS = "quorate_adoptions_total", Count, "Attempts to adopt a container by starting a runner in it, by `result`: started or failed.";
    gauge AGENTS = "quorate_agents", Count, "Agent replicas, by observed `state`. Pending and unschedulable replicas are waiting for placement.";
    gauge AGENT_RESTARTS = "quorate_agent_restarts", Count, "Restarts of agent processes, summed over all replicas.";
    gauge MIGRATIONS = "quorate_migrations", Count, "Migrations in progress.";
    gauge HUB_WAITING = "quorate_hub_waiting", Count, "Unacknowledged messages in all mailboxes of the cluster.";
    gauge HUB_DEAD_LETTERS = "quorate_hub_dead_letters", Count, "Messages that could not be delivered and are waiting for an operator.";
    gauge HUB_BYTES = "quorate_hub_bytes", Bytes, "Bytes used by all mailboxes and dead letters, out of their 512 MiB limit.";
    counter HUB_MESSAGES = "quorate_hub_messages_total", Count, "Durable messages in the whole cluster, counted once per mailbox, by `outcome`. All managers report the same value.";
    gauge SLEEPING = "quorate_sleeping_replicas", Count, "Replicas that are asleep or falling asleep.";
    gauge KEYS = "quorate_keys", Count, "Keys of all keyed agents.";
    gauge STATE_BYTES = "quorate_state_bytes", Bytes, "Size of the committed states of all keys and replicas.";
    gauge KEYS_MEMORY = "quorate_keys_memory_bytes", Bytes, "Estimated memory of all keys, states and timers, out of their 2 GiB limit.";
    gauge TIMERS = "quorate_timers", Count, "Timers of all keys and replicas.";
    counter COMMITS = "quorate_commits_total", Count, "Accepted commits in the whole cluster. All managers report the same value.";
    counter TIMER_FIRINGS = "quorate_timer_firings_total", Count, "Messages that timers have sent in the whole cluster. All managers report the same value.";
    gauge CHECKPOINT_BYTES = "quorate_checkpoint_bytes", Bytes, "Bytes used by checkpoints, bundles and large states of keys, counted against `blobs.quota`.";
    gauge LIMIT_USAGE = "quorate_limit_usage_ratio", Count, "The used fraction of each storage `limit`, for the agent or mailbox that is closest to it.";
    gauge UNSAVED = "quorate_unsaved_replicas", Count, "Replicas whose state directory cannot be saved.";
    gauge WENT_BACK = "quorate_went_back_replicas", Count, "Replicas that started in the last hour from a save that may lack their last writes.";
    gauge WENT_BACK_TO = "quorate_went_back_to_timestamp_seconds", Seconds, "Unix time of the oldest save that one of those replicas started from; 0 if there is none.";
    histogram SAVE_LAG = "quorate_save_lag_seconds", Seconds, "Time from the oldest write in a save of a state directory to the save's commit.";
    counter SAVE_BYTES = "quorate_save_bytes_total", Bytes, "Size of the incremental saves that runners committed through this manager.";
    counter SAVE_MISSED = "quorate_save_missed_files_total", Count, "Changed files that only the periodic comparison of a state directory found.";
    gauge BLOBS_LOST = "quorate_blobs_lost", Count, "Checkpoints and message payloads of which no manager has an intact copy.";
    gauge BLOBS_MISSING = "quorate_blobs_missing", Count, "Checkpoints and message payloads that this manager has yet to fetch.";
    counter BLOBS_DAMAGED = "quorate_blobs_damaged_total", Count, "Blob files that this manager found damaged or deleted.";
    counter BLOBS_SCRUBBED = "quorate_blobs_scrubbed_bytes_total", Bytes, "Bytes of blobs that this manager verified in the background.";
    gauge BACKUP_AGE = "quorate_backup_age_seconds", Seconds, "Age of the last verified backup, by `destination`: directory or s3. Before the first one, the time since the destination was configured.";
    gauge BACKUP_INTERVAL = "quorate_backup_interval_seconds", Seconds, "The setting `backups.every`, by `destination`; 0 for a destination that is not configured.";
    gauge BACKUP_FAILURES = "quorate_backup_failures", Count, "Failed backups since the last success, by `destination`.";
    histogram PLACEMENT_LATENCY = "quorate_placement_latency_seconds", Seconds, "Time that replicas waited for the leader to choose a container.";
    counter OUTPUT_DROPPED = "quorate_output_dropped_bytes_total", Bytes, "Bytes of agent output dropped because it was written too fast, as reported to this manager by runners.";
    counter EXPORTED = "quorate_export_records_total", Count, "Log records and spans that the OTLP collector accepted from this manager or its runners, by `signal`.";
    counter EXPORT_LOST = "quorate_export_lost_records_total", Count, "Records that were rotated away, dropped from a full queue or rejected by the collector, by `signal`.";
    counter EXPORT_FAILURES = "quorate_export_failures_total", Count, "Requests to the OTLP collector that failed, by `signal`.";
    gauge CERTIFICATE_END = "quorate_certificate_end_seconds", Seconds, "Expiry time in seconds since 1970, by `certificate`: this manager's own or its CA's.";
    gauge CACHE_CONNECTED = "quorate_cache_connected", Count, "1 while this manager can serve cached reads from Redis, else 0.";
    gauge CACHE_LAG = "quorate_cache_lag_revisions", Count, "Revisions by which Redis lags behind the leader; 0 on other managers.";
    counter CACHE_WRITES = "quorate_cache_writes_total", Count, "Objects that this manager wrote to or deleted from Redis.";
    counter CACHE_REFUSED = "quorate_cache_refused_total", Count, "Writes that Redis rejected because it already had newer data.";
    counter CACHE_REFILLS = "quorate_cache_refills_total", Count, "Full refills of Redis that this manager started.";
    counter CACHE_MENDED = "quorate_cache_mended_total", Count, "Objects in Redis that were repaired after another client changed or deleted them.";
    counter CACHE_FALLBACKS = "quorate_cache_fallbacks_total", Count, "Cached reads that were served from local state, by `reason`.";
    counter GATEWAY_REQUESTS = "quorate_gateway_requests_total", Count, "Requests to this manager's gateway, by class of `status`.";
    counter GATEWAY_REFUSED_SIGNATURES = "quorate_gateway_refused_signatures_total", Count, "Webhook requests whose signature this manager refused, by `reason` (missing, wrong or stale).";
    gauge GATEWAY_CERTIFICATES = "quorate_gateway_certificates", Count, "Hosts that need a certificate from the ACME server, by `state` (pending, valid, renewal_failed or failed).";
    gauge GATEWAY_PROBLEMS = "quorate_gateway_problems", Count, "Settings that this manager's gateway cannot apply, such as a port that it cannot bind.";
    histogram GATEWAY_SECONDS = "quorate_gateway_seconds", Seconds, "Time from receiving a request at the gateway to sending the response headers.";
    counter SSO_KEY_FETCHES = "quorate_sso_key_fetches_total", Count, "Fetches of the keys of OpenID Connect issuers, by `result` (ok or failed).";
    counter HTTP_REQUESTS = "quorate_http_requests_total", Count, "API requests, by `kind` (read or write) and class of `status`.";
    histogram HTTP_SECONDS = "quorate_http_seconds", Seconds, "Time from receiving a request's headers to sending the response headers.";
}

/// Of each container with a session here, its name and description. They come and go with sessions, which
/// the recorder's do not, so `session` writes them by itself.
pub const CONTAINER_CPU: (&str, &str) = (
    "quorate_container_cpu_cores",
    "CPU cores in use, for each container that has a session with this manager.",
);

/// As [`CONTAINER_CPU`].
pub const CONTAINER_MEMORY: (&str, &str) = (
    "quorate_container_memory_bytes",
    "Memory in use, for each container that has a session with this manager.",
);

/// As [`CONTAINER_CPU`], without a label.
pub const CONTAINERS_UNSHOWN: (&str, &str) = (
    "quorate_container_metrics_unshown",
    "Containers whose metrics are omitted because there are too many containers.",
);

/// The metrics of a process under the names that all clients of Prometheus give them, each with its type and its
/// description. They are read when they are asked for, and one is a counter of fractions, so `node` writes them by itself.
pub mod process {
    /// A name, a type and a description.
    pub type Metric = (&'static str, &'static str, &'static str);

    /// Processor time.
    pub const CPU: Metric = (
        "process_cpu_seconds_total",
        "counter",
        "User and system CPU time used.",
    );
    /// Memory in use.
    pub const RESIDENT: Metric = ("process_resident_memory_bytes", "gauge", "Resident memory.");
    /// Address space.
    pub const VIRTUAL: Metric = ("process_virtual_memory_bytes", "gauge", "Virtual memory.");
    /// Open files.
    pub const OPEN_FDS: Metric = (
        "process_open_fds",
        "gauge",
        "Open file descriptors, including connections.",
    );
    /// Their limit.
    pub const MAX_FDS: Metric = (
        "process_max_fds",
        "gauge",
        "Maximum number of open file descriptors.",
    );
    /// Threads.
    pub const THREADS: Metric = ("process_threads", "gauge", "Operating system threads.");
    /// Its start.
    pub const START: Metric = (
        "process_start_time_seconds",
        "gauge",
        "Start time of the process, in seconds since 1970.",
    );
}

/// From 50 µs, a sync on a fast disk, to the longest request.
const SECONDS: [f64; 17] = [
    0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// Up to the largest chunk of the log, and some.
const ENTRIES: [f64; 11] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0];

/// How often recorded samples are folded into their buckets. Between two, each takes 16 bytes.
const UPKEEP: Duration = Duration::from_secs(1);

/// Libraries, and the most they may say unasked.
const QUIET: [(&str, LevelFilter); 7] = [
    // It warns of each message that does not arrive. `consensus` and `node` tell what that means.
    ("openraft", LevelFilter::ERROR),
    ("sled", LevelFilter::WARN),
    ("hyper", LevelFilter::INFO),
    ("h2", LevelFilter::INFO),
    ("rustls", LevelFilter::WARN),
    ("bollard", LevelFilter::INFO),
    // It tells of each message that it reads, and traces their payloads.
    ("async_nats", LevelFilter::WARN),
];

/// Why logs or metrics could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// `logs.level` is not a filter.
    #[error("`logs.level` is not a valid log filter")]
    Level(#[source] tracing_subscriber::filter::ParseError),
    /// Someone else has set up logs in this process.
    #[error("logging was already set up by another part of this process")]
    Logs(#[source] tracing::subscriber::SetGlobalDefaultError),
    /// Someone else has set up metrics in this process.
    #[error("cannot set up metrics")]
    Metrics(#[from] BuildError),
}

/// What the log of this process leaves out. [`Repeats::sum_up`] must run.
pub fn repeats() -> &'static Repeats {
    static REPEATS: LazyLock<Repeats> = LazyLock::new(Repeats::default);
    &REPEATS
}

/// Writes an error to standard error as a line of JSON, whatever the level, and also before logs are set up.
pub fn error_as_json(message: &str) {
    let config = LogsConfig {
        level: "error".into(),
        format: LogFormat::Json,
    };
    if let Ok(subscriber) = subscriber(&config, io::stderr, false, Repeats::default()) {
        tracing::subscriber::with_default(subscriber, || tracing::error!(target: "quorate", "{message}"));
    }
}

/// Sends logs to standard error as configured. A second call changes nothing.
///
/// # Errors
/// `Level`, `Logs`.
pub fn init_logs(config: &LogsConfig) -> Result<(), TelemetryError> {
    static DONE: Mutex<bool> = Mutex::new(false);
    let mut done = DONE.lock().unwrap_or_else(PoisonError::into_inner);
    if !*done {
        let subscriber = subscriber(
            config,
            std::io::stderr,
            std::io::stderr().is_terminal(),
            repeats().clone(),
        )?;
        tracing::subscriber::set_global_default(subscriber).map_err(TelemetryError::Logs)?;
        // Sled and other libraries write through `log`. Below warnings they show whole requests, with their secrets.
        // It fails only where another part of this process takes those lines already.
        let _ = LogTracer::init_with_filter(log::LevelFilter::Warn);
        *done = true;
    }
    Ok(())
}

fn subscriber<W>(
    config: &LogsConfig,
    writer: W,
    colours: bool,
    repeats: Repeats,
) -> Result<Box<dyn Subscriber + Send + Sync>, TelemetryError>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let filter = EnvFilter::builder()
        .parse(directives(&config.level))
        .map_err(TelemetryError::Level)?;
    // Who looks for a fault wants every line.
    let repeats = (overall(&config.level) < LevelFilter::DEBUG).then_some(repeats);
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(writer)
        // It would tell standard error that standard error can't be written, and panic there.
        .log_internal_errors(false)
        .with_ansi(colours);
    Ok(match config.format {
        LogFormat::Text => Box::new(
            builder
                .fmt_fields(debug_fn(write_field).delimited(" "))
                .finish()
                .with(repeats),
        ),
        LogFormat::Json => Box::new(
            builder
                .map_writer(ShownJson)
                .json()
                .flatten_event(true)
                .with_current_span(false)
                .finish()
                .with(repeats),
        ),
    })
}

/// Writes the message as it is, and any other field behind its name; each on one line.
fn write_field(to: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    if field.name().starts_with("log.") {
        // Where in a library's sources the line is.
        return Ok(());
    }
    if field.name() != "message" {
        write!(to, "{}=", field.name())?;
    }
    to.write_str(&escaped(&format!("{value:?}")))
}

/// A writer of JSON. That writes out line ends by itself, and only some of what else a terminal acts on.
struct ShownJson<W>(W);

impl<'a, W: MakeWriter<'a>> MakeWriter<'a> for ShownJson<W> {
    type Writer = ShownJson<W::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        ShownJson(self.0.make_writer())
    }
}

impl<W: io::Write> io::Write for ShownJson<W> {
    /// Takes a whole line, as it is given one.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let shown = String::from_utf8_lossy(line);
        self.0.write_all(escaped_json(&shown).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The level that was asked for, with the libraries held down. Of two directives for one target
/// the later counts, so what was asked for comes last.
fn directives(level: &str) -> String {
    let overall = overall(level);
    let quiet = QUIET
        .iter()
        .map(|(target, most)| format!("{target}={},", overall.min(*most)));
    quiet.chain([level.to_owned()]).collect()
}

/// The level of the targets that are not named.
fn overall(level: &str) -> LevelFilter {
    let mut parts = level.split(',').rev();
    let named = parts.find_map(|part| part.trim().parse().ok());
    named.unwrap_or(LevelFilter::ERROR)
}

/// The metrics of this process.
#[derive(Clone)]
pub struct Metrics {
    handle: PrometheusHandle,
}

impl Metrics {
    /// Starts to collect; a later call gives the same metrics. [`Metrics::upkeep`] must run.
    ///
    /// # Errors
    /// `Metrics`.
    pub fn install() -> Result<Self, TelemetryError> {
        static INSTALLED: Mutex<Option<Metrics>> = Mutex::new(None);
        let mut installed = INSTALLED.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(metrics) = &*installed {
            return Ok(metrics.clone());
        }
        let handle = PrometheusBuilder::new()
            .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &SECONDS)?
            .set_buckets_for_metric(Matcher::Suffix("_entries".into()), &ENTRIES)?
            .install_recorder()?;
        describe_all();
        // An alert on its increase would miss the first one if it began above zero.
        metrics::counter!(OUTPUT_DROPPED).increment(0);
        let speaks = Versions::of_managers().highest().to_string();
        metrics::gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION"), "cluster_version" => speaks)
            .set(1.0);
        Ok(installed.insert(Metrics { handle }).clone())
    }

    /// All metrics in the Prometheus text format.
    pub fn render(&self) -> String {
        self.handle.render()
    }

    /// Folds samples into their buckets, for ever. Without it each sample stays in memory until
    /// the next [`Metrics::render`].
    pub async fn upkeep(self) {
        let mut ticks = tokio::time::interval(UPKEEP);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.handle.run_upkeep();
        }
    }
}

impl std::fmt::Debug for Metrics {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
