//! Client methods for migrations, drains, rebalances and pools.

use reqwest::Method;
use serde_json::json;

use super::{
    Client, ClientError, Condition, Page,
    agents::updates::with_unknown,
    request::send::Outgoing,
    resources::at,
    types::{
        Changed, ContainerSelection, Created, DrainManyRequest, DrainRequest, List, MigrateRequest,
        MigrationView, PoolView, RebalanceRequest, RebalanceView, Selected, StartMigrationResponse,
        StartRebalanceResponse,
    },
};
use crate::model::PoolSpec;

const REBALANCE: &str = "/api/v1/cluster/rebalance";

fn post(kind: &str, name: &str, verb: &str) -> Outgoing {
    Outgoing::write(Method::POST, format!("{}/{verb}", at(kind, name)))
}

impl Client {
    /// Begins to move a replica of an agent.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn migrate(
        &self,
        agent: &str,
        asked: &MigrateRequest,
    ) -> Result<StartMigrationResponse, ClientError> {
        self.json(post("agents", agent, "migrate").json(asked)?).await
    }

    /// The migrations, the latest first.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn migrations(&self, page: &Page) -> Result<List<MigrationView>, ClientError> {
        self.page("migrations", page).await
    }

    /// A migration by id.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn migration(&self, id: &str) -> Result<MigrationView, ClientError> {
        self.json(Outgoing::read(at("migrations", id))).await
    }

    /// Gives a migration up, before its cutover.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn cancel_migration(&self, id: &str) -> Result<Changed, ClientError> {
        self.json(post("migrations", id, "cancel")).await
    }

    /// Drains a container.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn drain_container(&self, name: &str, asked: DrainRequest) -> Result<Changed, ClientError> {
        self.json(post("containers", name, "drain").json(&asked)?).await
    }

    /// Ends the drain of a container.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn undrain_container(&self, name: &str) -> Result<Changed, ClientError> {
        self.json(post("containers", name, "undrain")).await
    }

    /// Drains several containers at once.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn drain_containers(&self, asked: &DrainManyRequest) -> Result<Selected, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/cluster/drain").json(asked)?)
            .await
    }

    /// Ends the drains of several containers.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn undrain_containers(&self, which: &ContainerSelection) -> Result<Selected, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/cluster/undrain").json(which)?)
            .await
    }

    /// What a rebalance of so many moves would do.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn weigh(&self, max_moves: u32) -> Result<RebalanceView, ClientError> {
        self.json(Outgoing::read(REBALANCE).query("max_moves", Some(max_moves)))
            .await
    }

    /// Begins a rebalance of so many moves at most; with none it ends the one that is under way.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn rebalance(&self, max_moves: u32) -> Result<StartRebalanceResponse, ClientError> {
        self.json(Outgoing::write(Method::POST, REBALANCE).json(&RebalanceRequest { max_moves })?)
            .await
    }

    /// The pools by id.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn pools(&self, page: &Page) -> Result<List<PoolView>, ClientError> {
        self.page("pools", page).await
    }

    /// A pool by name or id.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn pool(&self, name: &str) -> Result<PoolView, ClientError> {
        self.json(Outgoing::read(at("pools", name))).await
    }

    /// Creates a pool.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn create_pool(&self, spec: &PoolSpec) -> Result<Created, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/pools").json(spec)?)
            .await
    }

    /// Gives the pool of this name another spec.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn update_pool(&self, spec: &PoolSpec, condition: Condition) -> Result<Changed, ClientError> {
        let path = at("pools", &spec.name);
        let original = self.original::<PoolView>(Outgoing::read(&path)).await?;
        let spec = with_unknown(json!(spec), original.as_ref(), "/spec");
        self.json(condition.on(Outgoing::write(Method::PUT, path).json(&spec)?))
            .await
    }

    /// Has a pool remove its containers, and be forgotten.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn delete_pool(&self, name: &str, condition: Condition) -> Result<Changed, ClientError> {
        self.json(condition.on(Outgoing::write(Method::DELETE, at("pools", name))))
            .await
    }
}
