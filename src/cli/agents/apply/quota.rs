//! Asks the managers for a dry run of all changes of one command, so that a quota does not stop the command halfway.

use crate::{
    CliError,
    client::{
        Client, ClientError, Page, Problem,
        types::{BatchDryRun, BatchDryRunRequest, PlannedValue},
    },
    model::{AgentSpec, Name, NamespaceQuota, name_prefix},
    output::all_pages,
};

/// Where an agent is defined, which decides the advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    SpecFile,
    Compose,
    Project,
}

impl Origin {
    /// The setting that changes an agent's usage of a quota.
    fn setting(self, quota: &str) -> Option<&'static str> {
        let [replicas, cpu, memory] = match self {
            Self::SpecFile => ["`replicas`", "`resources.cpu_millis`", "`resources.memory_bytes`"],
            Self::Compose => ["`deploy.replicas`", "`cpus`", "`mem_limit`"],
            Self::Project => ["--replicas", "--cpu", "--memory"],
        };
        match quota {
            "replicas" => Some(replicas),
            "cpu_millis" => Some(cpu),
            "memory_bytes" => Some(memory),
            _ => None,
        }
    }
}

/// Whether any of these names is in a namespace that has a quota.
pub(crate) async fn applies(client: &Client, names: &[&Name]) -> Result<bool, ClientError> {
    let all = all_pages(Page::default(), async |page: &Page| client.namespaces(page).await).await?;
    let mut limited = all
        .items
        .iter()
        .filter(|one| one.spec.quota != NamespaceQuota::default());
    Ok(limited.any(|one| names.iter().any(|name| one.name.owns(name))))
}

/// The items at these indexes.
pub(crate) fn reordered<T>(items: Vec<T>, order: &[usize]) -> Vec<T> {
    let mut items = Vec::from_iter(items.into_iter().map(Some));
    order.iter().filter_map(|at| items.get_mut(*at)?.take()).collect()
}

/// The changes of one command.
pub(crate) struct Batch {
    pub values: Vec<PlannedValue>,
    pub agents: Vec<(AgentSpec, Origin)>,
    pub release_job: Option<AgentSpec>,
}

impl Batch {
    /// Returns an order in which the managers accept every change, or their reason to reject one.
    pub(crate) async fn order(self, client: &Client, is_dry_run: bool) -> Result<BatchDryRun, CliError> {
        let given = BatchDryRun {
            values: (0..self.values.len()).collect(),
            agents: (0..self.agents.len()).collect(),
        };
        // A single write cannot stop halfway. But its rejection names flags, which a Compose file does not have.
        let count = self.values.len() + self.agents.len() + usize::from(self.release_job.is_some());
        let is_compose = self.agents.iter().any(|(_, origin)| *origin == Origin::Compose);
        if count <= 1 && !is_dry_run && !is_compose {
            return Ok(given);
        }
        let request = BatchDryRunRequest {
            values: self.values.clone(),
            agents: self.agents.iter().map(|(spec, _)| spec.clone()).collect(),
            release_job: self.release_job.clone(),
        };
        let problem = match client.dry_run_batch(&request).await {
            Ok(order) => return Ok(order),
            Err(ClientError::Refused(problem)) => problem,
            Err(error) => return Err(error.into()),
        };
        // The rejection of a change names its object. Any other problem concerns the request itself.
        let names_object = problem.more.contains_key("name");
        if problem.code == "no_such_path" {
            return Err(CliError::local(
                "cannot check the changes against the namespace's quota, because the manager is older than this command line",
                "upgrade the managers, or use the command line of their version; nothing was changed",
            ));
        }
        if problem.code == "forbidden" && !names_object && is_dry_run {
            eprintln!("warning: the quotas were not checked, because that needs the role operator");
            return Ok(given);
        }
        let advice = names_object.then(|| match self.advice(&problem) {
            Some(advice) => format!("{advice}; nothing was changed"),
            None => "nothing was changed".to_owned(),
        });
        Err(CliError::from(ClientError::Refused(problem)).advised(advice))
    }

    /// Names the setting that would make a rejected agent fit.
    fn advice(&self, problem: &Problem) -> Option<String> {
        let name = problem.more.get("name")?.as_str()?;
        let agent = self.agents.iter().find(|(spec, _)| spec.name.as_str() == name);
        // Only a project has a release job.
        let origin = agent.map_or(Origin::Project, |(_, origin)| *origin);
        let setting = origin.setting(problem.more.get("quota")?.as_str()?)?;
        Some(if problem.more.contains_key("unstated") {
            format!("set {setting} for agent {name}")
        } else {
            format!("lower {setting} of the agents in namespace {}", name_prefix(name))
        })
    }
}
