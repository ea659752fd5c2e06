//! Checks a spec from a scoped token: it may name only what the agent's namespace may use.
//!
//! The spec and its parts are destructured without `..`, so a new field does not compile without a decision. The test in
//! `state/tests/access/spec_fields.rs` gives the reason for each field that is ignored.
//!
//! An admin may have put other values into the agent's current spec. There are two kinds:
//!
//! - Hosts, priority, messaging, dependencies, affinities and webhook secrets may stay in any update.
//! - Secrets, configs, users, images and `container` settings may stay only while the process stays the same. New code could print the
//!   secret, or use the privilege against other namespaces.

mod containers;

use std::fmt::Display;

use crate::{
    State,
    command::Rejection,
    model::{
        Affinity, AgentSpec, BundleId, Bundles, Dependency, Expose, HostName, Injection, Link, Namespace,
        NamespaceName, Scope, WebhookSignature,
        hub::{AddressPattern, Allow},
        name_prefix,
    },
};

type Verdict = Result<(), Rejection>;

/// Checks that a namespace owns or reaches a name or a pattern. `name` is `None` for a value that spans all namespaces.
pub(super) fn check_reach(
    namespace: &Namespace,
    field: &str,
    value: &dyn Display,
    name: Option<&str>,
) -> Verdict {
    let own = &namespace.name;
    if name.is_some_and(|name| namespace.reaches(name)) {
        return Ok(());
    }
    let prefix = name.and_then(|name| name_prefix(name).parse::<NamespaceName>().ok());
    let remedy = match prefix.filter(NamespaceName::is_reachable) {
        Some(prefix) => {
            format!("an admin can allow it with `quorate namespace update {own} --reach {prefix}`")
        }
        None => format!("use a name that starts with `{own}-` or `{own}.`"),
    };
    Err(Rejection::Forbidden(format!(
        "`{field}` names `{value}`, which is outside namespace `{own}`: {remedy}"
    )))
}

/// The check of one spec.
struct SpecCheck<'a> {
    state: &'a State,
    scope: &'a Scope,
    namespace: &'a Namespace,
    /// The spec that it replaces.
    current: Option<&'a AgentSpec>,
    /// Whether both specs run the same process.
    keeps_process: bool,
}

impl State {
    /// Checks the spec of a new agent, or one that replaces `current`.
    pub(super) fn check_scoped_spec(
        &self,
        scope: &Scope,
        namespace: &Namespace,
        current: Option<&AgentSpec>,
        spec: &AgentSpec,
    ) -> Verdict {
        let check = SpecCheck {
            state: self,
            scope,
            namespace,
            current,
            keeps_process: current.is_some_and(|current| spec.runs_as(current)),
        };
        check.spec(spec)
    }

    /// Checks that a scope could run its own code under a spec of one of its agents, as `exec` does.
    ///
    /// # Errors
    /// `Forbidden`, if an admin has given the agent a secret, a user or a privilege that its namespace may not use.
    pub fn check_exec(&self, scope: &Scope, spec: &AgentSpec) -> Verdict {
        let Some(namespace) = self.namespace_of(&spec.name).filter(|_| !scope.is_cluster()) else {
            return Ok(());
        };
        let check = SpecCheck {
            state: self,
            scope,
            namespace,
            current: Some(spec),
            keeps_process: false,
        };
        check.spec(spec)
    }
}

impl SpecCheck<'_> {
    fn spec(&self, spec: &AgentSpec) -> Verdict {
        let AgentSpec {
            // `authorize` checks the name of a new agent, and apply rejects a rename.
            name: _,
            user,
            configs,
            secrets,
            affinity,
            anti_affinity,
            priority,
            subscribe,
            allow,
            bundles,
            image,
            image_digest,
            image_upload,
            expose,
            container,
            depends_on,
            links,
            any_listener,
            // The image policy decides on this.
            publish: _,
            files: _,
            // These concern only the agent's own processes and data.
            command: _,
            args: _,
            // The secrets that it refers to are checked below.
            env: _,
            working_dir: _,
            restart: _,
            on_disconnect: _,
            stop_grace_seconds: _,
            stop_signal: _,
            kind: _,
            timeout_seconds: _,
            clean_env: _,
            local_api: _,
            health: _,
            progress_seconds: _,
            output: _,
            preemptible: _,
            at_most_once: _,
            sync: _,
            sync_by_default: _,
            trust_prefix: _,
            update: _,
            handover: _,
            rebalance: _,
            keyed: _,
            schedule: _,
            sleep_after_seconds: _,
            autoscale: _,
            drain_seconds: _,
            retry: _,
            labels: _,
            last_deploy: _,
            // These choose among the containers that the namespace may use.
            constraints: _,
            strategy: _,
            spread: _,
            ports: _,
            // The quota limits these.
            resources: _,
            replicas: _,
            checkpoint: _,
            mailbox: _,
            keys: _,
            #[cfg(feature = "planted")]
                motto: _,
        } = spec;
        if !self.keeps_process {
            self.inputs("configs", configs)?;
            self.inputs("secrets", secrets)?;
            spec.env_secrets()
                .iter()
                .try_for_each(|name| self.own("env", name))?;
            self.user(user.as_deref())?;
            self.unset("any_listener", !any_listener)?;
            self.image(image.as_deref(), image_digest.as_deref(), image_upload.as_deref())?;
            bundles
                .as_deref()
                .map_or(Ok(()), |bundles| self.bundles(bundles))?;
            container
                .as_deref()
                .map_or(Ok(()), |container| self.container(container))?;
        }
        self.priority(*priority)?;
        self.affinities("affinity", affinity)?;
        self.affinities("anti_affinity", anti_affinity)?;
        for pattern in subscribe {
            if !self
                .current
                .is_some_and(|current| current.subscribe.contains(pattern))
            {
                check_reach(self.namespace, "subscribe", pattern, Some(pattern.as_str()))?;
            }
        }
        for Dependency { agent, until: _ } in depends_on {
            let mut earlier = self.current.into_iter().flat_map(|current| &current.depends_on);
            if !earlier.any(|one| one.agent == *agent) {
                check_reach(self.namespace, "depends_on", agent, Some(agent.as_str()))?;
            }
        }
        for Link {
            agent,
            port: _,
            local_port: _,
            name: _,
        } in links
        {
            let mut earlier = self.current.into_iter().flat_map(|current| &current.links);
            if !earlier.any(|one| one.agent == *agent) {
                check_reach(self.namespace, "links", agent, Some(agent.as_str()))?;
            }
        }
        allow.as_deref().map_or(Ok(()), |allow| self.allow(allow))?;
        expose.as_deref().map_or(Ok(()), |expose| self.expose(expose))
    }

    /// Checks a name that no setting of the namespace can allow.
    fn own(&self, field: &str, name: &str) -> Verdict {
        let own = &self.namespace.name;
        if own.owns(name) {
            return Ok(());
        }
        Err(Rejection::Forbidden(format!(
            "`{field}` names `{name}`, which is outside namespace `{own}`: use a name that starts with `{own}-`, or ask an admin \
             to deploy this spec"
        )))
    }

    fn inputs(&self, field: &str, inputs: &[Injection]) -> Verdict {
        for Injection {
            name,
            env: _,
            on_change: _,
        } in inputs
        {
            self.own(field, name)?;
        }
        Ok(())
    }

    fn user(&self, user: Option<&str>) -> Verdict {
        let Namespace { name, spec, .. } = self.namespace;
        match user {
            Some(user) if spec.users.iter().all(|one| one.as_str() != user) => {
                Err(Rejection::Forbidden(format!(
                    "`user` is `{user}`, which namespace `{name}` may not use: remove it, or ask an admin to run \
                 `quorate namespace update {name} --user {user}`"
                )))
            }
            _ => Ok(()),
        }
    }

    fn priority(&self, priority: u16) -> Verdict {
        let (name, limit) = (&self.namespace.name, self.namespace.spec.max_priority);
        if priority <= limit.max(self.current.map_or(0, |current| current.priority)) {
            return Ok(());
        }
        Err(Rejection::Forbidden(format!(
            "`priority` is {priority}, above the limit of {limit} in namespace `{name}`: lower it, or ask an admin to run \
             `quorate namespace update {name} --max-priority {priority}`"
        )))
    }

    /// A rule restricts only its own agent, but the agent's placement would reveal where a foreign one runs.
    fn affinities(&self, field: &str, rules: &[Affinity]) -> Verdict {
        for rule in rules {
            let Affinity { agent, by: _ } = rule;
            let is_kept = self.current.is_some_and(|current| {
                current.affinity.contains(rule) || current.anti_affinity.contains(rule)
            });
            if let Some(agent) = agent.as_ref().filter(|_| !is_kept) {
                self.own(field, agent)?;
            }
        }
        Ok(())
    }

    fn allow(&self, Allow { send, call, read }: &Allow) -> Verdict {
        let current = self.current.and_then(|current| current.allow.as_deref());
        for pattern in send {
            let name = match pattern {
                AddressPattern::Agents(names)
                | AddressPattern::Inboxes(names)
                | AddressPattern::Keys(names, _) => Some(names.as_str()),
                AddressPattern::Topics(topics) => Some(topics.as_str()),
                AddressPattern::Containers(_) | AddressPattern::All => None,
            };
            if !current.is_some_and(|current| current.send.contains(pattern)) {
                check_reach(self.namespace, "allow.send", pattern, name)?;
            }
        }
        for pattern in call {
            if !current.is_some_and(|current| current.call.contains(pattern)) {
                check_reach(self.namespace, "allow.call", pattern, Some(pattern.as_str()))?;
            }
        }
        for pattern in read {
            if !current.is_some_and(|current| current.read.contains(pattern)) {
                check_reach(self.namespace, "allow.read", pattern, Some(pattern.as_str()))?;
            }
        }
        Ok(())
    }

    fn bundle(&self, id: BundleId) -> Verdict {
        match self.state.shows_bundle(self.scope, id) {
            true => Ok(()),
            false => Err(crate::bundles::missing(id)),
        }
    }

    fn bundles(&self, bundles: &Bundles) -> Verdict {
        let Bundles {
            code,
            dependencies,
            git_commit: _,
            writable: _,
            released: _,
            kept_files: _,
            parts,
        } = bundles;
        self.bundle(*code)?;
        parts.values().try_for_each(|id| self.bundle(*id))?;
        dependencies.map_or(Ok(()), |id| self.bundle(id))
    }

    fn expose(&self, expose: &Expose) -> Verdict {
        let Expose {
            hosts,
            signature,
            // The gateway's policy decides on this, by the agent's name.
            auth: _,
            protocol: _,
            origins: _,
            id_header: _,
            timeout_seconds: _,
            affinity: _,
            adds_prefix: _,
            raw_body: _,
        } = expose;
        let current = self.current.and_then(|current| current.expose.as_deref());
        for host in hosts {
            if !current.is_some_and(|current| current.hosts.contains(host)) {
                self.host(host)?;
            }
        }
        let is_kept = current.is_some_and(|current| current.signature == *signature);
        let Some(WebhookSignature {
            secret,
            verify_token,
            scheme: _,
            header: _,
        }) = signature.as_ref().filter(|_| !is_kept)
        else {
            return Ok(());
        };
        self.own("expose.signature.secret", secret)?;
        verify_token
            .iter()
            .try_for_each(|name| self.own("expose.signature.verify_token", name))
    }

    fn host(&self, host: &HostName) -> Verdict {
        let Namespace { name, spec, .. } = self.namespace;
        if !spec.hosts.iter().any(|pattern| pattern.matches(host)) {
            return Err(Rejection::Forbidden(format!(
                "`expose.hosts` names {host}, which namespace `{name}` may not use: ask an admin to run \
                 `quorate namespace update {name} --host {host}`"
            )));
        }
        let owner = self
            .state
            .index
            .hosts
            .get(host)
            .and_then(|id| self.state.agent(*id));
        if owner.is_some_and(|owner| !self.scope.covers(&owner.spec.name)) {
            return Err(Rejection::Busy(format!(
                "the host {host} belongs to an agent outside the token's namespaces: ask an admin to remove it there"
            )));
        }
        Ok(())
    }
}
