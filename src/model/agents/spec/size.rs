//! The size that a spec counts against the cluster's quota.

use crate::{AgentSpec, Expose};

/// The size that `bundles` adds to [`AgentSpec::bytes`].
const BUNDLES_BYTES: u64 = 160;

impl AgentSpec {
    /// Its approximate size in memory. The cluster's quota depends on it, so every version must compute the same size for the
    /// same spec, and only a field that needs a new cluster version may be added to the sum.
    pub fn bytes(&self) -> u64 {
        let text = |text: &str| (size_of::<String>() + text.len()) as u64;
        let args: u64 = self.args.iter().map(|arg| text(arg)).sum();
        let env: u64 = self.env.iter().map(|(key, value)| text(key) + text(value)).sum();
        let labels: u64 = self
            .labels
            .iter()
            .map(|(key, value)| text(key) + text(value))
            .sum();
        let fixed = [self.name.as_str(), &self.command, self.constraints.as_str()];
        let fixed = fixed
            .into_iter()
            .chain(self.working_dir.as_deref())
            .chain(self.user.as_deref())
            .chain(self.image.as_deref())
            .chain(
                self.schedule
                    .iter()
                    .flat_map(|one| [one.cron.as_str(), &one.timezone]),
            );
        let inputs = self.configs.iter().chain(&self.secrets);
        let inputs = inputs.flat_map(|one| [Some(one.name.as_str()), one.env.as_deref()]);
        let affinities = self.affinity.iter().chain(&self.anti_affinity);
        let affinities = affinities.flat_map(|one| [one.agent.as_deref(), Some(one.by.as_str())]);
        let check = self
            .health
            .iter()
            .flat_map(|check| check.command.iter().chain(&check.path));
        let more = inputs.chain(affinities).chain([self.spread.as_deref()]).flatten();
        let excluded = self.files.iter().flat_map(|files| {
            files
                .exclude
                .iter()
                .chain(&files.exclude_volumes)
                .chain(files.logs.iter().flatten())
                .chain(files.prefer.keys())
        });
        args + env
            + excluded.map(|one| text(one)).sum::<u64>()
            + self.container.as_ref().map_or(0, |one| one.json().len() as u64)
            + self.depends_on.iter().map(|one| text(&one.agent)).sum::<u64>()
            + self
                .links
                .iter()
                .map(|one| 2 * text(&one.agent) + 64)
                .sum::<u64>()
            + self.exact_image_bytes()
            + self.hub_bytes()
            + self.expose.as_deref().map_or(0, Expose::bytes)
            + self.bundles.as_ref().map_or(0, |_| BUNDLES_BYTES)
            + self
                .last_deploy
                .as_ref()
                .map_or(0, |record| record.bytes() as u64)
            + labels
            + fixed
                .chain(more)
                .chain(check.map(String::as_str))
                .map(text)
                .sum::<u64>()
    }
}
