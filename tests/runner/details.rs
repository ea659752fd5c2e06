//! The fields of a report are sent only to a manager that can decode them.

use std::time::Duration;

use quorate_model::{
    AgentId, AgentState,
    session::{DETAILS_VERSION, PlacementReport},
};

use crate::scripted::{Scene, at_least_once, shell};

/// Returns the report of the first restart of a program that exits with 0, in a session of this version.
async fn restart_in_version(version: u16) -> PlacementReport {
    let scene = Scene::start().await;
    let (mut peer, _) = scene.manager.session_in(version, Duration::from_secs(60)).await;
    peer.desire(10, &[at_least_once(shell(1, 5, "exit 0"))]).await;
    loop {
        let report = peer.report(AgentId(1), AgentState::Starting).await;
        if report.restarts > 0 {
            return report;
        }
    }
}

#[tokio::test]
async fn a_manager_of_0_4_gets_a_sentence_and_a_newer_one_a_field() {
    let old = restart_in_version(DETAILS_VERSION - 1).await;
    assert!(
        !old.needs_v5() && old.reason.starts_with("exited with status 0"),
        "{old:?}"
    );
    let new = restart_in_version(DETAILS_VERSION).await;
    assert!(new.needs_v5() && new.details.last_exit == Some(0), "{new:?}");
}
