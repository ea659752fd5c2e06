//! Compares the objects of `apply` and `diff` with the cluster, and orders them to fit the quotas of their namespaces.

use bytes::Bytes;
use serde_json::{Value, json};

use super::{
    Config, Object, bundles,
    quota::{self, Batch, Origin},
    source,
};
use crate::{
    CliError,
    agents::submit::{Complete, Source, Submission},
    client::{
        Client, ClientError, Condition, Page,
        types::{PlannedValue, ValueKind},
    },
    model::Name,
    output::all_pages,
};

/// A config or a secret to store.
pub(super) struct ValueChange {
    pub name: Name,
    data: Bytes,
    /// A secret has none.
    content_type: Option<String>,
    /// The stored object, if it exists. A secret cannot be read back, so only its name is compared.
    pub current: Option<Value>,
    pub wanted: Value,
}

impl ValueChange {
    async fn of_config(client: &Client, config: Config) -> Result<Self, ClientError> {
        let current = match client.get_config(&config.name, &Page::default()).await {
            Err(error) if error.code() == Some("not_found") => None,
            read => {
                let read = read?;
                let value = str::from_utf8(&read.value).ok();
                Some(json!({"name": config.name, "value": value, "content_type": read.content_type}))
            }
        };
        Ok(Self {
            current,
            wanted: json!(config),
            name: config.name,
            data: config.value.into(),
            content_type: Some(config.content_type),
        })
    }

    async fn of_secret(client: &Client, name: Name, data: Bytes) -> Result<Self, ClientError> {
        let all = all_pages(Page::default(), async |page: &Page| client.secrets(page).await).await?;
        let exists = all.items.iter().any(|one| one.name == name);
        let wanted = json!({"name": name});
        Ok(Self {
            name,
            data,
            content_type: None,
            current: exists.then(|| wanted.clone()),
            wanted,
        })
    }

    pub(super) fn is_secret(&self) -> bool {
        self.content_type.is_none()
    }

    pub(super) fn kind(&self) -> &'static str {
        if self.is_secret() { "secret" } else { "config" }
    }

    pub(super) async fn write(&self, client: &Client) -> Result<(), ClientError> {
        let data = self.data.clone();
        match &self.content_type {
            Some(content_type) => client
                .put_config(&self.name, content_type, data, Condition::Any, None)
                .await
                .map(drop),
            None => client
                .put_secret(&self.name, data, Condition::Any)
                .await
                .map(drop),
        }
    }

    fn planned(&self) -> PlannedValue {
        PlannedValue {
            kind: if self.is_secret() {
                ValueKind::Secret
            } else {
                ValueKind::Config
            },
            name: self.name.clone(),
            bytes: self.data.len() + self.content_type.as_ref().map_or(0, String::len),
        }
    }
}

/// An agent to create or update. The last three fields are those of [`Object::Agent`].
pub(super) struct AgentChange {
    pub name: Name,
    pub submission: Submission,
    pub wave: usize,
    pub copied_files: Vec<String>,
    origin: Origin,
}

/// All objects of one command. The values are written before the agents.
#[derive(Default)]
pub(super) struct Changes {
    pub values: Vec<ValueChange>,
    pub agents: Vec<AgentChange>,
}

impl Changes {
    pub(super) async fn of(client: &Client, objects: Vec<Object>) -> Result<Self, CliError> {
        let mut changes = Self::default();
        for object in objects {
            match object {
                Object::Config(config) => changes.values.push(ValueChange::of_config(client, config).await?),
                Object::Secret(name, data) => changes
                    .values
                    .push(ValueChange::of_secret(client, name, data).await?),
                Object::Agent {
                    spec,
                    inputs,
                    keeps_bundles,
                    wave,
                    copied_files,
                    origin,
                } => {
                    let complete: Complete = if keeps_bundles {
                        bundles::keep_bundles
                    } else {
                        source::reconcile
                    };
                    let name = spec.name.clone();
                    let submission =
                        Submission::prepare(client, Source::Applied(*spec, *inputs, complete), None).await?;
                    changes.agents.push(AgentChange {
                        name,
                        submission,
                        wave,
                        copied_files,
                        origin,
                    });
                }
            }
        }
        Ok(changes)
    }

    /// Fails if the objects do not fit together. Otherwise returns them in an order in which each fits.
    pub(super) async fn within_quotas(self, client: &Client, is_dry_run: bool) -> Result<Self, CliError> {
        let names = self.values.iter().map(|value| &value.name);
        let names = Vec::from_iter(names.chain(self.agents.iter().map(|agent| &agent.name)));
        if !quota::applies(client, &names).await? {
            return Ok(self);
        }
        let batch = Batch {
            values: self.values.iter().map(ValueChange::planned).collect(),
            agents: self
                .agents
                .iter()
                .map(|agent| (agent.submission.spec(), agent.origin))
                .collect(),
            release_job: None,
        };
        let order = batch.order(client, is_dry_run).await?;
        Ok(Self {
            values: quota::reordered(self.values, &order.values),
            agents: quota::reordered(self.agents, &order.agents),
        })
    }
}
