//! What this program is too old for.

use super::*;
use crate::model::Versions;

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
async fn a_cluster_of_the_latest_version_journals_its_log() {
    let managers = three(&Net::default()).await;
    managers[0].put("a", "1").await.unwrap();
    for manager in &managers {
        let journal = manager.dir.path().join("raft/journal");
        eventually("the journal exists", || journal.exists()).await;
    }
}
