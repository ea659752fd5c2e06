//! Keeps a pool's dead container whose state directories were not saved, so that an operator can copy them.

use bollard::query_parameters::{RenameContainerOptionsBuilder, StopContainerOptions};

use super::{
    connection::{error::CallError, timeouts::Step},
    pools::{PoolEngine, PoolError},
};
use crate::model::PoolId;

/// A name with this suffix has no number in its pool, so the pool neither uses nor removes the container.
const SUFFIX: &str = "-unsaved";

/// The most such containers of one pool on one engine.
const MAX_KEPT: usize = 16;

impl PoolEngine {
    /// Stops and renames one of a pool's containers. At the limit it fails, so the container keeps its place in the pool.
    pub async fn keep(&self, pool: PoolId, name: &str) -> Result<(), PoolError> {
        let all = self.list(pool, None).await?;
        let Some(container) = all.iter().find(|one| one.name == name) else {
            return Ok(());
        };
        let docker = &self.connection.docker;
        let step = Step::change("stopping a container");
        let call = docker.stop_container(&container.id, None::<StopContainerOptions>);
        self.connection.call(step, call).await?;
        if all.iter().filter(|one| one.name.ends_with(SUFFIX)).count() >= MAX_KEPT {
            return Err(PoolError::Engine(format!(
                "it has {MAX_KEPT} containers whose names end in `{SUFFIX}`: copy their files, and remove them"
            )));
        }
        let options = RenameContainerOptionsBuilder::new().name(&format!("{name}{SUFFIX}"));
        let renamed: Result<(), CallError> = self
            .connection
            .call(
                Step::change("renaming a container"),
                docker.rename_container(&container.id, options.build()),
            )
            .await;
        Ok(renamed?)
    }
}
