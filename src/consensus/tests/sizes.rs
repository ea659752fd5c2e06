//! What large values may cost.

use futures::future::join_all;

use super::*;
use crate::{
    command::{AgentCommand, Principal},
    model::{AgentId, AgentSpec, ContainerId},
    storage::replay_cost::MAX_REPLAY,
};

/// Entries of a quarter of a megabyte each filled memory and disk until 200,000 of them were there.
#[tokio::test(flavor = "multi_thread")]
async fn large_values_make_a_snapshot_due_and_the_log_is_cut() {
    let net = Net::default();
    let dir = Arc::new(TempDir::new().unwrap());
    let settings = RaftSettings {
        snapshot_every: 1_000_000,
        keep_logs: 1_000_000,
        ..settings()
    };
    let first = BootstrapMode::Form([(1, info(1))].into());
    let one = Manager::start_with(&net, 1, 101, dir, first, settings).await;
    let value = "x".repeat(256 << 10);
    let cut = || {
        let snapshots = std::fs::read_dir(one.dir.path().join("snapshots")).unwrap();
        snapshots.count() > 0
    };
    // A snapshot is looked for after 256 MiB; so much more is written in no second.
    let mut written = 0_u64;
    while !cut() {
        let puts = (0..16).map(|i| {
            let name = format!("k{i}");
            let (one, value) = (&one, &value);
            async move { one.put(&name, value).await.unwrap() }
        });
        written += join_all(puts).await.len() as u64 * value.len() as u64;
        assert!(written < 4 << 30, "{written} bytes, and still no snapshot");
    }
    assert!(written > 200 << 20, "after {written} bytes already");
    // What is left comes back whole, over a log whose beginning is gone.
    eventually("the log's beginning is gone", || one.running.first_index() > 1).await;
    let dir = one.stop(&net).await;
    let again = Manager::start(&net, 1, 101, dir, BootstrapMode::Form([(1, info(1))].into())).await;
    assert_eq!(again.get("k7").await.as_deref(), Some(value.as_str()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_log_that_is_slow_to_replay_gets_a_snapshot() {
    let (net, dir) = (Net::default(), Arc::new(TempDir::new().unwrap()));
    let one = Manager::start(&net, 1, 101, dir, BootstrapMode::Form([(1, info(1))].into())).await;
    one.put("key", "value").await.unwrap();
    let core = &one.running.core;
    core.shared.replay_cost.add(MAX_REPLAY);
    eventually("a snapshot is written", || core.snapshots.latest().is_some()).await;
}

/// An agent whose spec takes about so many bytes.
fn deploy(n: u64, bytes: usize) -> Command {
    let mut spec: AgentSpec =
        serde_json::from_str(&format!(r#"{{"name": "a{n}", "command": "sleep"}}"#)).unwrap();
    spec.args = vec!["x".repeat(1000); bytes / 1000];
    Command::Agent(AgentCommand::Deploy {
        id: AgentId(n),
        spec: spec.into(),
    })
}

/// Every command but a config's counted as a kilobyte: a batch of large specs was over what a frame holds, and was
/// offered again until all its requests failed; and what the leader had taken could not be replicated.
#[tokio::test(flavor = "multi_thread")]
async fn many_large_specs_through_a_follower_are_replicated() {
    let net = Net::default();
    let managers = three(&net).await;
    let follower = &managers[(leader(&managers) + 1) % managers.len()];
    let large = MAX_PROPOSAL_BYTES - 4096;
    let deploys = (0..120).map(|n| {
        follower
            .consensus
            .propose(Principal::Manager, None, deploy(n, large))
    });
    let mut taken = 0;
    for reply in join_all(deploys).await {
        match reply {
            Ok(reply) => {
                assert!(reply.result.is_ok(), "{reply:?}");
                taken += 1;
            }
            // What this manager holds at a time is bounded, and its disk may be slow.
            Err(ProposeError::Overloaded | ProposeError::Unknown(_) | ProposeError::NotTaken(_)) => {}
            Err(error) => panic!("{error}"),
        }
    }
    assert!(taken > 0);
    // What was told to be unknown may still be on its way to the disks, and the leader takes nothing meanwhile.
    let goes_on = async {
        while let Err(error) = follower.put("after", "all").await {
            assert!(
                matches!(error, ProposeError::NotTaken(_) | ProposeError::Unknown(_)),
                "{error}"
            );
        }
    };
    tokio::time::timeout(Duration::from_secs(20), goes_on)
        .await
        .unwrap();
    // All of them have all of it.
    let applied = managers.iter().map(|one| one.consensus.state().revision());
    let revision = applied.max().unwrap();
    for manager in &managers {
        eventually("it has caught up", || {
            manager.consensus.state().revision() >= revision
        })
        .await;
    }
    follower.consensus.read().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_could_never_be_replicated_is_refused_before_the_log() {
    let net = Net::default();
    let managers = three(&net).await;
    for manager in &managers {
        let refused = manager
            .consensus
            .propose(Principal::Manager, None, deploy(1, MAX_PROPOSAL_BYTES))
            .await;
        assert!(
            matches!(refused, Err(ProposeError::TooLarge { bytes }) if bytes > MAX_PROPOSAL_BYTES),
            "{refused:?}"
        );
    }
    managers[0].put("after", "all").await.unwrap();
}

/// A manager that knows no leader, so that whatever it is given waits.
async fn waiting_in_vain(net: &Net) -> Manager {
    let dir = Arc::new(TempDir::new().unwrap());
    let all = (1..=3).map(|id| (id, info(id))).collect();
    Manager::start(net, 1, 101, dir, BootstrapMode::Form(all)).await
}

/// Large specs took all that a manager holds, and no runner could open its session.
#[tokio::test]
async fn what_clients_send_leaves_room_for_sessions() {
    let manager = waiting_in_vain(&Net::default()).await;
    let client = Principal::Token {
        id: TokenId(7),
        name: "ci".parse().unwrap(),
        from: None,
    };
    let runner = Principal::Runner {
        container: ContainerId(1),
        from: [10, 0, 0, 1].into(),
    };
    // Small ones fill what the large ones leave.
    let sizes = (0..200).map(|_| 400_000).chain((0..500).map(|_| 1_000));
    let deploys = (0..).zip(sizes);
    let deploys = deploys.map(|(n, size)| manager.consensus.propose(client.clone(), None, deploy(n, size)));
    let session = manager.consensus.propose(runner, None, deploy(1, 1_000));
    let (deploys, session) = tokio::join!(join_all(deploys), session);
    let refused = |answer: &Result<_, ProposeError>| matches!(answer, Err(ProposeError::Overloaded));
    assert!(deploys.iter().any(refused) && !deploys.iter().all(refused));
    assert!(matches!(session, Err(ProposeError::NotTaken(_))), "{session:?}");
}

/// A batch that the leader refused was offered again as it was, until all of it had failed.
#[cfg(feature = "planted")]
#[tokio::test]
async fn a_proposal_that_the_leader_can_t_read_fails_alone() {
    let net = Net::default();
    let managers = three(&net).await;
    let follower = &managers[(leader(&managers) + 1) % 3];
    let newer = Command::Cluster(ClusterCommand::Newer(crate::model::next::Newer));
    let commands = [
        put("a", "v", Precondition::Any),
        newer,
        put("b", "v", Precondition::Any),
    ];
    // All of them before anybody else has a turn: they travel together.
    let shared = &follower.running.core.shared;
    let answers = commands.map(|command| {
        let (answer, wait) = tokio::sync::oneshot::channel();
        let proposal = crate::command::Proposal {
            at: Default::default(),
            by: Principal::Manager,
            key: None,
            command,
        };
        let pending = handle::Pending {
            proposal: proposal.into(),
            bytes: 100,
            deadline: Instant::now() + DEADLINE,
            uncertain: false,
            behind: false,
            answer,
            _place: (shared.places.clone().try_acquire_owned().unwrap(), None),
        };
        shared.proposals.send(pending).unwrap();
        wait
    });
    let answers: Vec<_> = join_all(answers).await.into_iter().map(Result::unwrap).collect();
    assert!(answers[0].is_ok() && answers[2].is_ok(), "{answers:?}");
    assert!(
        matches!(answers[1], Err(ProposeError::NotTaken(_))),
        "{answers:?}"
    );
}
