//! Decides whether a change of a spec needs new processes.

use crate::AgentSpec;

impl AgentSpec {
    /// Whether a process that was started from the other spec also satisfies this one. Such a change restarts nothing.
    pub fn runs_as(&self, other: &Self) -> bool {
        // What is not named here needs a restart, and so does a field that is added later.
        let but_for_policies = Self {
            labels: self.labels.clone(),
            replicas: self.replicas,
            strategy: self.strategy,
            affinity: self.affinity.clone(),
            spread: self.spread.clone(),
            priority: self.priority,
            preemptible: self.preemptible,
            restart: self.restart,
            at_most_once: self.at_most_once,
            stop_signal: self.stop_signal,
            stop_grace_seconds: self.stop_grace_seconds,
            drain_seconds: self.drain_seconds,
            retry: self.retry.clone(),
            depends_on: self.depends_on.clone(),
            update: self.update,
            checkpoint: self.checkpoint,
            handover: self.handover,
            rebalance: self.rebalance,
            subscribe: self.subscribe.clone(),
            allow: self.allow.clone(),
            mailbox: self.mailbox.clone(),
            keys: self.keys.clone(),
            schedule: self.schedule.clone(),
            sleep_after_seconds: self.sleep_after_seconds,
            autoscale: self.autoscale,
            expose: self.expose.clone(),
            bundles: self.bundles.clone(),
            files: self.files.clone(),
            sync: self.sync,
            sync_by_default: self.sync_by_default,
            last_deploy: self.last_deploy.clone(),
            trust_prefix: self.trust_prefix,
            ..other.clone()
        };
        *self == but_for_policies
            && self.bundle_ids().eq(other.bundle_ids())
            && self.has_writable_code() == other.has_writable_code()
            && self.kept_files() == other.kept_files()
            && self.saved_scope() == other.saved_scope()
            && self.has_private_home() == other.has_private_home()
            && self.keeps_image_changes() == other.keeps_image_changes()
            && self.conflict_choices().eq(other.conflict_choices())
            && self.has_state_dir() == other.has_state_dir()
            && self.is_sync() == other.is_sync()
            && self.holds_direct_connections() == other.holds_direct_connections()
            && self.repeats_unsaved_job() == other.repeats_unsaved_job()
            && self.log_patterns() == other.log_patterns()
            && (self.log_patterns().is_empty() || self.has_default_logs() == other.has_default_logs())
            && self.takes_gateway_calls() == other.takes_gateway_calls()
            // The replicas may be on runners that are too old for any `expose`.
            && self.expose.is_some() == other.expose.is_some()
            && self.exposes_tcp() == other.exposes_tcp()
            && self.is_bridged() == other.is_bridged()
            && self.exposes_keys() == other.exposes_keys()
    }
}
