//! Quorate: a replicated control plane for agents that run inside containers.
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
//! One direction: requests become commands, commands become state, state drives control loops
//! and sessions; what runners observe comes back as commands.
//!
//! # Words
//!
//! A **manager** is one replica of the control plane. A **container** hosts **agents**, long-running
//! workloads; the **runner** is the process inside it that starts and stops them, and its **session**
//! is the one connection it keeps to a manager. An **engine** is a Docker Engine whose containers are
//! watched. An agent has numbered copies, its **replicas**. A **placement** is a replica in
//! a container; its **epoch**, the log index of the entry that made it the one that acts, is the fencing token: it
//! grows with each placement of a replica, for ever. A **generation** counts the changes of an agent's spec, and a
//! placement runs one of them. The **revision** is the log index of the entry that made a
//! change; an object's **version** is that of its last one. A **candidate** is a container that was found and
//! is not trusted yet. A **config** is a named, versioned value. A **secret** is one that only the
//! runners of agents that name it are given; both are **inputs** of agents. A **roll-out** replaces outdated placements.
//! A **checkpoint** is the saved state of a replica; its bytes are a **blob**, which managers keep as a file. A **migration** moves a
//! replica to another container, and can be undone until its **cutover**. A **drain** moves all replicas out of a container, and a
//! **rebalance** evens the load out. A **pool** makes containers for replicas that fit nowhere.
//! The **hub** carries **messages** to the **mailboxes** of agents, and to the **inboxes** of operators; `model::hub` has its other words.
//! An **event** is a fact about one object, told
//! with the revision that made it true.
//! The **breaker** is open while too many containers are silent for silence to mean anything.
//!
//! # Map
//!
//! Every module, and what it may import of the others. `tests/layout.rs` holds the code against this
//! table; a row that is added here needs a reason that is stronger than convenience.
//!
//! | module | what it is | may import |
//! |---|---|---|
//! | `failpoints` | where tests let a manager die; nothing without the feature | |
//! | `planted` | bugs on purpose, to test the tests; nothing without the feature | |
//! | `backoff` | pauses that grow from failure to failure | |
//! | `budget` | what somebody else may cause: so much a second | |
//! | `destinations` | where a manager may dial for somebody else | `model` |
//! | `machine` | what the machine gives this process: open files, threads, memory, disk | |
//! | `task` | spawns boxed tasks, to save compile time | |
//! | `model` | typed ids and the objects; host name resolution | |
//! | `wire` | frames over a connection, and many streams over one | |
//! | `command` | commands, outcomes, rejections | `model` |
//! | `state` | pure: apply, the filters of placement, indexes, events, invariants | `model` `command` |
//! | `plan` | pure: placement, strategies, verdicts on health, mass silence | `model` `command` `state` |
//! | `config` | layers of configuration | `model` |
//! | `security` | CA, certificates, tokens, roles, sealed backups | `model` `wire` |
//! | `telemetry` | logs, and every metric's name | `model` `config` |
//! | `admission` | who gets a place at a port, and whose turn it is, before anybody knows who calls | `budget` |
//! | `peers` | connections between managers: questions and answers, lanes | `task` `model` `wire` |
//! | `consensus` | raft, log, snapshots; the only user of openraft and sled | `task` `model` `wire` `command` `state` `peers` `telemetry` |
//! | `legacy` | reads the data directories of release `0d13ebb`, with that release's state machine | `model` `command` `state` `security` `consensus` |
//! | `blobs` | bytes that are too large for the log: stored on a quorum, fetched, verified, collected | `task` `backoff` `model` `command` `state` `peers` `consensus` `telemetry` |
//! | `hub` | messages: batches for the log, waiting receivers, transient ones, watchers, topics in JetStream; the only user of async-nats | `task` `model` `command` `state` `peers` `consensus` `blobs` `telemetry` |
//! | `probe` | what a scan and a runner that has not joined say to each other | `destinations` `model` `wire` `security` |
//! | `engine` | the only user of bollard | `task` `backoff` `budget` `destinations` `model` `wire` `security` |
//! | `cache` | the projection to Redis, and reads from it; the only user of redis | `task` `backoff` `model` `command` `state` `consensus` `telemetry` |
//! | `control` | the leader's loops | `task` `backoff` `budget` `model` `command` `state` `plan` `peers` `consensus` `engine` `probe` `telemetry` |
//! | `session` | runners' sessions, the manager's side | `task` `backoff` `budget` `model` `wire` `command` `state` `peers` `consensus` `blobs` `hub` `control` `security` `telemetry` `admission` `http` |
//! | `http` | serving HTTP, whatever is served: listeners, bounds, bodies, problems, preconditions, pages, rates, the proxy | `model` |
//! | `api` | the HTTP API; with `http` the only user of axum | `task` `model` `wire` `command` `state` `plan` `peers` `consensus` `blobs` `hub` `engine` `cache` `session` `probe` `security` `telemetry` `admission` `http` |
//! | `node` | a manager process, put together | `task` `destinations` `machine` `model` `wire` `command` `state` `probe` `config` `security` `admission` `peers` `consensus` `legacy` `blobs` `hub` `engine` `cache` `control` `session` `telemetry` `api` |
//! | `runner` | the process in a container | `task` `backoff` `budget` `machine` `model` `wire` `config` `probe` `security` `admission` `http` |
//! | `client` | typed HTTP client | `model` `api` |
//! | `cli` | nouns and verbs of the command line | `model` `client` `security` |
//! | `process` | from arguments to a running process and its exit code | `task` `machine` `model` `config` `security` `telemetry` `consensus` `node` `runner` |
//! | `dev` | a cluster on one machine, and its demonstration | `task` `backoff` `model` `config` `security` `engine` `client` `process` |

#![forbid(unsafe_code)]

// Their macros are used in what follows.
#[macro_use]
pub mod failpoints;
#[macro_use]
pub mod planted;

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

// What the simulation does without.
#[cfg(feature = "program")]
pub mod admission;
#[cfg(feature = "program")]
pub mod api;
#[cfg(feature = "program")]
pub mod api_types;
#[cfg(feature = "program")]
pub mod blobs;
#[cfg(feature = "program")]
pub mod budget;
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
pub mod probe;
#[cfg(feature = "program")]
pub mod process;
#[cfg(feature = "program")]
pub mod runner;
#[cfg(feature = "program")]
pub mod security;
#[cfg(feature = "program")]
pub mod session;
