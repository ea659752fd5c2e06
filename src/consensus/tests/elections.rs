//! What elections and heartbeats must not do.

use super::*;

/// Heartbeats of the settings that these tests run with, twenty a second.
const SOME_HEARTBEATS: Duration = Duration::from_secs(1);

/// Each heartbeat was a connection of its own, with all that TLS costs: a busy machine did not get one
/// made within the 50 ms that a heartbeat has, so leaders fell one after the other.
#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_and_read_rounds_make_no_connections() {
    let net = Net::default();
    let managers = three(&net).await;
    // Everything that is ever dialled is by then, and the links between followers are open too.
    let mut before = net.dials.load(Ordering::Relaxed);
    loop {
        tokio::time::sleep(SOME_HEARTBEATS).await;
        let now = net.dials.load(Ordering::Relaxed);
        if now == before {
            break;
        }
        assert!(
            now < 100,
            "{now} connections among three managers, and still more"
        );
        before = now;
    }
    for manager in &managers {
        manager.consensus.read().await.unwrap();
    }
    let made = net.dials.load(Ordering::Relaxed) - before;
    // A follower's first question to the leader may open its way there.
    assert!(made <= 2, "{made} connections for three reads");
    // Raft ends its stream to a follower that has caught up, so nearly every small write begins one.
    let before = net.dials.load(Ordering::Relaxed);
    for n in 0..20 {
        managers[leader(&managers)]
            .put("k", &n.to_string())
            .await
            .unwrap();
    }
    let made = net.dials.load(Ordering::Relaxed) - before;
    assert!(made <= 2, "{made} connections for twenty writes");
}

/// A leader that was killed may have lost entries of its term which the others acknowledged. Going on in
/// that term it gave their places to other entries, and one manager's state differed from then on.
#[tokio::test]
async fn a_leader_that_comes_back_does_not_lead_on_in_its_old_term() {
    let net = Net::default();
    let first = || BootstrapMode::Form([(1, info(1))].into());
    let dir = Arc::new(TempDir::new().unwrap());
    let one = Manager::start(&net, 1, 101, dir, first()).await;
    one.put("k", "v").await.unwrap();
    let term = one.consensus.status().term;
    let dir = one.stop(&net).await;
    let again = Manager::start(&net, 1, 101, dir, first()).await;
    again.put("k", "w").await.unwrap();
    let now = again.consensus.status().term;
    assert!(now > term, "it leads in term {now}, and led in {term} before");
}

/// Two leaders of one term: whatever a leader says of its term, another one could say too.
#[test]
fn a_manager_that_voted_in_a_term_votes_for_nobody_else_in_it() {
    use openraft::vote::{RaftLeaderId, RaftVote};
    let vote = |id| types::Vote::from_leader_id(RaftLeaderId::new(5, id), false);
    assert!(PartialOrd::partial_cmp(&vote(2), &vote(1)).is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_connection_to_the_leader_starts_an_election_without_the_timeout() {
    let net = Net::default();
    let mut managers = three(&net).await;
    for manager in &managers {
        manager.running.core.raft.runtime_config().elect(false);
    }
    // The followers have had heartbeats by then, and so a connection that can close.
    tokio::time::sleep(SOME_HEARTBEATS).await;
    let old = managers.remove(leader(&managers));
    let term = old.consensus.status().term;
    old.stop(&net).await;
    let has_begun = |manager: &Manager| manager.consensus.status().term > term;
    eventually("an election has begun", || managers.iter().any(has_begun)).await;
    // Any election can fail, by a split vote or a slow disk. The next one is up to the timeout.
    for manager in &managers {
        manager.running.core.raft.runtime_config().elect(true);
    }
    let leads = |manager: &Manager| manager.consensus.watch_leadership().borrow().is_some();
    eventually("a follower is the leader", || managers.iter().any(leads)).await;
    managers[0].put("k", "v").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_connection_does_not_depose_a_leader_that_is_alive() {
    let managers = three(&Net::default()).await;
    for manager in &managers {
        manager.running.core.raft.runtime_config().elect(false);
    }
    managers[0].put("k", "v").await.unwrap();
    let leader = &managers[leader(&managers)].consensus;
    let term = leader.status().term;
    let follower = managers
        .iter()
        .find(|one| one.consensus.id() != leader.id())
        .unwrap();
    crate::peers::Members::disconnected(&*follower.running.core, leader.id());
    tokio::time::sleep(SOME_HEARTBEATS).await;
    assert!(managers.iter().all(|one| one.consensus.status().term == term));
}

/// Followers asked the leader for its status after every append, because each one changes openraft's server metrics.
#[tokio::test(flavor = "multi_thread")]
async fn a_followers_role_changes_with_an_election_but_not_with_writes_and_reads() {
    let net = Net::default();
    let managers = three(&net).await;
    let at = leader(&managers);
    let (leading, follower) = (&managers[at], &managers[(at + 1) % 3]);
    let mut role = follower.running.core.watch_role();
    let mut changes = 0;
    for _ in 0..50 {
        leading.put("k", "v").await.unwrap();
        follower.get("k").await;
        changes += usize::from(role.borrow_and_update().has_changed());
    }
    // The end of the bootstrap, or an election on a busy machine, may change it a few times.
    assert!(changes < 10, "{changes}");
    let next = Some(follower.consensus.id());
    leading.consensus.transfer_leadership(next).await.unwrap();
    eventually("the role changes", || role.has_changed().unwrap()).await;
}

/// The leader closes a connection on which an answer is 2 s late.
#[tokio::test(flavor = "multi_thread")]
async fn a_delayed_acknowledgement_is_sent_without_a_further_write() {
    let net = Net::default();
    let managers = three(&net).await;
    let dials_after_a_write = async || {
        managers[leader(&managers)].put("k", "v").await.unwrap();
        tokio::time::sleep(Duration::from_millis(2_500)).await;
        net.dials.load(Ordering::Relaxed)
    };
    let before = dials_after_a_write().await;
    assert_eq!(dials_after_a_write().await, before);
}
