//! A manager whose state machine takes long for one entry.

use std::{pin::pin, sync::mpsc::channel, thread};

use super::*;
use crate::{
    cluster::status::confirm,
    command::{AgentCommand, Principal},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_slow_entry_blocks_neither_the_runtime_nor_the_confirmation_of_a_leader() {
    let (net, dir) = (Net::default(), Arc::new(TempDir::new().unwrap()));
    let manager = Manager::start(&net, 1, 101, dir, BootstrapMode::Form([(1, info(1))].into())).await;
    founded(std::slice::from_ref(&manager)).await;
    manager.put("k", "v").await.unwrap();

    // The next entry takes as long as this thread holds the state's lock. If the runtime is blocked, the thread gives up.
    let shared = manager.consensus.shared.clone();
    let ((locked, is_locked), (release, released)) = (channel(), channel());
    let holder = thread::spawn(move || {
        let state = shared.lock();
        shared.publish(&state);
        locked.send(()).unwrap();
        released.recv_timeout(Duration::from_secs(30))
    });
    is_locked.recv().unwrap();
    let command = Command::Agent(AgentCommand::Place(Vec::new()));
    let answer = manager.consensus.propose(Principal::Manager, None, command).await;
    assert!(matches!(answer, Err(ProposeError::Unknown(_))), "{answer:?}");
    // This is all that the acknowledgement of a heartbeat needs.
    manager.consensus.confirm_leading().await.unwrap();

    let mut confirming = pin!(confirm(&manager.running.core));
    assert!(timeout(Duration::from_secs(1), &mut confirming).await.is_err());
    release.send(()).expect("the runtime was blocked");
    holder.join().unwrap().unwrap();
    assert!(confirming.await);
}
