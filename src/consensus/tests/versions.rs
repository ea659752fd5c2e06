//! Cluster versions above those of this program, and below its floor.

use super::*;
use crate::{
    command::{Principal, Proposal},
    model::{Member, Versions},
    state::State,
};

fn too_new() -> ClusterCommand {
    let version = Versions::of_managers().highest() + 1;
    ClusterCommand::Finalize { version }
}

async fn ends_whole(manager: &mut Manager) {
    let why = timeout(Duration::from_secs(20), manager.fatal.recv()).await;
    let why = why.expect("it goes on").unwrap();
    assert!(why.contains("start this manager with a newer binary"), "{why}");
    let ours = Versions::of_managers().highest();
    assert_eq!(manager.consensus.state().cluster_version(), ours);
}

/// Applied, it would be a state that this program does not understand.
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_ends_before_it_applies_a_version_that_it_does_not_know() {
    let net = Net::default();
    let first = || BootstrapMode::Form([(1, info(1))].into());
    let dir = Arc::new(TempDir::new().unwrap());
    let mut one = Manager::start(&net, 1, 101, dir, first()).await;
    founded(std::slice::from_ref(&one)).await;
    one.put("a", "1").await.unwrap();
    let core = one.running.core.clone();
    let writing = tokio::spawn(async move { core.write(too_new()).await });
    ends_whole(&mut one).await;
    writing.abort();
}

/// What follows such an entry may have fields that this program would leave out of its log.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_ends_before_it_takes_such_a_version_into_its_log() {
    let net = Net::default();
    let mut managers = three(&net).await;
    founded(&managers).await;
    let leads = leader(&managers);
    let core = managers[leads].running.core.clone();
    let writing = tokio::spawn(async move { core.write(too_new()).await });
    for (at, manager) in managers.iter_mut().enumerate() {
        if at != leads {
            ends_whole(manager).await;
        }
    }
    // Nobody has it, so it is not committed, and the leader goes on.
    assert!(managers[leads].fatal.try_recv().is_err());
    writing.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_its_version_before_it_is_founded() {
    let dir = Arc::new(TempDir::new().unwrap());
    let first = BootstrapMode::Form([(1, info(1))].into());
    let one = Manager::start(&Net::default(), 1, 101, dir, first).await;
    let mut applied = one.running.core.shared.applied.subscribe();
    while one.consensus.state().cluster_id().is_none() {
        applied.changed().await.unwrap();
    }
    assert_eq!(
        one.consensus.state().cluster_version(),
        Versions::of_managers().highest()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_journals_its_log() {
    let managers = three(&Net::default()).await;
    managers[0].put("a", "1").await.unwrap();
    for manager in &managers {
        let journal = manager.dir.path().join("raft/journal");
        eventually("the journal exists", || journal.exists()).await;
    }
}

/// Starts managers 1 and 2 of a cluster of three that was left at `version`.
async fn two_of_an_old_cluster(net: &Net, version: u16) -> Vec<Manager> {
    let mut state = State::default();
    for (revision, command) in (1..).zip([ClusterCommand::Finalize { version }, bootstrap()]) {
        let proposal = Proposal {
            at: std::time::SystemTime::now().into(),
            by: Principal::Manager,
            key: None,
            command: Command::Cluster(command),
        };
        state.apply(revision, 1, &proposal).result.unwrap();
    }
    let member = |id| Member {
        info: info(id),
        incarnation: 100 + id,
    };
    let mut managers = Vec::new();
    for id in [1, 2] {
        let dir = Arc::new(TempDir::new().unwrap());
        let fatal: Fatal = Arc::new(|why| panic!("{why}"));
        let stores = Stores::open(dir.path(), fatal).await.unwrap();
        let members = (1..=3).map(|id| (id, member(id))).collect();
        let voters = vec![[1, 2, 3].into()];
        stores.seed(id, state.clone(), voters, members).await.unwrap();
        let peers = (1..=3).map(|id| (id, info(id))).collect();
        managers.push(Manager::start(net, id, 100 + id, dir, BootstrapMode::Form(peers)).await);
    }
    managers
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quorum_finalizes_an_old_cluster_at_the_floor_without_a_request() {
    for version in [1, 3] {
        let managers = two_of_an_old_cluster(&Net::default(), version).await;
        for manager in &managers {
            eventually("the cluster is at the floor", || {
                manager.consensus.objects().cluster_version() == Versions::FLOOR
            })
            .await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_write_to_an_old_cluster_waits_for_the_floor() {
    let managers = two_of_an_old_cluster(&Net::default(), 3).await;
    let writes = managers.iter().map(async |manager| {
        let deadline = Instant::now() + Duration::from_secs(20);
        // The election may take longer than one attempt.
        while let Err(error) = manager.put("a", "1").await {
            assert!(!matches!(error, ProposeError::NotFinalized { .. }), "{error}");
            assert!(Instant::now() < deadline, "{error}");
        }
        let state = manager.consensus.read().await.unwrap();
        assert_eq!(state.cluster_version(), Versions::FLOOR);
    });
    futures::future::join_all(writes).await;
}
