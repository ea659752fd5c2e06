//! Finds the managers that would not order this gateway's certificates.
//!
//! The leader orders by its own configuration, and any manager can become the leader.

use std::{sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

use crate::{
    config::ManagerConfig,
    model::{GatewayHosts, ManagerId},
    peers::{ConnectionKind, PeerRequest, Peers, QuestionId},
};

const PERIOD: Duration = Duration::from_secs(3);
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks whether a manager orders for these hosts from this directory.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct OrdersRequest {
    hosts: GatewayHosts,
    directory: String,
}

impl PeerRequest for OrdersRequest {
    const ID: QuestionId = QuestionId(67);
    type Answer = bool;
}

impl OrdersRequest {
    /// `None` if the gateway does not use ACME.
    fn of(settings: &watch::Receiver<Arc<ManagerConfig>>) -> Option<Self> {
        let config = settings.borrow();
        Some(Self {
            hosts: config.acme_hosts()?,
            directory: config.acme.directory.clone()?,
        })
    }
}

/// Responds to the other managers, and publishes those whose settings differ. It never returns.
pub(super) async fn compare(
    peers: Peers,
    settings: watch::Receiver<Arc<ManagerConfig>>,
    found: watch::Sender<Vec<ManagerId>>,
) {
    let settings = Arc::new(settings);
    peers.answer(
        ConnectionKind::FORWARD,
        &settings,
        |settings, _, theirs: OrdersRequest| async move { Ok(OrdersRequest::of(&settings) == Some(theirs)) },
    );
    let mut previous: Vec<ManagerId> = Vec::new();
    loop {
        sleep(PERIOD).await;
        let mut differing = Vec::new();
        if let Some(own) = OrdersRequest::of(&settings) {
            let answers = peers.ask_others(&own, PEER_TIMEOUT).await.answered;
            differing.extend(
                answers
                    .into_iter()
                    .filter_map(|(id, agrees)| (!agrees).then_some(id)),
            );
        }
        // A change of the cluster's settings reaches the managers one by one, so a difference must be seen twice.
        previous.retain(|id| differing.contains(id));
        if *found.borrow() != previous {
            found.send_replace(previous);
        }
        previous = differing;
    }
}

/// The text continues "the gateway …".
pub(super) fn describe(manager: ManagerId) -> String {
    format!(
        "cannot get or renew its certificates while manager {manager} leads: give every manager a `gateway.listen` with TLS, \
         and the same `gateway.url`, `gateway.domain` and `acme.directory`"
    )
}
