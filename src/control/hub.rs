//! The control loop that advances log time when a message's deadline, delay or TTL is due. Apply does the rest.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{StateHandle, log_clock::LogClock};
use crate::{
    command::{Command, ControllerKind, HubCommand},
    model::{ObjectKind, Tables, hub::OUTAGE_DELAY},
};

/// Between two looks, at least.
const PERIOD: Duration = Duration::from_millis(50);

/// At most: the wall clock may leap meanwhile.
const LONGEST: Duration = Duration::from_secs(10);

pub(super) async fn run<R: StateHandle>(replica: R) {
    let mut changes = replica.watch(Tables::of(&[ObjectKind::Message, ObjectKind::Mailbox]));
    let mut clock = LogClock::new();
    loop {
        sleep(PERIOD).await;
        changes.mark_unchanged();
        let left = {
            let state = replica.state();
            let now = clock.now(&state, replica.wall());
            state.hub_due().map_or(LONGEST, |due| due.since(now).min(LONGEST))
        };
        if !left.is_zero() {
            let _ = timeout(left, changes.changed()).await;
        } else if !replica.has_quorum().await {
            // A tick that is appended now would commit after the outage with a punctual timestamp, and cost attempts.
            sleep(OUTAGE_DELAY).await;
        } else if let Err(error) = replica
            .propose(ControllerKind::Expire, Command::Hub(HubCommand::Tick))
            .await
        {
            tracing::warn!(%error, "the expiry of a message deadline was not confirmed");
        }
    }
}
