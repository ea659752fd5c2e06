//! Client methods that read, deploy, change and delete agents, and that manage secrets.

use std::time::Duration;

use bytes::Bytes;
use reqwest::{
    Method,
    header::{HeaderName, HeaderValue},
};
use serde_json::{Value, json};

use super::updates::with_unknown;
use crate::{
    Client, ClientError, Condition, Page,
    model::{AgentSpec, Generation, UPLOAD_REGISTRY, registry_of},
    request::sentences::complete_agent,
    request::{lenient::decode, send::Outgoing},
    resources::at,
    types::{
        AgentView, BatchDryRun, BatchDryRunRequest, Changed, Created, DryRun, GenerationView, List,
        PlacementExplanation, RollbackRequest, ScaleRequest, SecretView,
    },
};

/// What can be asked for an agent that is there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentAction<'a> {
    /// Another spec.
    Update(&'a AgentSpec),
    /// Another number of replicas.
    Scale(u32),
    /// The spec of a generation, or of the last one that worked and ran something else.
    Rollback(Option<Generation>),
    /// Its replicas are replaced.
    Restart,
    /// It is started, or those of its replicas that have ended.
    Start,
    /// It is stopped.
    Stop,
    /// It is stopped for now.
    Pause,
    /// It goes on after a pause, or its roll-out does.
    Resume,
    /// It is stopped and forgotten.
    Delete,
    /// Give it another spec, which is sent exactly as it is; see [`Client::agent_with_json`].
    UpdateJson(&'a Value),
    /// As `Rollback`, and its replicas restart from their last checkpoints of that generation.
    RollbackWithData(Option<Generation>),
}

impl AgentAction<'_> {
    fn request(
        self,
        name: &str,
        condition: Condition,
        allow: Option<&String>,
    ) -> Result<Outgoing, ClientError> {
        let path = at("agents", name);
        let post = |verb| Outgoing::write(Method::POST, format!("{path}/{verb}"));
        Ok(condition.on(match self {
            Self::Update(spec) => spec_request(Method::PUT, &path, spec.image.as_deref())
                .query("allow", allow)
                .json(spec)?,
            Self::UpdateJson(spec) => spec_request(Method::PUT, &path, spec["image"].as_str())
                .query("allow", allow)
                .json(spec)?,
            Self::Scale(replicas) => post("scale")
                .query("allow", allow)
                .json(&ScaleRequest { replicas })?,
            Self::Rollback(generation) | Self::RollbackWithData(generation) => {
                let restore_data = matches!(self, Self::RollbackWithData(_));
                post("rollback").query("allow", allow).json(&RollbackRequest {
                    generation,
                    restore_data,
                })?
            }
            Self::Restart => post("restart"),
            Self::Start => post("start"),
            Self::Stop => post("stop"),
            Self::Pause => post("pause"),
            Self::Resume => post("resume"),
            Self::Delete => Outgoing::write(Method::DELETE, &path),
        }))
    }
}

/// A request that stores a spec. The manager first looks up the tag of its `image`, which takes a while on a busy engine.
fn spec_request(method: Method, path: &str, image: Option<&str>) -> Outgoing {
    let mut request = Outgoing::write(method, path);
    if image.is_none_or(|image| image.contains('@') || registry_of(image) == UPLOAD_REGISTRY) {
        return request;
    }
    request.within = Duration::from_secs(65);
    request.header(
        HeaderName::from_static("prefer"),
        HeaderValue::from_static("wait=60"),
    )
}

fn deployment(spec: &AgentSpec) -> Result<Outgoing, ClientError> {
    spec_request(Method::POST, "/api/v1/agents", spec.image.as_deref()).json(spec)
}

impl Client {
    /// The agents by name.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn agents(&self, page: &Page) -> Result<List<AgentView>, ClientError> {
        self.page("agents", page).await
    }

    /// An agent by name or id.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn agent(&self, name: &str) -> Result<AgentView, ClientError> {
        self.json(Outgoing::read(at("agents", name)))
            .await
            .map(complete_agent)
    }

    /// An agent and its JSON, which also has the fields and values that only a newer manager knows.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn agent_with_json(&self, name: &str) -> Result<(AgentView, Value), ClientError> {
        let body = self.get(&at("agents", name)).await?.body;
        let both =
            decode(&body).and_then(|agent| Ok((complete_agent(agent), serde_json::from_slice(&body)?)));
        both.map_err(|error| ClientError::Answer(error.to_string()))
    }

    /// The request for an action. An update keeps the parts of the current spec that this client does not know.
    async fn change_request(
        &self,
        name: &str,
        action: AgentAction<'_>,
        condition: Condition,
    ) -> Result<Outgoing, ClientError> {
        let AgentAction::Update(spec) = action else {
            return action.request(name, condition, self.allow.as_ref());
        };
        let original = self
            .original::<AgentView>(Outgoing::read(at("agents", name)))
            .await?;
        let spec = with_unknown(json!(spec), original.as_ref(), "/spec");
        AgentAction::UpdateJson(&spec).request(name, condition, self.allow.as_ref())
    }

    /// Why each container would or would not get an agent now.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn explain_agent(
        &self,
        name: &str,
        page: &Page,
    ) -> Result<List<PlacementExplanation>, ClientError> {
        let request = Outgoing::read(format!("{}/explain", at("agents", name)));
        self.json(page.on(request)).await
    }

    /// An agent's spec and those before it, oldest first.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn agent_history(&self, name: &str) -> Result<List<GenerationView>, ClientError> {
        self.json(Outgoing::read(format!("{}/history", at("agents", name))))
            .await
    }

    /// Deploys an agent.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn deploy_agent(&self, spec: &AgentSpec) -> Result<Created, ClientError> {
        self.json(deployment(spec)?).await
    }

    /// What deploying an agent would lead to.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn try_deploy_agent(&self, spec: &AgentSpec) -> Result<DryRun, ClientError> {
        self.json(deployment(spec)?.query("dry_run", Some(true))).await
    }

    /// Tries several changes together, and returns an order in which all would be accepted.
    ///
    /// # Errors
    /// [`ClientError`], also with the rejection that one of the changes would get.
    pub async fn dry_run_batch(&self, changes: &BatchDryRunRequest) -> Result<BatchDryRun, ClientError> {
        self.json(Outgoing::write(Method::POST, "/api/v1/dry-run").json(changes)?)
            .await
    }

    /// Changes an agent.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn change_agent(
        &self,
        name: &str,
        action: AgentAction<'_>,
        condition: Condition,
    ) -> Result<Changed, ClientError> {
        self.json(self.change_request(name, action, condition).await?)
            .await
    }

    /// What changing an agent would lead to.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn try_change_agent(
        &self,
        name: &str,
        action: AgentAction<'_>,
        condition: Condition,
    ) -> Result<DryRun, ClientError> {
        let request = self.change_request(name, action, condition).await?;
        self.json(request.query("dry_run", Some(true))).await
    }

    /// Starts a stopped or failed agent.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn start_agent(&self, name: &str, condition: Condition) -> Result<Changed, ClientError> {
        self.change_agent(name, AgentAction::Start, condition).await
    }

    /// Stops an agent; it stays known.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn stop_agent(&self, name: &str, condition: Condition) -> Result<Changed, ClientError> {
        self.change_agent(name, AgentAction::Stop, condition).await
    }

    /// Deletes an agent.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn delete_agent(&self, name: &str, condition: Condition) -> Result<Changed, ClientError> {
        self.change_agent(name, AgentAction::Delete, condition).await
    }

    /// The secrets by name, without their values.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn secrets(&self, page: &Page) -> Result<List<SecretView>, ClientError> {
        self.page("secrets", page).await
    }

    /// Makes a secret, or gives it another value.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn put_secret(
        &self,
        name: &str,
        body: Bytes,
        condition: Condition,
    ) -> Result<Changed, ClientError> {
        let request = Outgoing {
            body,
            ..Outgoing::write(Method::PUT, at("secrets", name))
        };
        self.json(condition.on(request)).await
    }

    /// Deletes a secret that no agent names.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn delete_secret(&self, name: &str, condition: Condition) -> Result<Changed, ClientError> {
        self.json(condition.on(Outgoing::write(Method::DELETE, at("secrets", name))))
            .await
    }
}
