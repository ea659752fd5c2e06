//! Validates agent and pool specs against the rules that their types cannot express.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

use crate::{
    AgentSpec, ChangePolicy, CheckKind, Handover, HealthCheck, ImagePolicy, Labels, MAX_IMAGE_PATTERNS,
    MAX_POOL_SIZE, MAX_REPLICAS, OWN_PREFIX, PoolSpec, Resources,
    primitives::{label::check_key, text::is_plain},
};

const MAX_ARGS: usize = 256;
const MAX_ENV: usize = 256;
const MAX_TEXT: usize = 8 * 1024;
const MAX_USER: usize = 64;
/// Configs, secrets, ports, links and affinities, each.
pub(crate) const MAX_LISTED: usize = 32;
const HOUR: u64 = 3600;
const YEAR: u64 = 365 * 24 * HOUR;

/// Why a spec is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    /// The command is empty.
    #[error(
        "`command` is empty: specify the program that the agent runs, such as `/usr/bin/python3`, or an `image`"
    )]
    NoCommand,
    /// A field is over its bound.
    #[error("`{field}` is too large: {size}, at most {limit}")]
    TooLarge {
        /// The field.
        field: &'static str,
        /// Its size.
        size: usize,
        /// The bound.
        limit: usize,
    },
    /// A text with a NUL byte can't be handed to a process.
    #[error("`{0}` contains a NUL byte, which cannot be passed to a process")]
    Nul(&'static str),
    /// What people are shown of an agent is one line, and nothing that their terminals act on.
    #[error("`{0}` contains a line break or another control or invisible character")]
    NotPlain(&'static str),
    /// An environment variable's name is outside the rule.
    #[error("`{0}` is not a valid environment variable name")]
    Env(String),
    /// No user can be called so.
    #[error(
        "`user` is {0:?}, which is not a valid user: use a user name or numeric id from the container, of at most 64 characters"
    )]
    User(String),
    /// A number is outside its range.
    #[error("`{field}` is {value}, which is out of range: use a value from {} to {}", .range.start(), .range.end())]
    Range {
        /// The field.
        field: &'static str,
        /// What it says.
        value: u64,
        /// What it may say.
        range: RangeInclusive<u64>,
    },
    /// Fields do not go together; the text says which.
    #[error("{0}")]
    Rule(&'static str),
    /// The cron expression or the time zone is invalid.
    #[error("`schedule`: {0}")]
    Schedule(String),
}

impl AgentSpec {
    /// Checks what the types can't say.
    ///
    /// # Errors
    /// [`SpecError`] names the field and the bound.
    pub fn check(&self) -> Result<(), SpecError> {
        let runs_entry_point = self.image.is_some() && self.command.is_empty();
        if self.command.trim().is_empty() && !runs_entry_point {
            return Err(SpecError::NoCommand);
        }
        self.image.as_deref().map_or(Ok(()), image)?;
        self.check_exact_image()?;
        self.check_container()?;
        bounded("depends_on", self.depends_on.len(), MAX_LISTED)?;
        rule(
            self.depends_on.iter().all(|one| one.agent != self.name),
            "`depends_on` names the agent itself",
        )?;
        line("command", &self.command)?;
        arguments("args", &self.args)?;
        environment(&self.env)?;
        self.working_dir
            .as_deref()
            .map_or(Ok(()), |dir| line("working_dir", dir))?;
        if let Some(user) = self.user.as_deref().filter(|user| !is_user(user)) {
            return Err(SpecError::User(user.chars().take(80).collect()));
        }
        within("stop_grace_seconds", self.stop_grace_seconds, 0..=HOUR)?;
        within("drain_seconds", self.drain_seconds.unwrap_or(0), 0..=24 * HOUR)?;
        within("timeout_seconds", self.timeout_seconds, 0..=YEAR)?;
        within("progress_seconds", self.progress_seconds, 0..=YEAR)?;
        let check = self.health.as_deref();
        check.map_or(Ok(()), |check| health(check, self.takes_gateway_calls()))?;
        self.check_inputs()?;
        self.check_placing()?;
        self.check_checkpoint()?;
        self.check_bundles()?;
        self.check_hub()?;
        self.check_keys()?;
        self.check_retry()?;
        self.check_schedule()?;
        self.check_at_most_once()?;
        self.check_sleep()?;
        self.check_expose()?;
        self.check_last_deploy()?;
        self.check_update()
    }

    /// Checks a number of replicas.
    ///
    /// # Errors
    /// [`SpecError::Range`].
    pub fn check_replicas(replicas: u32) -> Result<(), SpecError> {
        within("replicas", replicas, 1..=MAX_REPLICAS.into())
    }

    fn check_inputs(&self) -> Result<(), SpecError> {
        bounded("configs", self.configs.len(), MAX_LISTED)?;
        bounded("secrets", self.secrets.len(), MAX_LISTED)?;
        for (_, input) in self.inputs() {
            let Some(name) = &input.env else { continue };
            variable(name)?;
            rule(
                input.on_change() == ChangePolicy::Restart,
                "only a restart can change an environment variable: omit either `on_change` or `env`",
            )?;
        }
        Ok(())
    }

    fn check_placing(&self) -> Result<(), SpecError> {
        Self::check_replicas(self.replicas)?;
        rule(
            self.resources == self.resources.bounded(),
            "`resources` requests more than any machine has: CPU is in thousandths of a core, memory in bytes",
        )?;
        self.check_ports()?;
        bounded("affinity", self.affinity.len(), MAX_LISTED)?;
        bounded("anti_affinity", self.anti_affinity.len(), MAX_LISTED)?;
        let affinities = self.affinity.iter().chain(&self.anti_affinity);
        let mut domains = affinities.map(|one| &one.by).chain(&self.spread);
        rule(
            domains.all(|by| check_key(by).is_ok()),
            "`spread` and an affinity's `by` must be `container`, `engine` or the key of a label",
        )
    }

    fn check_checkpoint(&self) -> Result<(), SpecError> {
        self.check_files()?;
        let policy = self.checkpoint.unwrap_or_default();
        rule(
            !policy.directory || self.handover == Handover::Cold,
            "`checkpoint.directory` cannot be combined with `handover = \"standby\"`: the directory is restored before the process starts",
        )?;
        rule(
            !policy.directory || policy.signal.is_none(),
            "`checkpoint.directory` cannot be combined with `checkpoint.signal`: the runner saves the directory by itself",
        )?;
        // Zero means that it was omitted.
        within("checkpoint.keep", policy.keep.max(1), 1..=100)?;
        within("checkpoint.keep_seconds", policy.keep_seconds, 0..=YEAR)?;
        within("checkpoint.every_seconds", policy.every_seconds, 0..=YEAR)
    }

    fn check_bundles(&self) -> Result<(), SpecError> {
        self.check_kept_files()?;
        let commit = self
            .bundles
            .as_ref()
            .and_then(|bundles| bundles.git_commit.as_deref());
        let is_valid = commit.is_none_or(|commit| {
            let hash = commit.strip_suffix("-dirty").unwrap_or(commit);
            (7..=64).contains(&hash.len())
                && hash
                    .bytes()
                    .all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
        });
        rule(
            is_valid,
            "`bundles.git_commit` must be 7 to 64 hexadecimal digits, optionally followed by `-dirty`",
        )
    }

    fn check_update(&self) -> Result<(), SpecError> {
        let (update, most) = (self.update.unwrap_or_default(), MAX_REPLICAS.into());
        within("update.max_parallel", update.max_parallel, 1..=most)?;
        within("update.min_healthy", update.min_healthy, 0..=most)?;
        within("update.settle_seconds", update.settle_seconds, 0..=HOUR)?;
        within("update.deadline_seconds", update.deadline_seconds, 1..=YEAR)?;
        rule(
            update.deadline_seconds > update.settle_seconds,
            "`update.deadline_seconds` must be longer than `update.settle_seconds`",
        )
    }
}

impl PoolSpec {
    /// Checks what the types can't say.
    ///
    /// # Errors
    /// [`SpecError`] names the field and the bound.
    pub fn check(&self) -> Result<(), SpecError> {
        within("engines", self.engines.len() as u64, 1..=MAX_LISTED as u64)?;
        image(&self.image)?;
        self.check_volumes()?;
        within("shm_bytes", self.shm_bytes, 0..=1 << 40)?;
        arguments("command", &self.command)?;
        environment(&self.env)?;
        rule(
            !self.is_for_image(),
            "the label `quorate.image` is reserved for the pools that Quorate manages: change those with `quorate pool images`",
        )?;
        check_containers(self.max, self.idle_seconds, self.resources, &self.labels)?;
        rule(self.min <= self.max, "`min` is greater than `max`")
    }

    fn check_volumes(&self) -> Result<(), SpecError> {
        bounded("volumes", self.volumes.len(), MAX_LISTED)?;
        let mut targets = BTreeSet::new();
        for volume in &self.volumes {
            mount_target(&volume.target, &mut targets)?;
            let Some(source) = &volume.source else { continue };
            line("volumes.source", source)?;
            let is_name = source.starts_with(|c: char| c.is_ascii_alphanumeric())
                && source
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
            rule(
                is_name || volume.is_bind(),
                "a volume's `source` must be the name of a volume, or an absolute path on the engine's machine",
            )?;
        }
        Ok(())
    }
}

impl ImagePolicy {
    /// Checks the patterns, and the fields that its pools inherit.
    ///
    /// # Errors
    /// [`SpecError`] names the field and the bound.
    pub fn check(&self) -> Result<(), SpecError> {
        bounded("allow", self.allow.len(), MAX_IMAGE_PATTERNS)?;
        self.check_logins()?;
        within("shm_bytes", self.shm_bytes, 0..=1 << 40)?;
        for pattern in &self.allow {
            rule(
                image(&pattern.replace('*', "x")).is_ok(),
                "`allow` has an invalid pattern: use an image reference of at most 256 characters, with `*` as a wildcard, such \
                 as `python:*` or `registry.example/team/*`",
            )?;
        }
        bounded("engines", self.engines.len(), MAX_LISTED)?;
        check_containers(self.max, self.idle_seconds, self.resources, &self.labels)
    }
}

/// Checks the path of a mount in a container, and adds it to those that were `seen`.
pub(crate) fn mount_target<'a>(target: &'a str, seen: &mut BTreeSet<Vec<&'a str>>) -> Result<(), SpecError> {
    line("volumes.target", target)?;
    let parts: Vec<_> = target.split('/').filter(|part| !part.is_empty()).collect();
    rule(
        target.starts_with('/')
            && parts.first().is_some_and(|first| *first != ".quorate")
            && !parts.iter().any(|part| matches!(*part, "." | "..")),
        "a volume's `target` must be an absolute path without `.` or `..`, other than `/` and outside `/.quorate`",
    )?;
    rule(seen.insert(parts), "two volumes have the same `target`")
}

fn image(image: &str) -> Result<(), SpecError> {
    bounded("image", image.len(), 256)?;
    let fits = |c: char| c.is_ascii_alphanumeric() || "._/:@-".contains(c);
    let begins_well = image.starts_with(|c: char| c.is_ascii_alphanumeric());
    rule(
        begins_well && image.chars().all(fits) && !image.contains(".."),
        "`image` is not a valid image reference: use a form such as `python:3.13` or `registry.example/team/app@sha256:…`",
    )
}

fn check_containers(
    max: u32,
    idle_seconds: u32,
    resources: Resources,
    labels: &Labels,
) -> Result<(), SpecError> {
    within("max", max, 0..=MAX_POOL_SIZE.into())?;
    within("idle_seconds", idle_seconds, 0..=YEAR)?;
    rule(
        resources == resources.bounded() && resources.gpus == 0,
        "a pool's `resources` cannot include GPUs or exceed what any machine has: CPU is in thousandths of a core, memory \
         in bytes",
    )?;
    rule(
        labels.iter().all(|(key, _)| !key.starts_with(OWN_PREFIX)),
        "labels that start with `quorate.` are reserved: the pool sets them itself",
    )
}

fn arguments(field: &'static str, all: &[String]) -> Result<(), SpecError> {
    bounded(field, all.len(), MAX_ARGS)?;
    all.iter().try_for_each(|one| text(field, one))
}

fn environment(env: &BTreeMap<String, String>) -> Result<(), SpecError> {
    bounded("env", env.len(), MAX_ENV)?;
    env.iter()
        .try_for_each(|(key, value)| variable(key).and_then(|()| text("env", value)))
}

fn is_user(user: &str) -> bool {
    let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    (1..=MAX_USER).contains(&user.len()) && user.bytes().all(fits)
}

pub(crate) fn bounded(field: &'static str, size: usize, limit: usize) -> Result<(), SpecError> {
    if size > limit {
        Err(SpecError::TooLarge { field, size, limit })
    } else {
        Ok(())
    }
}

fn text(field: &'static str, value: &str) -> Result<(), SpecError> {
    bounded(field, value.len(), MAX_TEXT)?;
    if value.contains('\0') {
        Err(SpecError::Nul(field))
    } else {
        Ok(())
    }
}

pub(crate) fn line(field: &'static str, value: &str) -> Result<(), SpecError> {
    text(field, value)?;
    is_plain(value).then_some(()).ok_or(SpecError::NotPlain(field))
}

fn variable(name: &str) -> Result<(), SpecError> {
    if name.is_empty() || name.contains(['=', '\0']) || name.len() > 256 {
        return Err(SpecError::Env(name.chars().take(80).collect()));
    }
    Ok(())
}

pub(crate) fn within(
    field: &'static str,
    value: impl Into<u64>,
    range: RangeInclusive<u64>,
) -> Result<(), SpecError> {
    let value = value.into();
    let fits = range.contains(&value);
    fits.then_some(()).ok_or(SpecError::Range { field, value, range })
}

pub(crate) fn rule(holds: bool, words: &'static str) -> Result<(), SpecError> {
    holds.then_some(()).ok_or(SpecError::Rule(words))
}

fn health(check: &HealthCheck, is_exposed: bool) -> Result<(), SpecError> {
    let dials = matches!(check.kind, CheckKind::Http | CheckKind::Tcp);
    rule(
        (check.kind == CheckKind::Exec) != check.command.is_empty(),
        "a health check of kind `exec` needs `command`, and other kinds must not set it",
    )?;
    rule(
        dials == (check.port != 0) || dials && is_exposed,
        "a health check of kind `http` or `tcp` needs `port` unless the agent is exposed, and other kinds must not set it",
    )?;
    if let Some(path) = &check.path {
        text("health.path", path)?;
        let plain = path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
        rule(
            plain && check.kind == CheckKind::Http,
            "`health.path` is only valid for a check of kind `http`, and must start with `/` and be ASCII without spaces",
        )?;
    }
    bounded("health.command", check.command.len(), MAX_ARGS)?;
    check
        .command
        .iter()
        .try_for_each(|word| text("health.command", word))?;
    within("health.interval_seconds", check.interval_seconds, 1..=HOUR)?;
    within("health.timeout_seconds", check.timeout_seconds, 1..=HOUR)?;
    within("health.grace_seconds", check.grace_seconds, 0..=HOUR)?;
    within("health.failures", check.failures, 1..=100)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_can_not_be_run_is_refused_by_its_name() {
        for (field, value, told) in [
            ("replicas", json!(0), "`replicas` is 0"),
            ("replicas", json!(1_000_000_000), "use a value from 1 to 1000"),
            ("resources", json!({"cpu_millis": 10u64.pow(18)}), "any machine"),
            ("image", json!("-x"), "not a valid image reference"),
            ("command", json!(""), "`command` is empty"),
            ("ports", json!([0]), "`ports` is 0"),
            ("spread", json!("a b"), "key of a label"),
            ("update", json!({"max_parallel": 0}), "`update.max_parallel` is 0"),
            ("update", json!({"deadline_seconds": 5}), "longer than"),
            ("health", json!({"kind": "exec"}), "needs `command`"),
            ("health", json!({"kind": "tcp"}), "needs `port`"),
            (
                "health",
                json!({"kind": "http", "port": 1, "path": "/\r\nA: b"}),
                "`health.path`",
            ),
            (
                "secrets",
                json!([{"name": "s", "env": "A=B"}]),
                "not a valid environment variable name",
            ),
            (
                "secrets",
                json!([{"name": "s", "env": "A", "on_change": "file"}]),
                "only a restart",
            ),
        ] {
            let spec = json!({"name": "a", "command": "x", field: value});
            let spec: AgentSpec = serde_json::from_value(spec).unwrap();
            let error = spec.check().unwrap_err().to_string();
            assert!(error.contains(told), "{field}: {error}");
        }
    }
}
