//! A manager that was removed, and goes on as if nothing had been.

use std::{convert::Infallible, time::Duration};

use quorate_model::session::{FromManager, FromRunner};
use quorate_security::{Ca, Keyring, PeerIdentity};
use tokio::time::{Instant, sleep};

use crate::{
    scripted::{Cluster, Manager, Peer, Running},
    support::figures::show_time,
};

/// Longer than any test.
const NEVER: Duration = Duration::from_secs(600);

/// A hang timeout: well above the minute that a runner may need to leave a removed manager, and well below [`NEVER`].
const HANG: Duration = Duration::from_secs(180);

/// A CA in place of the cluster's, which that one has signed.
fn successor(cluster: &Cluster) -> std::sync::Arc<Ca> {
    let keyring = Keyring::of(&cluster.ca).unwrap();
    let (next, shared) = keyring.successor().unwrap();
    keyring.keep(&shared).unwrap();
    keyring.follow(&[next]).unwrap();
    keyring.ca()
}

async fn turn_away(manager: &Manager) -> Infallible {
    loop {
        drop(manager.visitor().await);
    }
}

/// The runner that wants a session, after any number that only look.
async fn visited(manager: &Manager) -> Option<PeerIdentity> {
    loop {
        let mut peer = manager.visitor().await;
        if let Some(FromRunner::Hello { .. }) = peer.try_read().await {
            return peer.identity;
        }
    }
}

/// Does all that keeps a runner, and has it trust a CA of its own.
async fn hold(mut peer: Peer, cluster: &Cluster, own: &Ca) -> Infallible {
    peer.send(FromManager::RenewCertificate).await;
    while let Some(frame) = peer.try_read().await {
        match frame {
            FromRunner::Heartbeat { seq, .. } => peer.send(FromManager::HeartbeatAck { seq }).await,
            FromRunner::Renew { csr } => {
                let container = cluster.container;
                let chain = own.sign_runner(&csr, &container.to_string()).unwrap();
                peer.send(FromManager::Certificate { container, chain }).await;
            }
            FromRunner::Renewed => panic!("it took another CA on the word of one manager"),
            _ => {}
        }
    }
    std::future::pending().await
}

/// It kept the sessions that it had, and could have had their runners run whatever it liked, for ever.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_manager_loses_its_runners() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::new();
    let (new, own) = (successor(&cluster), successor(&cluster));
    let former = cluster.manager_of(1, &own).await;
    let others = [
        cluster.manager_of(2, &new).await,
        cluster.manager_of(3, &new).await,
    ];
    let config = cluster.config(dir.path(), &[&former, &others[0], &others[1]]);
    let runner = Running::start(config);
    let joined = async {
        cluster.enroll(&former).await;
        former.session(NEVER).await.0
    };
    let peer = tokio::select! {
        peer = joined => peer,
        never = turn_away(&others[0]) => match never {},
        never = turn_away(&others[1]) => match never {},
    };
    let began = Instant::now();
    let shown = tokio::select! {
        shown = visited(&others[0]) => shown,
        shown = visited(&others[1]) => shown,
        never = hold(peer, &cluster, &own) => match never {},
        never = turn_away(&former) => match never {},
        () = sleep(HANG) => panic!("the runner stays with the removed manager"),
    };
    show_time("manager removed: its runner leaves", began.elapsed());
    assert_eq!(shown.unwrap().ca, Some(cluster.ca.fingerprint()));
    runner.shutdown.cancel();
    runner.end().await.unwrap();
}
