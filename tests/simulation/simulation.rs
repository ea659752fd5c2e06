//! The managers' consensus, state machine and main control loops in one process, with a simulated clock, network and disk.
//!
//! # What runs
//!
//! Managers with the product's consensus: core, log store, state machine, snapshots, peers, proposer,
//! reads, membership. Around them a simulated world: [turmoil](https://docs.rs/turmoil) has the clock and
//! the network, `storage` the disk, which loses what was not synced, `manager` the clients. All of it runs
//! on one thread of a process of its own (`child`), and all chance comes from one number, the seed: the same
//! seed gives the same run, byte for byte (`replay` shows it).
//!
//! # What is checked
//!
//! `checks`, after each tick of a millisecond, of every manager: vote, committed, applied never go back,
//! votes not across restarts either; one leader a term; what is committed is the same everywhere and stays
//! (`truth`); the state of every manager at every revision is that of a replay of the committed log,
//! also after a snapshot; one membership change at a time, no id twice. `oracle`, of every answer to
//! a client: it is what a model makes of the log, reads and writes are linearizable, a failed write never
//! takes effect, a write is applied once, a key has one effect and one answer. `run`, after the heal:
//! within 10 s of simulated time every member serves reads and writes, and all are level. A run in
//! which too little happened gets two more rounds of trouble, and fails if that is still so.
//!
//! # Agents
//!
//! Every sixth seed has agents, too. The leader runs the product's loops that place, roll out and judge containers
//! (`leader`). Operators deploy, update, scale and delete, and put a secret (`agents`). Played runners start and stop what
//! they are given; they are cut off, are killed, and die with their containers (`runners`).
//!
//! After each entry the state's invariants hold, epochs have only grown, each agent has the replicas that were last asked
//! for, and no roll-out has stopped too many. No exclusive replica ever has two processes. What was acknowledged stands in
//! the log. Within 30 s of the cluster's recovery all that is wanted runs at its newest generation, and nothing else does.
//!
//! The processes of one agent also save, with deltas that travel in the log (`saves`). No confirmed delta is lost or added twice.
//!
//! # Messages
//!
//! About every fifteenth seed has messages in place of agents (`messages`). Operators send to inboxes and to a topic, and they
//! receive, acknowledge and refuse. The leader's loop ends deadlines. After each entry the inboxes and their counts are those of a
//! model: nothing is lost, nothing overtakes in a series, each duplicate is marked, and each dead letter has a cause.
//!
//! # Keys
//!
//! About every twenty-fifth seed has the runners and one keyed agent, which sleeps and scales (`bank`). Its replicas move money
//! between keys with commits and timers. The total never changes, each transfer takes effect once, and no timer fires early. At
//! the end no message waits and every replica is asleep.
//!
//! # How to run it
//!
//! ```text
//! make simulation                    200 seeds; SEEDS=3000 for more, FROM=… to begin elsewhere
//! make simulation SEED=17            one seed, with its trace in target/simulation-traces/17.trace
//! ```
//!
//! It needs `--cfg tokio_unstable` (a seeded scheduler) and the feature `simulation` (a seeded raft, no
//! threads, planted bugs), which the Makefile sets; the program is never built so.
//!
//! Do not keep a failing seed as a regression test: almost any change to the harness or the product gives that seed a
//! different run. Write a unit test beside the fix. If the bug needs exact timing among several managers, script the
//! situation in `regressions`, and add a planted bug that disables the fix to show that the script still reaches it.
//!
//! # What it leaves out
//!
//! The HTTP API and the gateway, TLS and authentication, sled and real files, threads, real time, the runner and its sessions,
//! agents' processes, container engines, blobs, migrations, a manager's `hub` service, and the sealing of
//! secrets. Clients and runners are models that call consensus directly. The other tests in `tests/` and `jepsen/` run the
//! real program.

mod agents;
mod bank;
mod checks;
mod child;
mod leader;
mod manager;
mod messages;
mod nemesis;
mod net;
mod oracle;
mod plan;
mod plant;
mod planted;
mod regressions;
mod replay;
mod run;
mod runners;
mod saves;
mod script;
mod seeds;
mod storage;
mod truth;
mod world;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
