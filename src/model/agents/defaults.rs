//! The safe defaults that the managers write into the spec of a new agent.
//!
//! A stored spec keeps its meaning, so an absent field cannot begin to mean something else. Instead, the API writes each default
//! into the spec when the agent is created, and apply carries it over to any later spec that omits it. An agent from an earlier
//! release lacks it until its owner turns it on.
//!
//! To add a default, append an entry to [`DEFAULTS`].

use crate::{AgentSpec, Handover, Versions, hub::RetryPolicy};

/// One setting that new agents get without asking for it.
struct SafeDefault {
    /// The first cluster version at which it is written.
    since: u16,
    /// The arguments of `quorate agent update` that turn it on.
    flag: &'static str,
    /// Writes it into a spec that suits it and does not state the setting. It sees the defaults that come before it.
    add: fn(&mut AgentSpec),
    /// Copies the setting from the agent's current spec, if the next one omits it. Apply calls this, so a change after a release
    /// needs a new cluster version.
    inherit: fn(&mut AgentSpec, &AgentSpec),
}

const DEFAULTS: &[SafeDefault] = &[
    SafeDefault {
        since: Versions::FLOOR,
        flag: "--keep-files",
        add: keep_files,
        inherit: AgentSpec::inherit_files,
    },
    SafeDefault {
        since: Versions::FLOOR,
        flag: "--at-most-once",
        add: AgentSpec::add_at_most_once,
        inherit: AgentSpec::inherit_at_most_once,
    },
    SafeDefault {
        since: 5,
        flag: "--set files.image=true",
        add: AgentSpec::keep_image,
        inherit: AgentSpec::inherit_image,
    },
    SafeDefault {
        since: 5,
        flag: "--set files.home=true",
        add: add_home,
        inherit: inherit_home,
    },
    SafeDefault {
        since: 5,
        flag: "--set retry.messages=15m --set retry.ordered=1d --set retry.requests=0s",
        add: add_retry,
        inherit: inherit_retry,
    },
    SafeDefault {
        since: 5,
        flag: "--set trust_prefix=false",
        add: |spec| spec.trust_prefix = spec.trust_prefix.or(Some(false)),
        inherit: |spec, current| spec.trust_prefix = spec.trust_prefix.or(current.trust_prefix),
    },
    SafeDefault {
        since: 5,
        flag: "--set 'publish=[]'",
        add: close_ports,
        inherit: |spec, current| current.publish.iter().for_each(|_| close_ports(spec)),
    },
    SafeDefault {
        since: 5,
        flag: "--set sync_by_default=true",
        add: |spec| spec.sync_by_default = spec.sync_by_default.or(Some(true)),
        inherit: |spec, current| spec.sync_by_default = spec.sync_by_default.or(current.sync_by_default),
    },
];

fn close_ports(spec: &mut AgentSpec) {
    spec.publish.get_or_insert_default();
}

fn keep_files(spec: &mut AgentSpec) {
    // Only one of two overlapping copies would be saved, and a standby starts before its files could be restored.
    let has_one_copy = !spec.may_overlap() && spec.handover == Handover::Cold;
    // Such a program saves its own state, and its checkpoint would become one file of an archive.
    let saves_itself = spec.checkpoint.is_some_and(|policy| !policy.directory);
    if has_one_copy && !saves_itself {
        spec.files.get_or_insert_default();
    }
}

fn add_home(spec: &mut AgentSpec) {
    if let Some(files) = spec
        .files
        .as_mut()
        .filter(|files| files.keep && spec.image.is_none())
    {
        files.home.get_or_insert(true);
    }
}

fn inherit_home(spec: &mut AgentSpec, current: &AgentSpec) {
    if let Some((own, theirs)) = spec.files.as_mut().zip(current.files.as_ref()) {
        own.home = own.home.or(theirs.home);
    }
}

fn limits_attempts(spec: &AgentSpec) -> bool {
    spec.mailbox
        .as_ref()
        .is_some_and(|mailbox| mailbox.limits_attempts())
}

fn add_retry(spec: &mut AgentSpec) {
    if spec.retry.is_none() && !limits_attempts(spec) {
        spec.retry = Some(Box::default());
    }
    // A spec that only changes the delays or the timers has not asked to give up sooner.
    let standard = RetryPolicy::STANDARD;
    if let Some(retry) = &mut spec.retry
        && retry.message_seconds == standard.message_seconds
    {
        retry.ordered_seconds = retry.ordered_seconds.or(standard.ordered_seconds);
        retry.request_seconds = retry.request_seconds.or(standard.request_seconds);
    }
}

fn inherit_retry(spec: &mut AgentSpec, current: &AgentSpec) {
    // Old logs replay through this, and an agent that never had a schedule gets none.
    if current.since() < 5 || current.retry.is_none() && !limits_attempts(current) {
        return;
    }
    // `agent update` sends the default back, where it would override the new `max_attempts`.
    let is_unchanged = spec.retry == current.retry && spec.retry.as_deref() == Some(&RetryPolicy::STANDARD);
    if is_unchanged && limits_attempts(spec) && !limits_attempts(current) {
        spec.retry = None;
    }
    add_retry(spec);
}

impl AgentSpec {
    /// Completes the spec of a new agent with the defaults that a cluster of this version supports.
    pub fn add_defaults(&mut self, cluster_version: u16) {
        for default in DEFAULTS.iter().filter(|one| one.since <= cluster_version) {
            (default.add)(self);
        }
    }

    /// Completes the next spec of an agent with those of its `current` settings that have a default. It adds no default.
    pub fn inherit_defaults(&mut self, current: &Self) {
        for default in DEFAULTS {
            (default.inherit)(self, current);
        }
    }

    /// The arguments of `quorate agent update` that turn on the defaults which this spec would get if its agent were new.
    pub fn missing_defaults(&self) -> Vec<&'static str> {
        let mut spec = self.clone();
        let mut flags = Vec::new();
        for default in DEFAULTS {
            let before = spec.clone();
            (default.add)(&mut spec);
            // To an agent that states `sync`, or cannot have it, this default adds no safety.
            let holds = |spec: &Self| (spec.is_sync(), spec.holds_direct_connections());
            let is_idle = spec.sync_by_default != before.sync_by_default && holds(&spec) == holds(&before);
            if spec != before && !is_idle {
                flags.push(default.flag);
            }
        }
        flags
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(mut fields: Value) -> AgentSpec {
        fields["name"] = json!("app");
        fields["command"] = json!("true");
        serde_json::from_value(fields).unwrap()
    }

    fn created(fields: Value) -> AgentSpec {
        let mut spec = spec(fields);
        spec.add_defaults(Versions::of_managers().highest());
        spec.check().unwrap();
        spec
    }

    #[test]
    fn every_new_exclusive_agent_keeps_its_files() {
        for (fields, keeps) in [
            (json!({}), true),
            (json!({"replicas": 3}), true),
            (json!({"kind": "job"}), true),
            (json!({"kind": "job", "schedule": {"cron": "0 3 * * *"}}), true),
            (json!({"checkpoint": {"directory": true}}), true),
            (json!({"checkpoint": {}}), false),
            (json!({"handover": "standby"}), false),
            (json!({"on_disconnect": "at_least_once"}), false),
            (json!({"files": {"keep": false}}), false),
        ] {
            assert_eq!(created(fields.clone()).keeps_files(), keeps, "{fields}");
            let is_missing = spec(fields.clone()).missing_defaults().contains(&"--keep-files");
            assert_eq!(is_missing, keeps, "{fields}");
            let lacks_sync = spec(fields.clone())
                .missing_defaults()
                .contains(&"--set sync_by_default=true");
            assert_eq!(lacks_sync, keeps, "{fields}");
        }
    }

    #[test]
    fn an_agent_has_the_standard_retries_while_it_chooses_no_others() {
        let standard = Some(RetryPolicy::STANDARD);
        let cases = [
            (json!({}), standard),
            (json!({"mailbox": {"ack_seconds": 60}}), standard),
            (json!({"mailbox": {"max_attempts": 2}}), None),
            (json!({"mailbox": {"max_attempts": 10}}), standard),
            (json!({"retry": {}}), standard),
            (
                json!({"retry": {"timer_seconds": 7}}),
                Some(RetryPolicy {
                    timer_seconds: 7,
                    ..RetryPolicy::STANDARD
                }),
            ),
            (
                json!({"retry": {"message_seconds": 0}}),
                Some(RetryPolicy {
                    message_seconds: 0,
                    ..RetryPolicy::default()
                }),
            ),
        ];
        for (first, _) in &cases {
            let current = created(first.clone());
            for (fields, expected) in &cases {
                let mut next = spec(fields.clone());
                next.inherit_defaults(&current);
                assert_eq!(next.retry.as_deref(), expected.as_ref(), "{first}, then {fields}");
                assert_eq!(next, created(fields.clone()));
            }
        }
        let mut updated = spec(json!({"mailbox": {"max_attempts": 2}, "retry": standard}));
        updated.inherit_defaults(&created(json!({})));
        assert_eq!(updated.retry, None);
    }

    #[test]
    fn the_same_spec_again_changes_neither_a_new_agent_nor_an_old_one() {
        for current in [created(json!({})), spec(json!({}))] {
            let mut next = spec(json!({}));
            next.inherit_defaults(&current);
            assert_eq!(next, current);
        }
        assert!(created(json!({})).missing_defaults().is_empty());
    }
}
