//! What managers know of the engine and its containers, and agents that need one of these.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_client::types::{ContainerView, EngineRequest, EngineView};
use quorate_client::{Condition, Page};
use quorate_model::{ContainerState, EngineState};
use tokio::time::{Instant, sleep};

use super::containers::TURN;
use super::{Engine, EngineContainer};
use crate::cluster::change::insist;

/// What managers call the engine.
const NAME: &str = "docks";

/// How long managers may take to know what is so. Who was away is looked for each 10 s at the least.
const KNOWN_WITHIN: Duration = Duration::from_secs(20);

/// Between two looks.
const LOOK: Duration = Duration::from_millis(200);

impl Engine {
    /// Has managers watch it.
    ///
    /// # Errors
    /// They refuse to.
    pub async fn be_watched(&self) -> Result<()> {
        let asked = EngineRequest {
            name: NAME.parse().context("an engine's name is one")?,
            url: self.url().parse().context("an engine's address is one")?,
        };
        insist("watching an engine", || async {
            match self.setup.client.add_engine(&asked).await {
                Err(error) if error.code() != Some("already_exists") => Err(error.into()),
                _ => Ok(()),
            }
        })
        .await
    }

    /// What managers say of it.
    ///
    /// # Errors
    /// None of them answers.
    pub async fn view(&self) -> Result<EngineView> {
        insist("asking about an engine", || async {
            Ok(self.setup.client.engine(NAME).await?)
        })
        .await
    }

    /// Waits until managers say something of it; whether they did in time.
    ///
    /// # Errors
    /// None of them answers.
    pub async fn shows(&self, what: impl Fn(&EngineView) -> bool + Send + Sync) -> Result<bool> {
        in_time(|| async { Ok(what(&self.view().await?)) }).await
    }

    /// Waits until managers know of a container; whether they did in time.
    ///
    /// # Errors
    /// None of them answers.
    pub async fn is_known(&self, id: &str) -> Result<bool> {
        in_time(|| async { Ok(self.record(id).await?.is_some()) }).await
    }

    async fn records(&self) -> Result<Vec<ContainerView>> {
        Ok(self.setup.client.containers(&Page::default()).await?.items)
    }

    /// What managers know of a container; none if they don't know it.
    ///
    /// # Errors
    /// None of them answers.
    pub async fn record(&self, id: &str) -> Result<Option<ContainerView>> {
        let all = insist("asking about containers", || self.records()).await?;
        Ok(all.into_iter().find(|record| is_of(record, id)))
    }

    /// Waits until managers know the engine and its containers as they are. Gives what they have wrong, if they do for
    /// too long.
    pub async fn misjudged(&self) -> Option<String> {
        let deadline = Instant::now() + KNOWN_WITHIN;
        loop {
            let wrong = match self.differs().await {
                Ok(None) => return None,
                Ok(Some(wrong)) => wrong,
                Err(error) => format!("nobody says what managers know: {error:#}"),
            };
            if Instant::now() > deadline {
                return Some(format!("{wrong}, still after {KNOWN_WITHIN:?}"));
            }
            sleep(LOOK).await;
        }
    }

    async fn differs(&self) -> Result<Option<String>> {
        let engine = self.setup.client.engine(NAME).await?;
        if engine.state != EngineState::Connected {
            return Ok(Some(format!(
                "the engine is {:?}: {}",
                engine.state, engine.reason
            )));
        }
        let records = self.records().await?;
        let all = self.containers().await?;
        Ok(all.iter().find_map(|one| differs(one, &records)))
    }

    /// Has managers forget a container that is gone.
    ///
    /// # Errors
    /// They don't.
    pub async fn forget(&self, id: &str) -> Result<()> {
        insist("forgetting a container", || async {
            let records = self.records().await?;
            let Some(record) = records.iter().find(|record| is_of(record, id)) else {
                return Ok(());
            };
            let gone = [
                ContainerState::Lost,
                ContainerState::Stopped,
                ContainerState::Candidate,
            ];
            ensure!(
                gone.contains(&record.state),
                "{} is still {:?}",
                record.name,
                record.state
            );
            let id = record.id.to_string();
            self.setup.client.remove_container(&id, Condition::Any).await?;
            Ok(())
        })
        .await
    }

    /// Deploys an agent that can be in this container only; gives its name.
    ///
    /// # Errors
    /// It is refused.
    pub async fn deploy_for(&self, container: &EngineContainer) -> Result<String> {
        let name = format!("for-{}", container.turn);
        let spec = self
            .agent_files()
            .agent(&name, &format!("{TURN}={}", container.turn))
            .context("an agent's spec is one")?;
        insist("deploying an agent", || async {
            match self.setup.client.deploy_agent(&spec).await {
                Err(error) if error.code() != Some("already_exists") => Err(error.into()),
                _ => Ok(()),
            }
        })
        .await?;
        Ok(name)
    }

    /// Deletes an agent.
    ///
    /// # Errors
    /// It is still there.
    pub async fn delete_agent(&self, name: &str) -> Result<()> {
        insist("deleting an agent", || async {
            match self.setup.client.delete_agent(name, Condition::Any).await {
                Err(error) if error.code() == Some("not_found") => Ok(()),
                Err(error) => Err(error.into()),
                // It may have to end first.
                Ok(_) => bail!("`{name}` is being deleted"),
            }
        })
        .await
    }
}

/// Asks again and again until it is so; whether it was in time.
async fn in_time<A>(mut ask: impl FnMut() -> A + Send) -> Result<bool>
where
    A: Future<Output = Result<bool>> + Send,
{
    let deadline = Instant::now() + KNOWN_WITHIN;
    loop {
        if ask().await? {
            return Ok(true);
        }
        if Instant::now() > deadline {
            return Ok(false);
        }
        sleep(LOOK).await;
    }
}

fn is_of(record: &ContainerView, id: &str) -> bool {
    record.engine_container.as_deref() == Some(id)
}

fn differs(one: &EngineContainer, records: &[ContainerView]) -> Option<String> {
    let Some(record) = records.iter().find(|record| is_of(record, &one.id)) else {
        return Some(format!("nobody knows the container {}", one.name));
    };
    let turn = record.labels.get(TURN).map_or("", String::as_str);
    if *record.name != *one.name || turn != one.turn {
        return Some(format!(
            "the container {} with {TURN}={} is taken for {} with {TURN}={turn}",
            one.name, one.turn, record.name
        ));
    }
    let away = !one.slot.is_empty() && record.state != ContainerState::Ready;
    away.then(|| format!("{} is {:?}: {}", one.name, record.state, record.reason))
}
