//! Quorate is a replicated control plane for agents that run inside containers.
//!
//! ```text
//!  client ──HTTP──> api ──Command──> proposer ──> consensus (openraft, log on sled)
//!    ^                                                │ committed, in order, on every manager
//!    │                                                v
//!    └────────── reads <────────── state  (pure: State x Command -> State, Outcome, Events)
//!                                                     │ watched
//!                              control (leader only: plan on a snapshot, propose commands)
//!                                                     │ desired state
//!  container: runner <── session (any manager) ───────┘
//! ```
//!
//! Data flows in one direction. API requests become commands in the Raft log, and every manager applies them to its copy of the
//! state. The state drives the control loops and the sessions with runners. Runners' reports come back as further commands.
//!
//! # Glossary
//!
//! | term | meaning |
//! |---|---|
//! | manager | one server of the control plane, and a member of the Raft group |
//! | agent | a workload: a long-running program or a job, described by a spec |
//! | container | a place where agents run |
//! | machine | the host of some containers, which fail together |
//! | runner | the process inside a container that starts and stops agents |
//! | session | a runner's connection to one manager |
//! | engine | a Docker Engine whose containers the managers watch |
//! | candidate | a container that was discovered and is not trusted yet |
//! | replica | one numbered copy of an agent |
//! | placement | the assignment of a replica to a container |
//! | epoch | a placement's fencing token: the log index at which it became active; it grows with each placement of a replica |
//! | generation | a version of an agent's spec; each placement runs one generation |
//! | rollout | the gradual replacement of placements that run an outdated generation |
//! | revision | the log index of a change; an object's *version* is the revision of its last change |
//! | event | a record of one change to an object, with the revision of that change |
//! | config, secret | named, versioned values, together called *inputs*; a secret is sent only to the runners of agents that use it |
//! | checkpoint | the saved state of a replica |
//! | state directory | a directory of a replica that its runner saves as the checkpoint |
//! | bundle | an immutable archive of an agent's code or dependencies, named by its SHA-256 |
//! | blob | the bytes of a checkpoint, a bundle or a large message, which managers store as a file outside the log |
//! | migration | a move of a replica to another container; it can be cancelled until its *cutover* |
//! | drain, rebalance | migrations that empty a container, or that even out the load |
//! | pool | a set of containers that Quorate creates for replicas that fit nowhere else, or for the agents of one image |
//! | hub | the message broker; it delivers to agents' *mailboxes* and operators' *inboxes* (see [`model::hub`]) |
//! | key | one entity of a *keyed* agent (`support@alice`), with its own state, timers and message order |
//! | commit | one log entry that saves a state, acknowledges messages, sends messages and sets timers |
//! | timer | a named, durable alarm that arrives as a message |
//! | pack | a blob that holds the states of many keys |
//! | gateway | a manager's second listener, through which outside callers reach the agents that are *exposed* |
//! | caller token | a token that may only call certain agents through the gateway |
//! | browser token | a short-lived token that stands in for an API token, its *parent*; the dashboard uses one |
//! | sign-in code | the one-time code of a link to the dashboard, which is exchanged for a browser token |
//! | namespace | a name prefix with its own tokens and quotas; a *scoped* token is limited to some namespaces |
//! | circuit breaker | delays and slows down failover while too many machines miss heartbeats at once |
//!
//! # Modules
//!
//! The top-level modules are layers. Within a layer, code is grouped by subject, and a subject has the same name in every layer:
//! `agents`, `containers`, `engines`, `liveness`, `migrations`, `checkpoints`, `bundles`, `configs`, `cluster`, `access`, `hub`, `gateway` and `streams`.
//! For example, a change to rollouts starts in `state/agents`, and its endpoint is in `api/agents`.
//!
//! `tests/layout/` checks the imports of each module against this table. Allow a further import only if the design requires it.
//!
//! | module | purpose | may import |
//! |---|---|---|
//! | `failpoints` | crash points for tests; empty without the `failpoints` feature | |
//! | `injected_bugs` | deliberate bugs that the tests must catch; empty without the `planted` feature | |
//! | `backoff` | exponential backoff with jitter | |
//! | `rate_limit` | token-bucket rate limits | |
//! | `destinations` | checks which addresses a manager may connect to on a user's behalf | `model` |
//! | `machine` | the resource limits of this process: open files, threads, memory and disk | |
//! | `task` | spawns boxed tasks, to save compile time | |
//! | `model` | the data types of all objects, and host name resolution | |
//! | `wire` | length-prefixed frames, and stream multiplexing over one connection | |
//! | `command` | the commands of the Raft log, with their outcomes and rejections | `model` |
//! | `state` | the replicated state machine: applies commands and records events; does no I/O | `model` `command` |
//! | `plan` | scheduling and failure detection decisions, computed from a state; does no I/O | `model` `command` `state` |
//! | `config` | loads the configuration of managers and runners from files, the environment and flags | `model` |
//! | `security` | the certificate authority, TLS, tokens, roles and encrypted backups | `model` `wire` |
//! | `telemetry` | logging, and the names of all metrics | `model` `config` |
//! | `otlp` | sends logs and spans to an OpenTelemetry collector; the only user of prost | `task` `backoff` `model` `telemetry` |
//! | `admission` | connection limits and fair queuing before authentication | `rate_limit` |
//! | `peers` | connections and RPCs between managers | `task` `model` `wire` |
//! | `consensus` | Raft, its log and its snapshots; the only user of openraft and sled | `task` `model` `wire` `command` `state` `peers` `telemetry` |
//! | `legacy` | reads the data directories of release `0d13ebb`, with that release's state machine | `model` `command` `state` `security` `consensus` |
//! | `blobs` | replicated file storage for data that is too large for the log | `task` `backoff` `model` `command` `state` `peers` `consensus` `telemetry` |
//! | `backup_store` | encrypted backups in a directory or S3; the only user of rusty-s3 | `machine` `task` `model` `config` `security` |
//! | `backups` | streams the cluster's data, and makes backups on a schedule | `task` `model` `command` `state` `config` `security` `telemetry` `consensus` `blobs` `backup_store` |
//! | `hub` | the message broker: sends, receives and relays messages; the only user of async-nats | `task` `backoff` `model` `command` `state` `peers` `consensus` `blobs` `telemetry` |
//! | `archive` | writes and safely unpacks the tar archives of bundles and state directories | `model` |
//! | `probe` | the handshake between a network scan and a runner that has not joined yet | `destinations` `model` `wire` `security` |
//! | `engine` | the Docker Engine client; the only user of bollard | `task` `backoff` `rate_limit` `destinations` `model` `wire` `security` |
//! | `cache` | the read cache in Redis; the only user of redis | `task` `backoff` `model` `command` `state` `consensus` `telemetry` |
//! | `control` | the control loops that run on the leader | `task` `backoff` `rate_limit` `model` `command` `state` `plan` `peers` `consensus` `engine` `probe` `telemetry` |
//! | `session` | the manager's side of runner connections | `task` `backoff` `rate_limit` `model` `wire` `command` `state` `plan` `peers` `consensus` `blobs` `hub` `control` `security` `telemetry` `otlp` `admission` `http` |
//! | `http` | generic HTTP serving: listeners, limits, request parsing, error responses and the reverse proxy | `model` |
//! | `oidc` | verifies JWTs with their issuers' keys; the only user of jsonwebtoken | `task` `destinations` `model` `command` `state` `consensus` `security` `telemetry` |
//! | `gateway` | the listener through which outside callers reach exposed agents | `backoff` `rate_limit` `model` `state` `peers` `consensus` `hub` `session` `security` `telemetry` `admission` `http` `otlp` `oidc` |
//! | `acme` | orders and renews the gateway's certificates; the only user of instant-acme | `task` `model` `command` `state` `config` `consensus` `security` `telemetry` |
//! | `api_types` | the JSON request and response types, shared by `api` and `client` | `model` |
//! | `api` | the handlers of the HTTP API; with `http` and `gateway`, the only user of axum | `task` `model` `config` `wire` `command` `state` `plan` `peers` `consensus` `blobs` `hub` `engine` `cache` `session` `probe` `security` `telemetry` `admission` `http` `gateway` `api_types` `backup_store` `backups` `oidc` `otlp` |
//! | `node` | assembles and runs a manager process | `task` `destinations` `machine` `model` `wire` `command` `state` `probe` `config` `security` `admission` `peers` `consensus` `legacy` `blobs` `hub` `engine` `cache` `control` `session` `telemetry` `gateway` `acme` `api` `otlp` `api_types` `backups` `oidc` |
//! | `runner` | the process that runs agents inside a container | `task` `backoff` `rate_limit` `machine` `model` `wire` `archive` `config` `probe` `security` `admission` `http` `otlp` |
//! | `client` | the typed HTTP client | `model` `api_types` |
//! | `cli` | the commands of the command line | `model` `archive` `config` `client` `security` `backup_store` |
//! | `process` | the entry points of the manager and the runner: arguments, signals and exit codes | `task` `machine` `model` `config` `security` `telemetry` `consensus` `node` `runner` `backup_store` |
//! | `dev` | `quorate dev` and `quorate demo`: a cluster on one machine | `task` `backoff` `model` `config` `security` `engine` `client` `runner` `process` |

#![forbid(unsafe_code)]

// These come first because the other modules use their macros.
#[macro_use]
pub mod failpoints;
#[macro_use]
pub mod injected_bugs;

pub mod backoff;
pub mod command;
pub mod config;
pub mod consensus;
pub mod control;
pub mod model;
pub mod peers;
pub mod plan;
pub mod state;
pub mod task;
pub mod telemetry;
pub mod wire;

// The simulation is built without these modules.
#[cfg(feature = "program")]
pub mod acme;
#[cfg(feature = "program")]
pub mod admission;
#[cfg(feature = "program")]
pub mod api;
#[cfg(feature = "program")]
pub mod api_types;
#[cfg(feature = "program")]
pub mod archive;
#[cfg(feature = "program")]
pub mod backup_store;
#[cfg(feature = "program")]
pub mod backups;
#[cfg(feature = "program")]
pub mod blobs;
#[cfg(feature = "program")]
pub mod cache;
#[cfg(feature = "program")]
pub mod cli;
#[cfg(feature = "program")]
pub mod client;
#[cfg(feature = "program")]
pub mod destinations;
#[cfg(feature = "program")]
pub mod dev;
#[cfg(feature = "program")]
pub mod engine;
#[cfg(feature = "program")]
pub mod gateway;
#[cfg(feature = "program")]
pub mod http;
#[cfg(feature = "program")]
pub mod hub;
#[cfg(feature = "program")]
pub mod legacy;
#[cfg(feature = "program")]
pub mod machine;
#[cfg(feature = "program")]
pub mod node;
#[cfg(feature = "program")]
pub mod oidc;
#[cfg(feature = "program")]
pub mod otlp;
#[cfg(feature = "program")]
pub mod probe;
#[cfg(feature = "program")]
pub mod process;
#[cfg(feature = "program")]
pub mod rate_limit;
#[cfg(feature = "program")]
pub mod runner;
#[cfg(feature = "program")]
pub mod security;
#[cfg(feature = "program")]
pub mod session;

/// The former name of [`injected_bugs`].
#[deprecated(note = "use `injected_bugs`")]
pub use injected_bugs as planted;
/// The former name of [`rate_limit`].
#[cfg(feature = "program")]
#[deprecated(note = "use `rate_limit`")]
pub use rate_limit as budget;
