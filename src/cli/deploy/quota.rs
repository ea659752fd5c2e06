//! Checks a whole deployment against the quota of its namespace, before anything is changed.

use super::Deployment;
use crate::{
    CliError,
    agents::{
        apply::quota::{self, Batch, Origin},
        submit::Submission,
    },
    project::drafts::{Draft, release::Release},
};

impl Deployment<'_> {
    /// Returns the order in which the agents fit, as indexes. A dry run that cannot reach the cluster checks nothing.
    pub(super) async fn order_within_quota(
        &self,
        drafts: &[&Draft],
        release: Option<&Release>,
    ) -> Result<Vec<usize>, CliError> {
        let client = &self.context.client;
        let names = Vec::from_iter(drafts.iter().map(|draft| &draft.spec.name));
        if self.lookup(quota::applies(client, &names)).await? != Some(true) {
            return Ok((0..drafts.len()).collect());
        }
        let mut agents = Vec::new();
        let mut starts_anew = false;
        for draft in drafts {
            let submission = Submission::of_draft(client, draft).await?;
            let spec = submission.spec();
            starts_anew |= submission.agent().is_none_or(|agent| !spec.runs_as(&agent.spec));
            agents.push((spec, Origin::Project));
        }
        let batch = Batch {
            values: Vec::new(),
            agents,
            release_job: release.filter(|_| starts_anew).map(|release| release.job.clone()),
        };
        Ok(batch.order(client, self.args.dry_run).await?.agents)
    }
}
