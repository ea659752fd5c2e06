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
//! | save | a checkpoint of a replica's files: its state directory, kept files and volumes (see `docs/internals/save-format.md`) |
//! | cut | a state of those files that a crash could have left; a runner takes one for each save |
//! | delta | what one save adds to the previous one: new blocks, and changes of the directory tree |
//! | fold | the leader's compaction of a save's deltas, which keeps the files and drops the overwritten blocks |
//! | sync | the setting `sync` of a spec, which holds an agent's responses and messages until a save has every write that preceded them |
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
//! # Crates
//!
//! Each layer is a crate in a folder of `src`: `src/state` holds `quorate-state`. These crates are internal. This one re-exports
//! [`client`] and [`model`] for programs that call a cluster.
//!
//! | crate | purpose | depends on |
//! |---|---|---|
//! | model | the objects of a cluster, and the commands that change them | |
//! | state | the replicated state machine and the planner | model |
//! | runtime | what every process needs: configuration, logs, metrics, tasks, name resolution and framing | model |
//! | security | certificates, TLS, tokens, and what happens on a port before authentication | model, runtime |
//! | archive | tar archives of bundles and state directories, and the stores of backups | model, runtime, security |
//! | http | generic HTTP serving and the reverse proxy | model |
//! | client | the JSON types of the HTTP API, and its typed client | model, runtime |
//! | engine | the Docker Engine client | model, runtime, security |
//! | consensus | Raft, its storage, and the connections between managers | model, state, runtime |
//! | control | the control loops that run on the leader | model, state, runtime, security, engine, consensus |
//! | legacy | reads the data directories of the first release | model, state, security, consensus |
//! | manager | the services of a manager: sessions, messages, blobs, the gateway, backups and the cache | model, state, runtime, security, archive, http, consensus, control |
//! | api | the handlers of the HTTP API, and the dashboard | model, state, runtime, security, archive, http, client, engine, consensus, manager |
//! | runner | the process that runs agents inside a container | model, runtime, security, archive, http |
//! | cli | the commands of the command line | model, runtime, security, archive, client |
//!
//! Within a module, code is grouped by subject, and a subject has the same name in every layer: `agents`, `containers`, `engines`,
//! `liveness`, `migrations`, `checkpoints`, `bundles`, `configs`, `cluster`, `access`, `hub`, `gateway` and `streams`.
//! For example, a change to rollouts starts in `state::agents`, and its endpoint is in `api::agents`.
//!
//! Cargo enforces the dependencies between crates. The `lib.rs` of a crate with several layers lists the imports between them,
//! and `tests/layout` checks that list. The modules of this crate assemble the programs:
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `node` | assembles and runs a manager process | |
//! | `process` | the entry points of the manager and the runner: arguments, signals and exit codes | `node` |
//! | `dev` | `quorate dev` and `quorate demo`: a cluster on one machine | `process` |

#![forbid(unsafe_code)]

#[macro_use]
pub extern crate quorate_model as model;

pub mod dev;
pub mod node;
pub mod process;

pub use quorate_client as client;

use quorate_api as api;
use quorate_archive::backup_store;
use quorate_client::api_types;
use quorate_consensus::{self as consensus, peers};
use quorate_control as control;
use quorate_engine as engine;
use quorate_legacy as legacy;
use quorate_manager::{acme, backups, blobs, cache, gateway, hub, oidc, saves, session};
use quorate_model::command;
use quorate_runner as runner;
use quorate_runtime::{backoff, config, destinations, dns, machine, otlp, task, telemetry, wire};
use quorate_security::{self as security, admission, probe};
use quorate_state as state;
