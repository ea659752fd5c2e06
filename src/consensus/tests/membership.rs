//! Managers that come, go and may not come back.

use super::*;

/// Lets manager `id` in, through those at two addresses, and waits until it votes.
async fn join(net: &Net, at: &Manager, id: ManagerId, known: &[ManagerId]) -> Manager {
    let token = join_token();
    let allocate = ClusterCommand::AllocateManager {
        token: token.id,
        incarnation: 100 + id,
    };
    // It has ended if a manager was removed.
    let token = Command::Cluster(ClusterCommand::CreateJoinToken(token));
    // Leadership may change hands meanwhile, and leave the outcome unknown: with its key it is asked again.
    let key = IdempotencyKey {
        principal: TokenId(1),
        key: format!("allocate-{id}"),
        fingerprint: id,
    };
    let deadline = Instant::now() + Duration::from_secs(20);
    let reply = loop {
        let by = crate::command::Principal::Manager;
        let asked = async {
            at.consensus.propose(by.clone(), None, token.clone()).await?;
            let command = Command::Cluster(allocate.clone());
            at.consensus.propose(by.clone(), Some(key.clone()), command).await
        };
        match asked.await {
            Ok(reply) => break reply,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
    };
    assert_eq!(reply.result, Ok(Outcome::ManagerAllocated(id)));
    let known = known.iter().map(|id| (*id, info(*id))).collect();
    let dir = Arc::new(TempDir::new().unwrap());
    let joined = Manager::start(net, id, 100 + id, dir, BootstrapMode::Join(known)).await;
    eventually("it votes", || {
        let managers = joined.consensus.status().managers;
        managers.get(&id).is_some_and(|m| m.voter)
    })
    .await;
    joined
}

/// Removes manager `id`; a leader that is removed hands leadership over first, and may leave the outcome unknown.
async fn remove(at: &Manager, id: ManagerId) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while at.consensus.status().managers.contains_key(&id) {
        let removed = at.consensus.remove_manager(id).await;
        assert!(removed.is_ok() || Instant::now() < deadline, "{removed:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_joiner_is_promoted_and_a_removed_manager_is_refused() {
    let net = Net::default();
    let mut managers = three(&net).await;
    let joined = join(&net, &managers[1], 4, &[2, 3]).await;
    managers[0].consensus.remove_manager(4).await.unwrap();
    eventually("it is gone", || {
        !managers[0].consensus.status().managers.contains_key(&4)
    })
    .await;
    let mut joined = joined;
    let why = joined.fatal.recv().await.unwrap();
    assert!(why.contains("was removed from its cluster"), "{why}");
    joined.stop(&net).await;
    // Its id is spent: neither with its old data nor with new data may it come back under it.
    let dir = Arc::new(TempDir::new().unwrap());
    let known = vec![(2, info(2)), (3, info(3))];
    let mut again = Manager::start(&net, 4, 104, dir, BootstrapMode::Join(known)).await;
    let why = again.fatal.recv().await.unwrap();
    assert!(why.contains("not allowed to join"), "{why}");
    managers.remove(0).put("k", "v").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_manager_may_not_come_back_as_itself() {
    let net = Net::default();
    let mut managers = three(&net).await;
    let gone = managers.remove(2);
    gone.stop(&net).await;
    let peers = (1..=3).map(|id| (id, info(id))).collect();
    let empty = Arc::new(TempDir::new().unwrap());
    let mut wiped = Manager::start(&net, 3, 999, empty, BootstrapMode::Form(peers)).await;
    let why = wiped.fatal.recv().await.unwrap();
    assert!(why.contains("its data was lost"), "{why}");
    managers[0].put("k", "v").await.unwrap();
    assert!(
        wiped.consensus.state().cluster_id().is_none(),
        "it was given the log all the same"
    );
}

/// Nobody at the addresses it knows is who it was; it must learn all the same that it is known with the
/// data it lost, and a new one finds its way in through the same addresses.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_founder_whose_peers_were_replaced_is_told() {
    let net = Net::default();
    let mut managers = three(&net).await;
    for (old, new) in [(3, 4), (2, 5)] {
        let joined = join(&net, &managers[0], new, &[1]).await;
        remove(&managers[0], old).await;
        let place = managers.iter().position(|m| m.consensus.id() == old).unwrap();
        managers.remove(place).stop(&net).await;
        let mut listeners = net.listeners.lock().unwrap();
        let successor = listeners[&info(new).peer].clone();
        listeners.insert(info(old).peer, successor);
        drop(listeners);
        managers.push(joined);
    }
    managers.remove(0).stop(&net).await;
    let peers = (1..=3).map(|id| (id, info(id))).collect();
    let empty = Arc::new(TempDir::new().unwrap());
    let mut wiped = Manager::start(&net, 1, 999, empty, BootstrapMode::Form(peers)).await;
    let why = timeout(Duration::from_secs(20), wiped.fatal.recv()).await;
    let why = why.expect("it waits for ever").unwrap();
    assert!(why.contains("its data was lost"), "{why}");
    let sixth = join(&net, &managers[0], 6, &[2, 3]).await;
    sixth.put("k", "v").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quorum_is_not_removed() {
    let net = Net::default();
    let mut managers = three(&net).await;
    let at = leader(&managers);
    eventually("all are heard", || {
        managers[at]
            .consensus
            .status()
            .managers
            .values()
            .all(|m| m.healthy)
    })
    .await;
    let down = managers.remove((at + 1) % 3);
    let down_id = down.consensus.id();
    down.stop(&net).await;
    let at = leader(&managers);
    let other = managers[1 - at].consensus.id();
    eventually("it is seen to be down", || {
        managers[at]
            .consensus
            .status()
            .managers
            .get(&down_id)
            .is_some_and(|m| !m.healthy)
    })
    .await;
    let refused = managers[at].consensus.remove_manager(other).await;
    assert!(
        matches!(refused, Err(MembershipError::QuorumAtRisk(_))),
        "{refused:?}"
    );
    managers[at].consensus.remove_manager(down_id).await.unwrap();
}

/// It was heard a moment ago, and would have counted. A change that needs it can't be taken back.
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_has_just_died_does_not_count_for_the_quorum() {
    let net = Net::default();
    let mut managers = three(&net).await;
    let at = leader(&managers);
    let down = managers.remove((at + 1) % 3);
    let down_id = down.consensus.id();
    let at = at - usize::from((at + 1) % 3 < at);
    let other = managers[1 - at].consensus.id();
    down.stop(&net).await;
    let refused = managers[at].consensus.remove_manager(other).await;
    assert!(
        matches!(refused, Err(MembershipError::QuorumAtRisk(_))),
        "{refused:?}"
    );
    managers[at].put("k", "v").await.unwrap();
    managers[at].consensus.remove_manager(down_id).await.unwrap();
}

/// Raft has no place for a leader that is no member: one that was removed while it led could neither lead on
/// nor, after a power cut of all, be elected to commit what it alone had.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_hands_over_before_it_is_removed() {
    let net = Net::default();
    let mut managers = three(&net).await;
    let at = leader(&managers);
    let id = managers[at].consensus.id();
    let term = managers[at].consensus.status().term;
    managers[at].consensus.remove_manager(id).await.unwrap();
    let mut old = managers.remove(at);
    let why = old.fatal.recv().await.unwrap();
    assert!(why.contains("was removed from its cluster"), "{why}");
    for manager in &managers {
        let status = manager.consensus.status();
        assert!(!status.managers.contains_key(&id), "{status:?}");
        let metrics = manager.running.core.raft.metrics();
        let changed_by = metrics
            .borrow_watched()
            .membership_config
            .log_id()
            .map(|id| id.committed_leader_id().term);
        assert_eq!(
            changed_by,
            Some(term + 1),
            "another one led the change, by a transfer"
        );
        manager.put("k", "v").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_stopped_while_changing_its_address_returns_to_the_old_one() {
    let net = Net::default();
    let mut managers = three(&net).await;
    let start = |dir| {
        Manager::start(
            &net,
            3,
            103,
            dir,
            BootstrapMode::Form((1..=3).map(|id| (id, info(id))).collect()),
        )
    };
    let dir = managers.remove(2).stop(&net).await;
    let marker = dir.path().join("raft/address-change");
    net.announced.lock().unwrap().insert(3, info(9));
    let moving = start(dir).await;
    eventually("the change has begun", || marker.exists()).await;
    let dir = moving.stop(&net).await;

    // The leader stores the change, and the stopped manager never receives it.
    let moved = crate::model::Member {
        info: info(9),
        incarnation: 103,
    };
    let stored = async {
        for manager in managers.iter().cycle() {
            let change = openraft::ChangeMembers::SetNodes(BTreeMap::from([(3, moved.clone())]));
            if manager
                .running
                .core
                .raft
                .change_membership(change, true)
                .await
                .is_ok()
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(120), stored).await.unwrap();
    let is_at = |id| {
        managers
            .iter()
            .all(|one| one.running.core.peers.others()[&3].info == info(id))
    };
    eventually("the others have the new address", || is_at(9)).await;

    let _back = start(dir).await;
    eventually("the others have the old address", || is_at(3)).await;
    eventually("the change is complete", || !marker.exists()).await;
}

/// To a new leader, a follower that has not responded yet looks the same as one that is down.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_waits_for_a_silent_follower_before_it_refuses_to_hand_over() {
    let net = Net::default();
    let mut managers = three(&net).await;
    let first = leader(&managers);
    managers.rotate_left(first);
    let silent = managers[2].consensus.id();
    managers.pop().unwrap().stop(&net).await;
    let (old, new) = (&managers[0].consensus, &managers[1].consensus);
    old.transfer_leadership(Some(new.id())).await.unwrap();
    let began = Instant::now();
    let refused = new.transfer_leadership(Some(silent)).await;
    let waited = began.elapsed();
    assert!(
        matches!(&refused, Err(MembershipError::Conflict(why)) if why.contains("is not responding")),
        "{refused:?}"
    );
    assert!(waited >= crate::core::ROUND, "refused after {waited:?}");
}
