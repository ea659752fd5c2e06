//! Keeps the values of environment files out of the spec that is sent, and stores them as secrets.

use std::collections::BTreeSet;

use super::{Source, Submission};
use crate::{
    CliError,
    client::{Client, ClientError, Condition, Page},
    model::{AgentSpec, SECRET_ENV_SINCE},
    output::all_pages,
    project::{credentials::env::SecretEnv, spec::variables::Pairs},
};

impl Source {
    fn secret_env(&self) -> &SecretEnv {
        match self {
            Self::Whole(_, inputs) | Self::Applied(_, inputs, _) | Self::Project(_, inputs) => {
                &inputs.secret_env
            }
            Self::Fields(_, fields) => &fields.secret_env,
            Self::Job(_, secret_env) => secret_env,
        }
    }

    /// Replaces the values with references. It changes nothing in the cluster, and can be repeated.
    pub(super) async fn hide_values(
        &mut self,
        client: &Client,
        current: Option<&AgentSpec>,
    ) -> Result<(), CliError> {
        let secret_env = self.secret_env().clone();
        if let Some(agent) = current.or(self.initial()).filter(|_| secret_env.needs_plan()) {
            if client.cluster_status().await?.version < SECRET_ENV_SINCE {
                eprintln!(
                    "warning: the values of environment files are stored unencrypted until `quorate cluster finalize`"
                );
                secret_env.plan_nothing();
            } else {
                let stored =
                    all_pages(Page::default(), async |page: &Page| client.secrets(page).await).await?;
                let stored = BTreeSet::from_iter(stored.items.into_iter().map(|secret| secret.name));
                let none = Pairs::new();
                let env = current.map_or(&none, |current| &current.env);
                secret_env.plan(&agent.name, env, |name| stored.contains(name))?;
            }
        }
        match self {
            Self::Whole(spec, inputs) | Self::Applied(spec, inputs, _) | Self::Project(spec, inputs) => {
                secret_env.hide_in_env(&mut spec.env);
                inputs.hide_values();
            }
            Self::Fields(_, fields) => fields
                .patches
                .iter_mut()
                .for_each(|patch| secret_env.hide_in_fields(patch)),
            Self::Job(spec, _) => secret_env.hide_in_env(&mut spec.env),
        }
        Ok(())
    }
}

impl Submission {
    /// Stores the new secrets that the spec refers to. If the spec is then not written, the managers delete them.
    pub(super) async fn store_values(&self, client: &Client) -> Result<(), ClientError> {
        let needed = self.spec().env_secrets();
        for (name, content) in self
            .source
            .secret_env()
            .secrets()
            .filter(|(name, _)| needed.contains(*name))
        {
            client.put_secret(name, content.into(), Condition::Any).await?;
        }
        Ok(())
    }
}
