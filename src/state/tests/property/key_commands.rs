//! Generates the commands of keys, timers, schedules and sleep, and the world in which they take effect.

use std::sync::Arc;

use proptest::{collection::vec, option, prelude::*, sample::select};
use serde_json::{Value, json};

use super::{
    commands::{condition, id, proposal, proposal_of, revision},
    fitting::one_of,
};
use crate::{
    command::{
        AgentEdit, ClusterCommand, DueRun, Firing, HubCommand, HubOp, KeyCommand, SleepCommand, Stored,
    },
    model::{
        Name, ProcessActivity,
        hub::{
            Commit, Extent, Fetch, HubCaller, Key, MissedPolicy, Occurrence, OutgoingMessage,
            ProcessIdentity, Recurrence, StateOwner, StateValue, TimerSpec, TimerStart,
        },
    },
    tests::{
        hub::fixture::{post, sending},
        migration_fixture::{changing, stored},
        *,
    },
};

/// The agents of [`world`].
const KEYED: AgentId = AgentId(1);
const SCHEDULED: AgentId = AgentId(2);
const SLEEPER: AgentId = AgentId(3);

/// The log time between two entries, in milliseconds.
const STEP: u64 = 25_000;

/// One of several specs for an agent of [`world`]. The limits are low enough to be reached.
fn spec(agent: AgentId, variant: usize) -> Arc<AgentSpec> {
    let schedule = |missed, overlap| json!({"cron": "* * * * *", "missed": missed, "overlap": overlap});
    let autoscale = |min| json!({"min": min, "target": 1});
    let limits =
        json!({"max_keys": 3, "max_bytes": 700, "max_timers": 3, "max_backlog": 3, "expire_seconds": 1});
    let mut spec: Value = match (agent, variant) {
        (KEYED, 0) => json!({"keyed": true, "keys": limits}),
        (KEYED, 1) => json!({"keyed": true, "keys": limits, "replicas": 2, "sleep_after_seconds": 1}),
        (KEYED, _) => json!({"keyed": true, "replicas": 3, "autoscale": autoscale(0), "retry": {}}),
        (SCHEDULED, 0) => json!({"kind": "job", "schedule": schedule("merge", "replace")}),
        (SCHEDULED, 1) => json!({"kind": "job", "schedule": schedule("skip", "skip"), "replicas": 2}),
        (SCHEDULED, _) => json!({"kind": "job", "schedule": schedule("all", "queue")}),
        (_, 0) => json!({"sleep_after_seconds": 1, "replicas": 2}),
        (_, 1) => json!({"sleep_after_seconds": 1, "replicas": 3, "autoscale": autoscale(0)}),
        (_, _) => json!({"replicas": 3, "autoscale": autoscale(1)}),
    };
    (spec["name"], spec["command"]) = (format!("a{}", agent.0).into(), "/bin/true".into());
    (spec["labels"], spec["allow"]) = (json!({"team": (agent.0 % 2).to_string()}), json!({"send": ["*"]}));
    Arc::new(serde_json::from_value(spec).unwrap())
}

/// Adds a keyed agent, a scheduled job and an agent that sleeps to the usual world. The keyed agent runs, has a timer and holds a
/// message. The other one has an idle replica and one that is not placed. These commands have to be fitted.
pub(super) fn world() -> Vec<Command> {
    let deploy = |id| {
        Command::Agent(AgentCommand::Deploy {
            id,
            spec: spec(id, 0),
        })
    };
    let container = ContainerId(1);
    let bind = |n| Binding {
        replica: replica(n),
        after: 0,
        generation: 1,
        container,
    };
    let running = PlacementReport {
        placement: PlacementId(0),
        replica: replica(0),
        epoch: 0,
        generation: 1,
        state: AgentState::Running,
        reason: "seen".into(),
        restarts: 0,
        number: 1,
        exit_code: None,
        details: Default::default(),
    };
    let (boot, reports) = (1, vec![running; 2]);
    let first = Commit {
        id: "first".into(),
        key: Some(named(1)),
        send: vec![post("first", "a1@k2")],
        set_timers: vec![timer(1, 1, MissedPolicy::Merge)],
        ..Commit::default()
    };
    vec![
        Command::Cluster(ClusterCommand::Finalize { version: 3 }),
        deploy(KEYED),
        deploy(SCHEDULED),
        deploy(SLEEPER),
        Command::Agent(AgentCommand::Place(vec![bind(0), bind(1)])),
        Command::Agent(AgentCommand::Report {
            container,
            boot,
            reports,
        }),
        Command::Agent(AgentCommand::Sleep(activity(0, 0))),
        batch(1, vec![committing(first), fetching(1)]),
    ]
}

fn named(n: u64) -> Key {
    format!("k{n}").parse().unwrap()
}

fn owner() -> impl Strategy<Value = StateOwner> {
    prop_oneof![3 => id().prop_map(|n| StateOwner::Key(named(n))), 1 => (1..3u32).prop_map(StateOwner::Replica)]
}

/// Half of them are large enough to be packed.
fn value() -> impl Strategy<Value = StateValue> {
    let string = |bytes| StateValue::Inline(format!("\"{}\"", "x".repeat(bytes)).into());
    select(vec![StateValue::Null, string(1), string(300), string(300)])
}

fn timer(n: u64, kind: u8, missed: MissedPolicy) -> TimerSpec {
    let (expression, timezone) = ("* * * * *".into(), "UTC".into());
    let (start, repeat) = match kind {
        0 => (Some(TimerStart::After(0)), None),
        1 => (None, Some(Recurrence::Every(1_000))),
        2 => (Some(TimerStart::At(Timestamp(n * 10 * STEP))), None),
        _ => (None, Some(Recurrence::Cron { expression, timezone })),
    };
    TimerSpec {
        name: format!("t{n}").into(),
        start,
        repeat: repeat.map(Arc::new),
        missed,
        payload: None,
    }
}

fn message() -> impl Strategy<Value = OutgoingMessage> {
    let to = select(vec![
        "a1@k1", "a1@k1", "a1@k2", "a1@k3", "a1@k4", "a1", "a3", "a3", "a3/2", "a2@k1",
    ]);
    (1..99u8, to).prop_map(|(id, to)| post(&id.to_string(), to))
}

/// Each passes [`Commit::check`], as those in the log do.
fn commit() -> impl Strategy<Value = Commit> {
    let missed = select(vec![MissedPolicy::Merge, MissedPolicy::Skip, MissedPolicy::All]);
    let set = option::of((id(), 0..4u8, missed).prop_map(|(n, kind, missed)| timer(n, kind, missed)));
    let timers = (set, option::weighted(0.3, id()));
    let messages = (vec(1..9u64, 0..2), vec(message(), 0..3));
    let target = (1..20u8, owner(), option::of(0..9u64));
    (target, option::of(value()), timers, messages).prop_map(
        |((id, owner, if_version), state, (set, cancel), (ack, send))| Commit {
            id: id.to_string().into(),
            key: owner.key().cloned(),
            if_version,
            delete: state.is_none() && set.is_none() && cancel.is_some(),
            state,
            ack,
            send,
            set_timers: Vec::from_iter(set),
            cancel_timers: Vec::from_iter(cancel.map(|n| format!("t{n}").into())),
        },
    )
}

fn committing(commit: Commit) -> HubOp {
    let (commit, stored) = (Box::new(commit), Vec::new());
    HubOp::Commit { commit, stored }
}

fn fetching(max: u32) -> HubOp {
    let (ack, after) = (Vec::new(), None);
    HubOp::Fetch(Fetch { ack, max, after })
}

/// Calls of a process that does not exist until the command is fitted.
fn batch(placement: u64, ops: Vec<HubOp>) -> Command {
    let (placement, epoch, started) = (PlacementId(placement), 0, 300);
    let caller = HubCaller::Replica {
        stamp: ProcessIdentity {
            placement,
            epoch,
            started,
        },
        container: ContainerId(1),
        boot: 1,
    };
    let ops = ops.into_iter().map(|op| (caller.clone(), op));
    Command::Hub(HubCommand::Batch(ops.collect()))
}

fn occurrence() -> impl Strategy<Value = Occurrence> {
    let time = || option::of((0..80 * STEP).prop_map(Timestamp));
    (time(), 0..2u32, time()).prop_map(|(due, missed, next)| Occurrence { due, missed, next })
}

fn key_command() -> impl Strategy<Value = KeyCommand> {
    let agent = || select(vec!["a1", "a1", "a1", "a3"]).prop_map(|name| name.parse::<Name>().unwrap());
    let extent = Extent::of(&[0; 302], 0);
    prop_oneof![
        2 => (agent(), owner(), value(), condition()).prop_map(|(agent, owner, state, condition)| {
            KeyCommand::Put { agent, owner, state, stored: None, condition }
        }),
        2 => (agent(), owner(), condition()).prop_map(|(agent, owner, condition)| {
            KeyCommand::Delete { agent, owner, condition }
        }),
        // Unfitted, it may match the timer of the world, with any occurrence.
        3 => occurrence().prop_map(|occurrence| KeyCommand::Fire(vec![Firing {
            agent: KEYED, owner: StateOwner::Key(named(1)), name: "t1".into(), seen: Timestamp(1_000), serial: 1, occurrence,
        }])),
        // Unfitted, it names a version that no state has.
        3 => (0..3u8, revision(), owner()).prop_map(move |(blob, as_of, owner)| KeyCommand::Pack {
            agent: KEYED, stored: Stored { as_of, ..stored(blob) }, states: vec![(owner, u64::MAX, extent)],
        }),
        2 => Just(KeyCommand::Expire { agent: KEYED, keys: (1..5).map(named).collect() }),
    ]
}

/// A process is idle without calls, and busy with three.
fn activity(placement: u64, calls: u32) -> SleepCommand {
    let (busy, idle) = (calls == 3, calls == 0);
    SleepCommand::Activity {
        container: ContainerId(1),
        placement: PlacementId(placement),
        activity: ProcessActivity { calls, busy, idle },
    }
}

fn sleep_command() -> impl Strategy<Value = SleepCommand> {
    let agent = select(vec![KEYED, SLEEPER, SLEEPER]);
    prop_oneof![
        1 => (id(), select(vec![0, 0, 2, 3])).prop_map(|(placement, calls)| activity(placement, calls)),
        2 => (agent, option::of(1..3u32)).prop_map(|(agent, ordinal)| SleepCommand::Wake { agent, ordinal }),
        2 => option::of(0..3u32).prop_map(|at_most| SleepCommand::Reduce(vec![(KEYED, at_most), (SLEEPER, at_most)])),
    ]
}

fn command() -> impl Strategy<Value = Command> {
    let call = prop_oneof![
        3 => commit().prop_map(committing),
        1 => vec(message(), 1..3).prop_map(sending),
        1 => (1..3u32).prop_map(fetching),
    ];
    let run = occurrence().prop_map(|occurrence| DueRun {
        agent: SCHEDULED,
        generation: 1,
        seen: Timestamp(0),
        occurrence,
    });
    let spec = ((1..4u64).prop_map(AgentId), 0..3usize);
    prop_oneof![
        9 => (id(), call).prop_map(|(placement, op)| batch(placement, vec![op])),
        8 => key_command().prop_map(|command| Command::Hub(HubCommand::Keys(command))),
        3 => run.prop_map(|run| Command::Agent(AgentCommand::Run(vec![run]))),
        5 => sleep_command().prop_map(|command| Command::Agent(AgentCommand::Sleep(command))),
        1 => spec.prop_map(|(id, variant)| changing(id.0, AgentEdit::Update(self::spec(id, variant)))),
    ]
}

/// Entries for [`world`], of which half are any other commands. Time passes steadily, so that timers and schedules become due.
pub(super) fn entries() -> impl Strategy<Value = Vec<(bool, u64, Proposal)>> {
    let own = (proposal_of(command().boxed()), prop::bool::weighted(0.8));
    let own = own.prop_map(|((_, term, proposal), fits)| (fits, term, proposal));
    // Unboxed, the value trees overflow the stack of a test thread.
    vec(prop_oneof![own.boxed(), proposal().boxed()], 1..80).prop_map(|mut entries| {
        for (step, (.., proposal)) in (1..).zip(&mut entries) {
            proposal.at = Timestamp(step * STEP);
        }
        entries
    })
}

/// Gives a call a process that exists, and turns a command of the leader into the one that it would propose.
pub(super) fn fit(state: &State, command: &mut Command) {
    match command {
        Command::Hub(HubCommand::Batch(ops)) => ops
            .iter_mut()
            .for_each(|(caller, op)| fit_call(state, caller, op)),
        Command::Hub(HubCommand::Keys(KeyCommand::Fire(firings))) => *firings = state.due_firings(),
        Command::Hub(HubCommand::Keys(KeyCommand::Pack {
            agent,
            stored,
            states,
        })) => {
            let Some((store, &(_, _, extent))) = state.key_store(*agent).zip(states.first()) else {
                return;
            };
            let unpacked = store.unpacked();
            *states =
                Vec::from_iter(unpacked.map(|owner| (owner.clone(), store.state(owner).version, extent)));
            stored.as_of = state.revision();
        }
        Command::Agent(AgentCommand::Run(runs)) => *runs = state.due_runs(),
        Command::Agent(AgentCommand::Sleep(SleepCommand::Activity {
            container, placement, ..
        })) => {
            let placements = state
                .awake_agents()
                .flat_map(|agent| state.placements_of(agent.id));
            if let Some(one) = one_of(placements, placement.0) {
                (*container, *placement) = (one.container, one.id);
            }
        }
        _ => {}
    }
}

fn fit_call(state: &State, caller: &mut HubCaller, op: &mut HubOp) {
    let (
        HubCaller::Replica {
            stamp,
            container,
            boot,
        },
        HubOp::Commit { .. } | HubOp::Send { .. } | HubOp::Fetch(_),
    ) = (caller, &*op)
    else {
        return;
    };
    if let Some(one) = one_of(state.placements_of(KEYED), stamp.placement.0) {
        (stamp.placement, stamp.epoch, *container) = (one.id, one.epoch, one.container);
        *boot = state.container(one.container).map_or(0, |host| host.boot);
    }
    let HubOp::Commit { commit, .. } = op else {
        return;
    };
    let messages = (1..5).flat_map(|n| state.key_messages(KEYED, &named(n)));
    let delivered = commit
        .ack
        .pop()
        .and_then(|n| one_of(messages.filter(|one| one.deliveries > 0), n));
    if let Some(message) = delivered.map(|one| one.message) {
        (commit.key, commit.ack) = (message.post.to.key().cloned(), vec![message.number]);
    }
    let owner = commit.key.clone().map_or(StateOwner::Replica(1), StateOwner::Key);
    let current = state
        .key_store(KEYED)
        .map_or(0, |store| store.state(&owner).version);
    // Some keep a version that is wrong.
    commit.if_version = commit
        .if_version
        .map(|guess| if guess < 7 { current } else { guess });
}
