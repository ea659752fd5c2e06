//! The quotas of namespaces. They apply to every principal.
//!
//! This file checks agents. [`blobs`] and [`messages`] check stored data, and [`shares`] the limits that all namespaces have in common.
//!
//! A request is rejected only if it would increase a usage beyond its limit, so a namespace that is over a lowered quota can still
//! shrink. The following count, but are never rejected, because that would lose data or delay a recovery:
//!
//! - the local API's checkpoint of a process that is being stopped or moved;
//! - the automatic revert of a failed rollout, and the automatic retry of a job;
//! - timer firings, receipts, events and dead letters, also when they are resent.

mod blobs;
mod messages;
mod shares;

use std::collections::BTreeSet;

use super::usage::{is_finished, is_one_off, usage_of};
use crate::{
    State,
    cluster::quota::sizes_with_units,
    command::Rejection,
    model::{Agent, AgentSpec, Desired, Namespace, NamespaceUsage},
};

/// The suffix that `quorate deploy` adds to an agent's name for the job that runs its release command.
const RELEASE_SUFFIX: &str = "-release";

/// The name of a quota, its limit, and its part of a usage.
type Quota = (&'static str, Option<u64>, fn(&NamespaceUsage) -> u64);

/// A quota that an agent's spec violates.
pub(crate) struct Violation {
    pub field: &'static str,
    /// Whether the spec does not state the resource, as opposed to asking for too much.
    pub is_unstated: bool,
    pub rejection: Rejection,
}

fn quotas_of(namespace: &Namespace) -> [Quota; 6] {
    let quota = namespace.spec.quota;
    [
        ("agents", quota.agents, |usage| usage.agents),
        ("replicas", quota.replicas, |usage| usage.replicas),
        ("cpu_millis", quota.cpu_millis, |usage| usage.cpu_millis),
        ("memory_bytes", quota.memory_bytes, |usage| usage.memory_bytes),
        ("blob_bytes", quota.blob_bytes, |usage| usage.blob_bytes),
        ("mailbox_bytes", quota.mailbox_bytes, |usage| usage.mailbox_bytes),
    ]
}

impl State {
    /// The name, the usage and the limit of each quota of a namespace.
    pub fn quota_usage(&self, namespace: &Namespace) -> [(&'static str, u64, Option<u64>); 6] {
        let usage = self.namespace_usage(namespace.name.as_str());
        quotas_of(namespace).map(|(field, limit, of)| (field, of(&usage), limit))
    }

    /// Checks a change that replaces `old` by `new` in a usage of `total`.
    fn check_within(
        &self,
        namespace: &Namespace,
        (field, limit): (&str, Option<u64>),
        total: u64,
        (old, new): (u64, u64),
    ) -> Result<(), Rejection> {
        let then = total.saturating_sub(old).saturating_add(new);
        let Some(limit) = limit.filter(|limit| new > old && then > *limit) else {
            return Ok(());
        };
        let (then, limit) = match field.ends_with("_bytes") {
            true => sizes_with_units(then, limit),
            false => (then.to_string(), limit.to_string()),
        };
        // Rejections are stored with idempotency keys, so older cluster versions keep their wording.
        let remedy = match field {
            _ if !self.is_v4() => "free some first",
            "agents" => "delete an agent first",
            "blob_bytes" if self.is_v5() => "delete files, checkpoints, keys, timers, configs or agents",
            "blob_bytes" => "delete files, checkpoints, keys, configs or agents",
            _ => "ask for less, scale down or delete other agents",
        };
        let name = &namespace.name;
        Err(Rejection::Quota(format!(
            "namespace `{name}` would use {then} of its quota `{field}`, which is {limit}: {remedy}, or ask an admin to raise \
             the quota with `quorate namespace update {name}`"
        )))
    }

    /// Checks the spec of a new agent, or one that replaces `current`, against the quota of its namespace.
    pub(crate) fn check_agent_quota(
        &self,
        current: Option<&AgentSpec>,
        spec: &AgentSpec,
    ) -> Result<(), Rejection> {
        let Some(held) = self.holdings(&spec.name) else {
            return Ok(());
        };
        if let Some(violation) = self.violated_agent_quota(current, spec) {
            return Err(violation.rejection);
        }
        self.check_agent_shares(current, spec)?;
        let ids = spec.stored_bundle_ids();
        let added: BTreeSet<_> = ids.filter(|id| !held.bundles.contains_key(id)).collect();
        let sizes = added.into_iter().filter_map(|id| self.bundle(id));
        self.check_blob_quota(&spec.name, 0, sizes.map(|bundle| bundle.bytes).sum())
    }

    /// The first of the quotas for agents, replicas, CPU and memory that a spec violates.
    pub(crate) fn violated_agent_quota(
        &self,
        current: Option<&AgentSpec>,
        spec: &AgentSpec,
    ) -> Option<Violation> {
        let namespace = self.namespace_of(&spec.name)?;
        let held = self.holdings(&spec.name)?;
        let (name, total) = (&namespace.name, self.usage_in(held));
        let (declared, wanted) = (current.map(usage_of).unwrap_or_default(), usage_of(spec));
        let finished = self
            .agent_named(&spec.name)
            .filter(|known| self.has_freed_quota(known));
        let (old, new) = match finished {
            Some(job) if stays_finished(job, spec) => Default::default(),
            None if current.is_some() => (declared, wanted),
            _ => (self.lent_to(spec), wanted),
        };
        for (field, limit, of) in quotas_of(namespace) {
            // An agent from before the quota may stay without the resource, as long as it does not grow.
            let is_earlier = of(&declared) == 0 && wanted.replicas <= declared.replicas;
            let is_required = limit.is_some() && matches!(field, "cpu_millis" | "memory_bytes");
            let is_unstated = is_required && of(&wanted) == 0 && !is_earlier;
            let checked = if is_unstated {
                Err(Rejection::Quota(format!(
                    "namespace `{name}` has the quota `{field}`, so agent `{}` must set `resources.{field}` (`--cpu` \
                     or `--memory` on the command line)",
                    spec.name
                )))
            } else {
                self.check_within(namespace, (field, limit), of(&total), (of(&old), of(&new)))
            };
            if let Err(rejection) = checked {
                return Some(Violation {
                    field,
                    is_unstated,
                    rejection,
                });
            }
        }
        None
    }

    /// Checks that a finished job has room to run again. Any other agent still holds its part of the quota.
    pub(crate) fn check_job_start(&self, agent: &Agent) -> Result<(), Rejection> {
        let namespace = self.namespace_of(&agent.spec.name);
        let Some(namespace) = namespace.filter(|_| self.has_freed_quota(agent)) else {
            return Ok(());
        };
        let total = self.namespace_usage(namespace.name.as_str());
        let (old, new) = (self.lent_to(&agent.spec), usage_of(&agent.spec));
        quotas_of(namespace)
            .into_iter()
            .try_for_each(|(field, limit, of)| {
                self.check_within(namespace, (field, limit), of(&total), (of(&old), of(&new)))
            })
    }

    fn has_freed_quota(&self, agent: &Agent) -> bool {
        self.is_v4() && is_finished(agent)
    }

    fn agent_named(&self, name: &str) -> Option<&Agent> {
        self.agents
            .get(self.index.agent_names.get(name)?)
            .map(|agent| &**agent)
    }

    /// The usage that a release job may borrow from the agent that it prepares. Like the extra replica of a rollout, it is part of an
    /// update, which must work in a full namespace. The job still counts while it runs, so nothing else can grow meanwhile.
    fn lent_to(&self, job: &AgentSpec) -> NamespaceUsage {
        let is_release = self.is_v4() && is_one_off(job) && job.replicas == 1;
        let name = job.name.strip_suffix(RELEASE_SUFFIX).filter(|_| is_release);
        let lender = name.and_then(|name| self.agent_named(name));
        // A borrower lends nothing, also if it was changed to a service. Otherwise the same room could be lent again and again.
        let lender =
            lender.filter(|agent| !is_one_off(&agent.spec) && !agent.spec.name.ends_with(RELEASE_SUFFIX));
        lender.map(|agent| usage_of(&agent.spec)).unwrap_or_default()
    }
}

/// Whether a finished job takes a new spec without running again.
fn stays_finished(job: &Agent, spec: &AgentSpec) -> bool {
    let is_same_work = spec.runs_as(&job.spec) && spec.replicas <= job.spec.replicas;
    is_one_off(spec) && (job.desired == Desired::Stopped || is_same_work)
}
