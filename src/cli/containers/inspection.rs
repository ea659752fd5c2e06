//! A new container is ready a moment before its runner has reported its interpreters. Commands wait before they find it unsuitable.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    client::{Client, Page},
    model::ContainerState,
    output::all_pages,
};

/// How long a command waits for a first inspection. A runner gives an interpreter five seconds to print its version.
const WAIT: Duration = Duration::from_secs(15);

/// Whether a command that has waited since `began` should wait longer for the first inspection of a ready container.
pub(crate) async fn is_pending(client: &Client, began: Instant) -> bool {
    if began.elapsed() >= WAIT {
        return false;
    }
    let all = all_pages(Page::default(), async |page| client.containers(page).await).await;
    all.is_ok_and(|all| {
        all.items
            .iter()
            .any(|one| one.state == ContainerState::Ready && one.assessment.is_none())
    })
}
