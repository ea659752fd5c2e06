//! Any command, from a small world, so that they meet.

use std::time::Duration;

use bytes::Bytes;
use proptest::prelude::*;

use crate::{
    command::{ClusterCommand, ConfigCommand, ControllerKind, DiscoveryCommand, Principal},
    model::{
        DiscoveredRunner, EngineState, Finding, FindingKind, HealthStatus, KeyFingerprint, LivenessTimeouts,
        Networks, Role, ScanCount, ScanId, ScanPlan, ScanState, Token, TokenId,
    },
    tests::*,
};

pub(in crate::tests) fn id() -> impl Strategy<Value = u64> {
    1..5u64
}

pub(in crate::tests) fn name() -> impl Strategy<Value = crate::model::Name> {
    id().prop_map(|n| format!("n{n}").parse().unwrap())
}

fn theirs() -> impl Strategy<Value = Option<String>> {
    proptest::option::of(id().prop_map(|n| format!("{n}{n}")))
}

/// Guesses that often are right: revisions are small in these runs.
pub(in crate::tests) fn revision() -> impl Strategy<Value = Revision> {
    0..60u64
}

pub(in crate::tests) fn condition() -> impl Strategy<Value = Precondition> {
    prop_oneof![
        4 => Just(Precondition::Any),
        1 => Just(Precondition::Exists),
        1 => Just(Precondition::Absent),
        1 => revision().prop_map(|v| Precondition::Version(vec![v])),
    ]
}

fn container_state() -> impl Strategy<Value = ContainerState> {
    use ContainerState::*;
    proptest::sample::select(vec![Candidate, Registered, Ready, Suspect, Lost, Stopped])
}

/// A command with its free choices; `fit` makes those that must match the state match it, mostly. None is about moving.
pub(in crate::tests) fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        2 => config().prop_map(Command::Config),
        6 => container().prop_map(Command::Container),
        8 => super::agent_commands::agent().prop_map(Command::Agent),
        1 => super::agent_commands::secret().prop_map(Command::Secret),
        1 => engine().prop_map(Command::Engine),
        1 => cluster().prop_map(Command::Cluster),
        1 => breaker().prop_map(Command::Cluster),
        1 => discovery().prop_map(Command::Discovery),
        1 => super::agent_commands::emergency().prop_map(Command::Agent),
    ]
}

fn config() -> impl Strategy<Value = ConfigCommand> {
    prop_oneof![
        (name(), ".{0,9}", condition()).prop_map(|(name, value, condition)| ConfigCommand::Put {
            name,
            content_type: "text/plain".into(),
            value: Bytes::from(value),
            condition,
        }),
        (name(), condition()).prop_map(|(name, condition)| ConfigCommand::Delete { name, condition }),
    ]
}

fn labels() -> impl Strategy<Value = Labels> {
    let pair = || ("[ab]", "[12]").prop_map(|(key, value)| Labels::lenient([(key, value)]).0);
    prop_oneof![Just(Labels::default()), pair()]
}

fn connect() -> impl Strategy<Value = ContainerCommand> {
    let start = (revision(), 0..3u64, 0..2u64, 0..9u64);
    let start = start.prop_map(|(after, claim, lock, session)| IncarnationClaim {
        after,
        claim,
        lock,
        session,
    });
    let asked = (id(), 0..3u64, theirs(), start, revision(), labels());
    asked.prop_map(
        |(n, boot, engine_container, start, as_of, labels)| ContainerCommand::Connect {
            id: ContainerId(n),
            boot,
            start,
            as_of,
            manager: n % 3 + 1,
            address: "10.0.0.1:1".into(),
            engine_container,
            labels,
            capabilities: Capabilities::default(),
            resources: Resources {
                cpu_millis: 100,
                memory_bytes: 0,
                gpus: 0,
            },
        },
    )
}

fn observe() -> impl Strategy<Value = ContainerCommand> {
    use ObservedState::{Dead, NotRunning, Paused, Running};
    let state = proptest::sample::select(vec![Running, Running, Dead, Paused, NotRunning]);
    let health = proptest::option::of(proptest::sample::select(vec![
        HealthStatus::Healthy,
        HealthStatus::Unhealthy,
    ]));
    let networks = proptest::option::of(id().prop_map(|n| Networks::lenient([format!("net{n}")])));
    let told = (state, any::<bool>(), health, networks, labels());
    let one = (id(), id(), id(), told).prop_map(|(n, theirs, name, told)| {
        let (state, in_order, health, networks, labels) = told;
        ObservedContainer {
            id: ContainerId(n),
            in_order,
            health,
            networks,
            labels,
            ..found(&format!("{theirs}{theirs}"), &format!("n{name}"), state)
        }
    });
    let found = proptest::collection::vec(one, 0..3);
    (1..3u64, revision(), found).prop_map(|(engine, as_of, found)| ContainerCommand::Observe {
        engine: EngineId(engine),
        as_of,
        found,
    })
}

/// Some are beyond all bounds.
fn assessment() -> impl Strategy<Value = HostInfo> {
    (0..5u64, any::<u64>(), ".{0,9}").prop_map(|(number, figure, text)| HostInfo {
        number,
        kernel: text.clone(),
        disk_bytes: figure,
        disk_free_bytes: figure.rotate_left(7),
        interpreters: [(text.clone(), text.clone())].into(),
        declared: vec![text; 2],
        ..HostInfo::default()
    })
}

fn answer() -> impl Strategy<Value = LocateResult> {
    prop_oneof![
        2 => Just(LocateResult::There),
        1 => Just(LocateResult::Missing("why".into())),
        1 => Just(LocateResult::Unknown("why".into())),
    ]
}

fn container() -> impl Strategy<Value = ContainerCommand> {
    let judge = (id(), revision(), container_state(), any::<bool>(), 0..9u64);
    prop_oneof![
        2 => (1..9u64, name(), theirs()).prop_map(|(n, name, engine_container)| ContainerCommand::Enroll {
            id: ContainerId(n), token: TOKEN, name, engine_container,
        }),
        1 => (id(), name()).prop_map(|(n, name)| ContainerCommand::Register {
            id: ContainerId(n), name, labels: Labels::default(),
        }),
        4 => connect(),
        5 => judge.prop_map(|(n, version, state, fenced, term)| ContainerCommand::Judge {
            id: ContainerId(n), version, term: term.max(TERM), state, fenced, reason: "why".into(),
        }),
        3 => observe(),
        2 => (id(), 0..3u64).prop_map(|(n, boot)| ContainerCommand::Leave { id: ContainerId(n), boot }),
        1 => (id(), 1..3u64, 1..3u64).prop_map(|(n, boot, rival)| ContainerCommand::Expose {
            id: ContainerId(n), boot, rival,
        }),
        1 => (id(), 1..3u64).prop_map(|(n, boot)| ContainerCommand::CutOff {
            id: ContainerId(n), boot, reason: "why".into(),
        }),
        1 => (id(), condition()).prop_map(|(n, condition)| ContainerCommand::Remove {
            id: ContainerId(n), condition,
        }),
        1 => (id(), condition()).prop_map(|(n, condition)| ContainerCommand::Cordon {
            id: ContainerId(n), reason: "why".into(), condition,
        }),
        2 => (id(), condition()).prop_map(|(n, condition)| ContainerCommand::Uncordon {
            id: ContainerId(n), condition,
        }),
        2 => (id(), 0..3u64, assessment()).prop_map(|(n, boot, assessment)| ContainerCommand::Assess {
            id: ContainerId(n), boot, assessment,
        }),
        1 => (id(), 1..3u64, id(), condition()).prop_map(|(n, key, t, condition)| ContainerCommand::Approve {
            id: ContainerId(n), fingerprint: key.to_string(), condition,
            token: JoinToken { id: JoinTokenId(10 + t), ..token(Some(1)) },
        }),
        2 => (id(), 0..3u64, any::<bool>(), 0..9u64).prop_map(|(n, token, adopted, term)| ContainerCommand::Adopt {
            id: ContainerId(n), term: term.max(TERM), engine_container: "11".into(), token: ticket(token), adopted,
            reason: "why".into(),
        }),
        1 => (id(), labels(), condition()).prop_map(|(n, labels, condition)| ContainerCommand::Label {
            id: ContainerId(n), labels, condition,
        }),
        2 => (id(), 0..3u64, theirs(), answer()).prop_map(|(n, boot, theirs, answer)| ContainerCommand::Locate {
            id: ContainerId(n), boot, engine_container: theirs.unwrap_or_default(), answer,
        }),
        1 => id().prop_map(|n| ContainerCommand::PinRunner {
            id: ContainerId(n), key: KeyFingerprint([7; 32]), ca: [7; 32],
        }),
        1 => id().prop_map(|n| ContainerCommand::Quarantine { id: ContainerId(n) }),
        3 => (id(), 0..9u64).prop_map(|(n, after)| ContainerCommand::Forget {
            ids: vec![ContainerId(n)], after: Duration::from_millis(after),
        }),
        1 => (id(), 0..9u64, condition()).prop_map(|(n, cpu_millis, condition)| ContainerCommand::Limit {
            id: ContainerId(n), capacity: Resources { cpu_millis, memory_bytes: 0, gpus: 0}, condition,
        }),
    ]
}

fn discovery() -> impl Strategy<Value = DiscoveryCommand> {
    let scan = || (1..4u64).prop_map(ScanId);
    let term = || prop_oneof![3 => Just(TERM), 1 => Just(TERM + 1)];
    let place = |n: u64| format!("10.0.0.{n}:7").parse().unwrap();
    let met = (1..9u64, name(), id(), 1..3u64).prop_map(move |(n, name, at, key)| DiscoveredRunner {
        id: ContainerId(n),
        name,
        address: place(at),
        fingerprint: key.to_string(),
    });
    let finding = id().prop_map(move |at| Finding {
        address: place(at),
        kind: FindingKind::OpenEngine,
        detail: "28.0".into(),
        scan: ScanId(0),
        seen_at: Timestamp(0),
    });
    let news = (
        proptest::collection::vec(met, 0..3),
        proptest::collection::vec(finding, 0..2),
    );
    let end = prop_oneof![Just(ScanState::Done), Just(ScanState::Interrupted)];
    prop_oneof![
        3 => (scan(), any::<bool>()).prop_map(|(id, scheduled)| DiscoveryCommand::Scan {
            id, scheduled, plan: ScanPlan::new(vec!["10.0.0.0/30".parse().unwrap()], Some(vec![7])).unwrap(),
        }),
        4 => (scan(), term(), 0..9u64, news).prop_map(|(id, term, done, (met, findings))| {
            let count = ScanCount { done, ..ScanCount::default() };
            DiscoveryCommand::Progress { id, term, count, met, findings }
        }),
        2 => (scan(), term(), end, any::<bool>()).prop_map(|(id, term, state, complete)| DiscoveryCommand::End {
            id, term, state, complete, reason: "why".into(),
        }),
        1 => scan().prop_map(|id| DiscoveryCommand::Cancel { id }),
    ]
}

pub(in crate::tests) fn binding() -> impl Strategy<Value = Binding> {
    (id(), 1..4u32, revision(), id()).prop_map(|(n, ordinal, after, c)| Binding {
        replica: ReplicaId {
            ordinal,
            ..replica(n)
        },
        after,
        generation: 1,
        container: ContainerId(c),
    })
}

fn engine() -> impl Strategy<Value = EngineCommand> {
    prop_oneof![
        3 => (1..3u64).prop_map(|n| EngineCommand::Add {
            id: EngineId(n),
            name: format!("e{n}").parse().unwrap(),
            url: format!("tcp://h{n}:1").parse().unwrap(),
        }),
        1 => (1..3u64, condition()).prop_map(|(n, condition)| EngineCommand::Remove {
            id: EngineId(n), condition,
        }),
        1 => (1..3u64).prop_map(|n| EngineCommand::SetState {
            id: EngineId(n), state: EngineState::Connected, reason: "answers".into(),
        }),
        1 => (1..3u64).prop_map(|n| EngineCommand::Identify {
            id: EngineId(n), own_id: format!("E{n}"),
        }),
        1 => (1..3u64, 1..3u64).prop_map(|(n, manager)| EngineCommand::AddSocket {
            id: EngineId(n),
            name: format!("e{n}").parse().unwrap(),
            url: "unix:///s".parse().unwrap(),
            manager,
        }),
    ]
}

/// What an adopted runner joins with; none for zero.
pub(in crate::tests) fn ticket(id: u64) -> Option<JoinToken> {
    (id != 0).then(|| JoinToken {
        id: JoinTokenId(100 + id),
        expires_at: Some(Timestamp(1 << 40)),
        ..token(Some(1))
    })
}

pub(in crate::tests) fn token(uses_left: Option<u32>) -> JoinToken {
    JoinToken {
        id: TOKEN,
        role: JoinRole::Runner,
        hash: [0; 32],
        expires_at: None,
        uses_left,
        labels: Default::default(),
        bounds: Default::default(),
        version: 0,
    }
}

/// Who shows it takes the record of its name over.
pub(super) fn for_all_names() -> JoinToken {
    let mut token = token(None);
    token.bounds.name = Some("*".parse().unwrap());
    token
}

fn cluster() -> impl Strategy<Value = ClusterCommand> {
    prop_oneof![
        4 => Just(ClusterCommand::CreateJoinToken(token(None))),
        4 => Just(ClusterCommand::CreateJoinToken(for_all_names())),
        2 => Just(ClusterCommand::CreateJoinToken(token(Some(2)))),
        2 => Just(ClusterCommand::CreateJoinToken(manager_token())),
        2 => Just(ClusterCommand::RevokeJoinToken(TOKEN)),
        2 => id().prop_map(|incarnation| ClusterCommand::AllocateManager {
            token: MANAGER_TOKEN, incarnation,
        }),
        1 => id().prop_map(ClusterCommand::RetireManager),
        1 => id().prop_map(|id| ClusterCommand::PinManager { id, key: KeyFingerprint([7; 32]) }),
        1 => Just(ClusterCommand::AskForCa { reason: "why".into() }),
        1 => (6..9u8, 0..60u64).prop_map(|(ca, version)| ClusterCommand::TrustCa {
            fingerprint: [ca; 32], version,
        }),
        1 => (0..60u64).prop_map(|version| ClusterCommand::DropEndedCas { version }),
        1 => (id(), any::<bool>()).prop_map(|(n, admin)| ClusterCommand::CreateToken(api_token(n, admin))),
        1 => id().prop_map(|n| ClusterCommand::RevokeToken(TokenId(n))),
        1 => id().prop_map(|n| ClusterCommand::Bootstrap {
            cluster_id: "c".into(),
            admin: api_token(n, true),
            join: manager_token(),
            // Above all that can have been allocated before.
            next_manager: 1_000,
        }),
        1 => (0..9u64, condition()).prop_map(|(n, condition)| ClusterCommand::SetWindows {
            windows: windows(n), condition,
        }),
        1 => (revision(), 0..9u64).prop_map(|(version, term)| ClusterCommand::DropEarlierFence {
            term: term.max(TERM), version,
        }),
    ]
}

fn breaker() -> impl Strategy<Value = ClusterCommand> {
    let open = (revision(), 0..9u64, 0..9u32, revision());
    prop_oneof![
        2 => open.prop_map(|(version, term, silent, since)| ClusterCommand::OpenBreaker {
            term: term.max(TERM), version, silent, fleet: silent * 2, since, reason: "why".into(),
        }),
        1 => (revision(), 0..9u64).prop_map(|(version, term)| ClusterCommand::CloseBreaker {
            term: term.max(TERM), version,
        }),
        1 => condition().prop_map(|condition| ClusterCommand::LiftBreaker { condition }),
        1 => (0..4u16).prop_map(|version| ClusterCommand::Finalize { version }),
        1 => proptest::option::of(Just("2".into())).prop_map(|object| ClusterCommand::NoteRequest {
            operation: "cluster.remove_manager".into(), object,
        }),
    ]
}

/// Some are no good.
fn windows(n: u64) -> LivenessTimeouts {
    LivenessTimeouts {
        fence: Duration::from_secs(8 + n),
        ..LivenessTimeouts::default()
    }
}

const MANAGER_TOKEN: JoinTokenId = JoinTokenId(2);

fn manager_token() -> JoinToken {
    JoinToken {
        id: MANAGER_TOKEN,
        role: JoinRole::Manager,
        ..token(None)
    }
}

pub(in crate::tests) fn api_token(n: u64, admin: bool) -> Token {
    Token {
        id: TokenId(n),
        name: format!("t{n}").parse().unwrap(),
        role: if admin { Role::Admin } else { Role::Viewer },
        hash: [1; 32],
        expires_at: (n > 3).then_some(Timestamp(n)),
        version: 0,
        scope: None,
        namespaces: Default::default(),
        logs: false,
        identity: None,
    }
}

fn principal() -> impl Strategy<Value = Principal> {
    let from = any::<std::net::IpAddr>();
    prop_oneof![
        Just(Principal::Manager),
        Just(Principal::Loop(ControllerKind::Scan)),
        (id(), proptest::option::of(from.clone())).prop_map(|(n, from)| Principal::Token {
            id: TokenId(n),
            name: format!("t{n}").parse().unwrap(),
            from,
        }),
        (id(), from.clone()).prop_map(|(n, from)| Principal::Newcomer {
            token: JoinTokenId(n),
            from,
        }),
        (id(), from).prop_map(|(n, from)| Principal::Runner {
            container: ContainerId(n),
            from,
        }),
    ]
}

pub(in crate::tests) fn proposal() -> impl Strategy<Value = (bool, u64, Proposal)> {
    proposal_of(
        prop_oneof![42 => command(), 2 => super::migration_commands::moving(), 1 => super::hub_commands::hub()],
    )
}

pub(in crate::tests) fn proposal_of(
    command: impl Strategy<Value = Command>,
) -> impl Strategy<Value = (bool, u64, Proposal)> {
    let key = proptest::option::weighted(0.2, (id(), 0..2u64));
    (any::<[bool; 2]>(), 0..100_000_000u64, principal(), key, command).prop_map(
        |(fit, at, by, key, command)| {
            let key = key.map(|(n, fingerprint)| IdempotencyKey {
                principal: TokenId(1),
                key: n.to_string(),
                fingerprint,
            });
            // Most entries are of the term that the verdicts name.
            let term = if fit[0] || fit[1] { TERM } else { TERM + 1 };
            (
                fit[0],
                term,
                Proposal {
                    at: Timestamp(at),
                    by,
                    key,
                    command,
                },
            )
        },
    )
}
