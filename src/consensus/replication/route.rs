//! Finds the connection on which a request reaches the leader.

use std::sync::{Arc, PoisonError};

use openraft::async_runtime::watch::WatchReceiver;

use crate::{
    core::Core,
    model::{ManagerId, Member},
    peers::{ConnectionKind, Link},
};

/// Proposals have a connection of their own: an answer that is late on the other one, where it may be
/// given up soon, must not cost them theirs.
#[derive(Debug, Clone)]
pub(crate) struct LeaderLinks {
    pub leader: ManagerId,
    member: Member,
    pub proposals: Arc<Link>,
    pub questions: Arc<Link>,
}

/// Where a request for the leader goes.
pub(crate) enum Route {
    Here,
    There(LeaderLinks),
    Nowhere,
}

impl Core {
    /// The route to the leader that this manager currently knows.
    pub fn route(&self) -> Route {
        let (leader, member) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let Some(leader) = metrics.current_leader else {
                return Route::Nowhere;
            };
            if leader == self.me.id {
                return Route::Here;
            }
            (
                leader,
                metrics.membership_config.membership().get_node(&leader).cloned(),
            )
        };
        let Some(member) = member else {
            return Route::Nowhere;
        };
        let mut kept = self.leader_links.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(links) = kept
            .as_ref()
            .filter(|links| links.leader == leader && links.member == member)
        {
            return Route::There(links.clone());
        }
        let link = || Arc::new(self.peers.link(ConnectionKind::FORWARD, leader, member.clone()));
        let links = LeaderLinks {
            leader,
            proposals: link(),
            questions: link(),
            member,
        };
        *kept = Some(links.clone());
        Route::There(links)
    }
}
