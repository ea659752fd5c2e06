//! Checks a whole deployment against the quota of its namespace, before anything is changed.

use super::{Deployment, submit::successor};
use crate::{
    CliError,
    agents::{
        apply::quota::{Origin, Quotas},
        find,
    },
    client::types::AgentView,
    model::Name,
    project::drafts::{Draft, release::Release},
};

impl Deployment<'_> {
    /// Returns the order in which the agents fit, as indexes. A dry run that cannot reach the cluster checks nothing.
    pub(super) async fn order_within_quota(
        &self,
        drafts: &[&Draft],
        release: Option<&Release>,
    ) -> Result<Vec<usize>, CliError> {
        let names = Vec::from_iter(drafts.iter().map(|draft| &draft.spec.name));
        let quotas = self
            .lookup(Quotas::read(&self.context.client, &names))
            .await?
            .unwrap_or_default();
        let (mut changes, mut starts_anew) = (Vec::new(), false);
        for draft in drafts {
            let agent = self.limited_agent(&quotas, &draft.spec.name).await?;
            let spec = agent
                .as_ref()
                .map_or_else(|| draft.spec.clone(), |agent| successor(draft, agent));
            starts_anew |= agent.as_ref().is_none_or(|agent| !spec.runs_as(&agent.spec));
            changes.push(quotas.agent(agent.as_ref(), &spec, Origin::Project)?);
        }
        let order = quotas.order(&changes)?;
        if let Some((release, first)) = release.filter(|_| starts_anew).zip(names.first()) {
            let earlier = self.limited_agent(&quotas, &release.job.name).await?;
            let agent = self.limited_agent(&quotas, first).await?;
            quotas.check_release(&release.job, earlier.as_ref(), agent.as_ref())?;
        }
        Ok(order)
    }

    /// The agent with this name, if it exists and a quota applies to it.
    async fn limited_agent(&self, quotas: &Quotas, name: &Name) -> Result<Option<AgentView>, CliError> {
        match quotas.limits(name) {
            true => Ok(find(&self.context.client, name).await?),
            false => Ok(None),
        }
    }
}
