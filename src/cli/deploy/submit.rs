//! Creates an agent's generated secrets, and creates or updates the agent.

use serde::Serialize;
use serde_json::json;

use crate::{
    CliError,
    client::{AgentAction, Client, ClientError, Condition, types::AgentView},
    model::{
        AgentSpec, Bundles, Generation, Labels, Name, Revision,
        unknown::{StandIns, restore},
    },
    prefix::spec::keep_job_unchanged,
    project::{
        directory::git::DIRTY,
        drafts::{Draft, SOURCE_LABEL},
    },
};

/// How often an update is retried on an agent that changed between the read and the write.
const ATTEMPTS: usize = 20;

/// The result for one agent, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub(super) struct Deployed {
    pub name: Name,
    pub generation: Generation,
    pub bundles: Option<Box<Bundles>>,
    pub uploaded_bytes: u64,
    pub changed: bool,
    /// The agent's URL on the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// A spec that the cluster has accepted.
pub(super) struct Submitted {
    pub spec: AgentSpec,
    pub generation: Generation,
    /// The revision of the change, or the agent's version if nothing changed.
    pub revision: Revision,
    pub changed: bool,
}

/// Creates the generated secrets that do not exist yet. As on Render, each is 256 random bits in Base64.
pub(super) async fn generate_secrets(client: &Client, draft: &Draft) -> Result<(), ClientError> {
    for name in &draft.generated {
        let value = data_encoding::BASE64.encode(&rand::random::<[u8; 32]>());
        match client.put_secret(name, value.into(), Condition::Absent).await {
            Ok(_) => eprintln!("created secret {name} with a random value"),
            Err(error) if error.status() == Some(412) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

pub(super) async fn submit(client: &Client, draft: &Draft) -> Result<Submitted, CliError> {
    let (name, mut retries) = (&draft.spec.name, 1..ATTEMPTS);
    loop {
        let (agent, sent) = match client.agent_with_json(name).await {
            Err(error) if error.code() == Some("not_found") => return Ok(create(client, &draft.spec).await?),
            found => found?,
        };
        let spec = successor(draft, &agent);
        let mut wanted = json!(spec);
        restore(&json!(agent.spec), &sent["spec"], &mut wanted, StandIns::Literal);
        crate::agents::digest::resolve(client, name, &sent["spec"], &mut wanted).await?;
        let (changed, mut revision) = (wanted != sent["spec"], agent.version);
        if changed {
            let (update, condition) = (AgentAction::UpdateJson(&wanted), Condition::Version(revision));
            revision = match client.change_agent(name, update, condition).await {
                Err(error) if error.status() == Some(412) && retries.next().is_some() => continue,
                updated => updated?.revision,
            };
        }
        return Ok(Submitted {
            spec,
            generation: agent.generation + Generation::from(changed),
            revision,
            changed,
        });
    }
}

async fn create(client: &Client, spec: &AgentSpec) -> Result<Submitted, ClientError> {
    Ok(Submitted {
        revision: client.deploy_agent(spec).await?.version,
        spec: spec.clone(),
        generation: 1,
        changed: true,
    })
}

/// The draft's spec, with what it inherits from the running agent.
pub(super) fn successor(draft: &Draft, agent: &AgentView) -> AgentSpec {
    let mut spec = draft.spec.clone();
    spec.inherit_files(&agent.spec);
    keep_job_unchanged(&mut spec, &agent.spec);
    // The maximum of an autoscaled agent is not a number of replicas to keep.
    if !draft.sets_replicas && spec.autoscale.is_some() == agent.spec.autoscale.is_some() {
        spec.replicas = agent
            .spec
            .replicas
            .max(spec.autoscale.map_or(0, |scale| scale.min));
    }
    // Commits and checkouts that do not touch the code would otherwise push working generations out of the history.
    if let (Some(new), Some(old)) = (&mut spec.bundles, &agent.spec.bundles)
        && new.ids().eq(old.ids())
    {
        let is_clean = |bundles: &Bundles| bundles.git_commit.as_ref().is_some_and(|id| !id.ends_with(DIRTY));
        if is_clean(old) || !is_clean(new) {
            new.git_commit.clone_from(&old.git_commit);
        }
        let others = spec.labels.iter().filter(|(key, _)| *key != SOURCE_LABEL);
        let source = agent.spec.labels.iter().filter(|(key, _)| *key == SOURCE_LABEL);
        let pairs = others
            .chain(source)
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        spec.labels = Labels::lenient(pairs).0;
    }
    spec
}
