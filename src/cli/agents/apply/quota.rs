//! Checks all changes of one command against the quotas of their namespaces, before the first one is made.
//!
//! The managers check each change alone, and remain the authority. This file repeats their arithmetic (see `state::access::namespaces`)
//! for a list of changes, so that a command does not stop halfway. It leaves out bundles, which a scoped token pays for when it uploads them.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    CliError,
    client::{
        Client, ClientError, Page, Problem,
        types::{AgentView, NamespaceView},
    },
    model::{AgentSpec, Desired, Name, NamespaceName, name_prefix, text::byte_size},
    output::all_pages,
};

const FIELDS: [&str; 5] = ["agents", "replicas", "cpu_millis", "memory_bytes", "blob_bytes"];
const REPLICAS: usize = 1;
const CPU: usize = 2;
const MEMORY: usize = 3;
const BLOBS: usize = 4;

/// An amount for each of [`FIELDS`].
type Amounts = [u64; FIELDS.len()];

/// Where an agent is defined, which decides the advice.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Origin {
    SpecFile,
    Compose,
    Project,
}

impl Origin {
    /// The setting that changes a field.
    fn setting(self, field: usize) -> Option<&'static str> {
        let [replicas, cpu, memory] = match self {
            Self::SpecFile => ["`replicas`", "`resources.cpu_millis`", "`resources.memory_bytes`"],
            Self::Compose => ["`deploy.replicas`", "`cpus`", "`mem_limit`"],
            Self::Project => ["--replicas", "--cpu", "--memory"],
        };
        match field {
            REPLICAS => Some(replicas),
            CPU => Some(cpu),
            MEMORY => Some(memory),
            _ => None,
        }
    }
}

/// The part of its namespace's usage that one object has before and after a change.
#[derive(Debug)]
pub(crate) struct Change {
    name: Name,
    old: Amounts,
    new: Amounts,
    origin: Origin,
}

#[derive(Debug, Clone, Copy)]
struct Budget {
    used: Amounts,
    limits: [Option<u64>; FIELDS.len()],
}

impl Budget {
    fn of(NamespaceView { usage, spec, .. }: &NamespaceView) -> Self {
        let quota = spec.quota;
        Self {
            used: [
                usage.agents,
                usage.replicas,
                usage.cpu_millis,
                usage.memory_bytes,
                usage.blob_bytes,
            ],
            limits: [
                quota.agents,
                quota.replicas,
                quota.cpu_millis,
                quota.memory_bytes,
                quota.blob_bytes,
            ],
        }
    }

    fn after(mut self, change: &Change) -> Self {
        for (field, used) in self.used.iter_mut().enumerate() {
            *used = used
                .saturating_sub(change.old[field])
                .saturating_add(change.new[field]);
        }
        self
    }

    /// The first field that a change would raise above its limit.
    fn exceeded_by(self, change: &Change) -> Option<usize> {
        let then = self.after(change).used;
        (0..FIELDS.len()).find(|&field| {
            change.new[field] > change.old[field]
                && self.limits[field].is_some_and(|limit| then[field] > limit)
        })
    }
}

fn amounts(spec: &AgentSpec) -> Amounts {
    let (replicas, each) = (u64::from(spec.replicas), spec.resources);
    [
        1,
        replicas,
        each.cpu_millis.saturating_mul(replicas),
        each.memory_bytes.saturating_mul(replicas),
        0,
    ]
}

fn is_one_off(spec: &AgentSpec) -> bool {
    spec.is_job() && spec.schedule.is_none()
}

/// The error that the managers would return, so that the exit code is the same.
fn rejected(detail: String, next: String) -> CliError {
    let problem = Problem {
        status: 409,
        code: "quota_exceeded".into(),
        detail,
        more: serde_json::Map::new(),
    };
    CliError::from(ClientError::Refused(Box::new(problem))).advised(Some(next))
}

/// The quotas and the usage of the namespaces that a command changes.
#[derive(Debug, Default)]
pub(crate) struct Quotas {
    budgets: BTreeMap<NamespaceName, Budget>,
    is_v4: bool,
}

impl Quotas {
    /// Reads the namespaces that own these names, and that have a quota.
    pub async fn read(client: &Client, names: &[&Name]) -> Result<Self, ClientError> {
        let all = match all_pages(Page::default(), async |page: &Page| client.namespaces(page).await).await {
            // The managers are older than namespaces.
            Err(error) if error.status() == Some(404) => return Ok(Self::default()),
            listed => listed?.items,
        };
        let changed = all
            .iter()
            .filter(|one| names.iter().any(|name| one.name.owns(name)));
        let budgets: BTreeMap<_, _> = changed
            .map(|one| (one.name.clone(), Budget::of(one)))
            .filter(|(_, budget)| budget.limits.iter().any(Option::is_some))
            .collect();
        let is_v4 = !budgets.is_empty() && client.cluster_status().await?.version >= 4;
        Ok(Self { budgets, is_v4 })
    }

    fn budget(&self, name: &str) -> Option<Budget> {
        self.budgets.get(name_prefix(name)).copied()
    }

    /// Whether a quota applies to the object with this name.
    pub fn limits(&self, name: &str) -> bool {
        self.budget(name).is_some()
    }

    /// The change of a config or a secret from `old` to `new` bytes.
    pub fn value(&self, name: &Name, old: u64, new: u64) -> Change {
        let counted = |bytes| [0, 0, 0, 0, if self.is_v4 { bytes } else { 0 }];
        Change {
            name: name.clone(),
            old: counted(old),
            new: counted(new),
            origin: Origin::SpecFile,
        }
    }

    fn is_finished(&self, agent: &AgentView) -> bool {
        let has_ended = agent.replicas.iter().all(|replica| replica.state.is_terminal());
        self.is_v4 && is_one_off(&agent.spec) && (agent.desired == Desired::Stopped || has_ended)
    }

    /// The change that gives an agent a spec. Fails if the spec does not state a resource that its namespace limits.
    pub fn agent(
        &self,
        current: Option<&AgentView>,
        spec: &AgentSpec,
        origin: Origin,
    ) -> Result<Change, CliError> {
        let (name, mut new) = (&spec.name, amounts(spec));
        let mut old = current.map(|agent| amounts(&agent.spec)).unwrap_or_default();
        let limits = self.budget(name).map(|budget| budget.limits).unwrap_or_default();
        for field in [CPU, MEMORY] {
            let is_earlier = old[field] == 0 && new[REPLICAS] <= old[REPLICAS];
            if limits[field].is_some() && new[field] == 0 && !is_earlier {
                return Err(rejected(
                    format!(
                        "namespace `{}` has the quota `{}`, but agent `{name}` does not state that resource, so nothing was changed",
                        name_prefix(name),
                        FIELDS[field]
                    ),
                    format!("set {} for it", origin.setting(field).unwrap_or_default()),
                ));
            }
        }
        if let Some(job) = current.filter(|agent| self.is_finished(agent)) {
            let is_same_work = spec.runs_as(&job.spec) && spec.replicas <= job.spec.replicas;
            old = Amounts::default();
            if is_one_off(spec) && (job.desired == Desired::Stopped || is_same_work) {
                new = old;
            }
        }
        let name = name.clone();
        Ok(Change {
            name,
            old,
            new,
            origin,
        })
    }

    /// Checks the job of a release command, which runs before the other changes. It may borrow the usage of the `agent` that it prepares.
    pub fn check_release(
        &self,
        job: &AgentSpec,
        earlier: Option<&AgentView>,
        agent: Option<&AgentView>,
    ) -> Result<(), CliError> {
        let mut change = self.agent(earlier, job, Origin::Project)?;
        if let Some(lender) = agent.filter(|agent| self.is_v4 && !is_one_off(&agent.spec)) {
            change.old = amounts(&lender.spec);
        }
        let budget = self.budget(&job.name);
        match budget.and_then(|budget| Some((budget, budget.exceeded_by(&change)?))) {
            Some((budget, field)) => {
                let mut advice = advice(&change, field);
                if !self.is_v4 {
                    advice += "; after `quorate cluster finalize`, a release job needs no room of its own";
                }
                let what = excess(&change, field, budget.after(&change));
                Err(rejected(
                    format!("with the release job `{}`, {what}", job.name),
                    advice,
                ))
            }
            None => Ok(()),
        }
    }

    /// An order in which every change fits, as indexes. It is the given order, unless a change needs room that a later one frees.
    pub fn order(&self, changes: &[Change]) -> Result<Vec<usize>, CliError> {
        let (mut budgets, mut order) = (self.budgets.clone(), Vec::new());
        let mut pending = VecDeque::from_iter(changes.iter().enumerate());
        while let Some(&(_, first)) = pending.front() {
            let (namespace, mut next) = (name_prefix(&first.name), 0);
            if let Some(budget) = budgets.get_mut(namespace) {
                let is_own = |change: &Change| name_prefix(&change.name) == namespace;
                if let Some(field) = budget.exceeded_by(first) {
                    let helps = |change: &Change| {
                        is_own(change)
                            && change.new[field] < change.old[field]
                            && budget.exceeded_by(change).is_none()
                    };
                    next = pending
                        .iter()
                        .position(|(_, change)| helps(change))
                        .ok_or_else(|| {
                            let rest = pending.iter().filter(|(_, change)| is_own(change));
                            let (all, alone) = (
                                rest.fold(*budget, |sum, (_, change)| sum.after(change)),
                                budget.after(first),
                            );
                            // The sum may fit although no order does.
                            let then = if Some(all.used[field]) > all.limits[field] {
                                all
                            } else {
                                alone
                            };
                            rejected(excess(first, field, then), advice(first, field))
                        })?;
                }
                *budget = budget.after(pending[next].1);
            }
            order.extend(pending.remove(next).map(|(at, _)| at));
        }
        Ok(order)
    }
}

fn excess(change: &Change, field: usize, then: Budget) -> String {
    let shown = |amount: u64| match field {
        MEMORY | BLOBS => byte_size(amount),
        _ => amount.to_string(),
    };
    let (used, limit) = (
        shown(then.used[field]),
        shown(then.limits[field].unwrap_or_default()),
    );
    format!(
        "namespace `{}` would use {}{used} of its quota `{}`, which is {limit}, so nothing was changed",
        name_prefix(&change.name),
        if used == limit { "more than " } else { "" },
        FIELDS[field]
    )
}

fn advice(change: &Change, field: usize) -> String {
    let own = match change.origin.setting(field) {
        Some(setting) => format!("lower {setting}, scale down or delete other agents"),
        None if field == BLOBS => "delete files, checkpoints, keys, configs or agents".to_owned(),
        None => "delete an agent".to_owned(),
    };
    let namespace = name_prefix(&change.name);
    format!("{own}, or ask an admin to raise the quota with `quorate namespace update {namespace}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The order of changes of CPU and memory, each given as its old and new amounts, in a full namespace.
    fn order(changes: &[([u64; 2], [u64; 2])]) -> Option<Vec<usize>> {
        let budget = Budget {
            used: [0, 0, 10, 10, 0],
            limits: [None, None, Some(10), Some(10), None],
        };
        let quotas = Quotas {
            budgets: [("shop".parse().unwrap(), budget)].into(),
            is_v4: true,
        };
        let change = |(old, new): &([u64; 2], [u64; 2])| Change {
            name: "shop-web".parse().unwrap(),
            old: [0, 0, old[0], old[1], 0],
            new: [0, 0, new[0], new[1], 0],
            origin: Origin::SpecFile,
        };
        quotas.order(&Vec::from_iter(changes.iter().map(change))).ok()
    }

    #[test]
    fn a_change_waits_only_for_those_that_free_its_room() {
        let (same, grows, shrinks) = (([1, 1], [1, 1]), ([1, 1], [1, 3]), ([1, 3], [1, 1]));
        assert_eq!(order(&[shrinks, same, grows]), Some(vec![0, 1, 2]));
        assert_eq!(order(&[grows, same, shrinks]), Some(vec![2, 0, 1]));
        assert_eq!(order(&[grows, shrinks, grows]), None);
        // The sum fits, but each needs the other's room first.
        assert_eq!(order(&[([1, 3], [3, 1]), ([3, 1], [1, 3])]), None);
    }
}
