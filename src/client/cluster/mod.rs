//! Client methods for cluster status, membership, events and upgrades.

mod readiness;
mod settings;

use reqwest::Method;

use super::{
    Client, ClientError, EventFilter, Page,
    request::{send::Outgoing, sentences::complete_event},
    types::{
        BackupStatus, Changed, ClusterActivity, ClusterStatus, EventView, Finalized, Health, List,
        ManagerView, Topology, TransferRequest,
    },
};
use crate::model::{ManagerId, Timestamp};

impl Client {
    /// The cluster as one manager sees it; needs no quorum.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn cluster_status(&self) -> Result<ClusterStatus, ClientError> {
        self.json(Outgoing::read("/api/v1/cluster/status")).await
    }

    /// Whether all is well, check by check.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn cluster_health(&self) -> Result<Health, ClientError> {
        self.json(Outgoing::read("/api/v1/cluster/health")).await
    }

    /// The destinations of scheduled backups, and their last results.
    pub async fn backups(&self) -> Result<BackupStatus, ClientError> {
        self.json(Outgoing::read("/api/v1/cluster/backups")).await
    }

    /// Asks the leader for a backup to every destination. It does not wait for them.
    pub async fn request_backup(&self) -> Result<Changed, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/cluster/backups"))
            .await
    }

    /// The managers.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn managers(&self) -> Result<List<ManagerView>, ClientError> {
        self.json(Outgoing::read("/api/v1/cluster/managers")).await
    }

    /// What there is and who reaches whom.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn topology(&self) -> Result<Topology, ClientError> {
        self.json(Outgoing::read("/api/v1/cluster/topology")).await
    }

    /// Requests, latency and messages over the last 15 minutes, or only the points after `since`. It needs no quorum.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn cluster_activity(&self, since: Option<Timestamp>) -> Result<ClusterActivity, ClientError> {
        let request = Outgoing::read("/api/v1/cluster/activity");
        self.json(request.query("since", since.map(|since| since.0)))
            .await
    }

    /// A page of events, the oldest first; with `newest` the newest `page.limit` of them.
    ///
    /// # Errors
    /// [`ClientError`]; `events_gone` when what follows `filter.after` is not kept any more.
    pub async fn events(
        &self,
        filter: &EventFilter,
        newest: bool,
        page: &Page,
    ) -> Result<List<EventView>, ClientError> {
        let request = filter.on(Outgoing::read("/api/v1/events"));
        let request = page.on(request.query("newest", newest.then_some(true)));
        let mut events: List<EventView> = self.json(request).await?;
        events.items.iter_mut().for_each(complete_event);
        Ok(events)
    }

    /// Removes a manager for ever.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn remove_manager(&self, id: ManagerId) -> Result<Changed, ClientError> {
        self.json(Outgoing::once(
            Method::DELETE,
            format!("/api/v1/cluster/managers/{id}"),
        ))
        .await
    }

    /// Removes a manager, even if it has the only copy of a checkpoint or a message.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn force_remove_manager(&self, id: ManagerId) -> Result<Changed, ClientError> {
        let request = Outgoing::once(Method::DELETE, format!("/api/v1/cluster/managers/{id}"));
        self.json(request.query("force", Some(true))).await
    }

    /// Hands leadership over: to a manager, or to the one furthest ahead.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn transfer_leadership(&self, to: Option<ManagerId>) -> Result<Changed, ClientError> {
        let request = Outgoing::once(Method::POST, "/api/v1/cluster/transfer");
        self.json(request.json(&TransferRequest { to })?).await
    }

    /// Raises the cluster version to the last one that all managers speak.
    ///
    /// # Errors
    /// [`ClientError`]; `busy` when a manager is older than others, or does not answer.
    pub async fn finalize(&self) -> Result<Finalized, ClientError> {
        self.json(Outgoing::once(Method::POST, "/api/v1/cluster/finalize"))
            .await
    }
}
