//! Lists the containers and pools of the cluster, so that Python dependencies can be installed for them.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{
    client::{
        Client, ClientError, Page,
        types::{ContainerView, PoolView},
    },
    containers::inspection,
    output::all_pages,
    project::python::Inventory,
};

impl Inventory for Client {
    async fn inspected_containers(&self) -> Result<Vec<ContainerView>, ClientError> {
        let began = Instant::now();
        while inspection::is_pending(self, began).await {
            sleep(Duration::from_millis(200)).await;
        }
        let all = all_pages(Page::default(), async |page| self.containers(page).await).await?;
        Ok(all.items)
    }

    async fn all_pools(&self) -> Result<Vec<PoolView>, ClientError> {
        let all = all_pages(Page::default(), async |page| self.pools(page).await).await?;
        Ok(all.items)
    }

    async fn architecture(&self) -> Result<Option<String>, ClientError> {
        match self.image_policy().await {
            Err(error) if error.status() == Some(403) => Ok(None),
            found => Ok(found?.architecture),
        }
    }
}
