//! Accounts for every key of a Compose file.
//!
//! The translation removes each key that it reads. The remaining ones are reported, so no key is dropped silently.

use serde_json::Value;

use crate::{
    model::{nearest, text::escaped},
    terminal::error::CliError,
};

/// The consequence of a key that Quorate cannot honour.
#[derive(Clone, Copy)]
pub(super) enum Severity {
    /// The file is applied, with a warning.
    Warning,
    /// Ignoring the key could lose data, weaken isolation or run something else, so it takes `--ignore-unsupported`.
    Unsupported,
    /// The file is rejected.
    Invalid,
}

use Severity::{Invalid, Unsupported, Warning};

/// What to report about a key.
pub(super) type Finding = (Severity, String);

/// Keys, separated by spaces, with their severity and what to do instead.
type Advice = (&'static str, Severity, &'static str);

const RESOLVE_FIRST: &str =
    "other definitions are not loaded; run `docker compose config | quorate apply -f -`";

/// The top-level keys. Volumes, networks and the like are reported where a service uses them.
pub(super) const PROJECT: &[Advice] = &[("include", Unsupported, RESOLVE_FIRST)];

/// The keys of a service.
pub(super) const SERVICE: &[Advice] = &[
    ("extends", Unsupported, RESOLVE_FIRST),
    (
        "volumes_from volume_driver",
        Unsupported,
        "nothing is mounted; list a named volume in the `volumes` of each service",
    ),
    (
        "cap_drop security_opt read_only devices device_cgroup_rules group_add sysctls userns_mode ipc pid uts cgroup cgroup_parent runtime isolation credential_spec use_api_socket network_mode",
        Unsupported,
        "Quorate does not set this option; remove it, or start a container with this option and a runner, and deploy an agent to it",
    ),
    (
        "gpus deploy.resources.reservations.devices deploy.resources.reservations.generic_resources",
        Unsupported,
        "containers for an image get no devices; start a container with a GPU and a runner, and use `quorate agent deploy --gpus`",
    ),
    (
        "post_start pre_start pre_stop",
        Unsupported,
        "hooks are not run; move them into the entry point",
    ),
    (
        "provider models",
        Unsupported,
        "run the provider separately, and pass its address in `environment`",
    ),
    (
        "deploy.mode",
        Unsupported,
        "only `replicated` is supported; set `deploy.replicas`, or `x-quorate: {kind: job}` for a job",
    ),
    (
        "deploy.placement",
        Unsupported,
        "use `constraints`, `spread` or `anti_affinity` under `x-quorate`",
    ),
    (
        "label_file",
        Warning,
        "the file is not read; move the labels to `labels`",
    ),
    (
        "build.additional_contexts build.dockerfile_inline build.secrets build.ssh build.privileged build.entitlements build.network build.extra_hosts",
        Warning,
        "is not passed to `docker build`; if the build needs it, build and push `image` yourself",
    ),
    (
        "build.cache_from build.cache_to build.no_cache build.pull build.labels build.tags build.platforms build.shm_size build.ulimits build.isolation build.provenance build.sbom",
        Warning,
        "is not passed to `docker build`; remove the key",
    ),
    (
        "develop",
        Warning,
        "files are not watched; use `quorate deploy --watch`",
    ),
    (
        "external_links domainname mac_address deploy.endpoint_mode",
        Warning,
        "a service is reached by its name and its `networks.*.aliases`; remove the key",
    ),
    (
        "dns dns_opt dns_search",
        Warning,
        "the container uses its engine's DNS settings; configure the engine, or use `extra_hosts`",
    ),
    (
        "logging attach",
        Warning,
        "Quorate collects the output; read it with `quorate agent logs`",
    ),
    (
        "tty stdin_open",
        Warning,
        "an agent has no terminal or input; use `quorate agent exec -it`",
    ),
    (
        "platform pull_policy pull_refresh_after",
        Warning,
        "the engine pulls a missing image for its own platform; select a version with a new tag or a digest",
    ),
    (
        "annotations deploy.labels",
        Warning,
        "move these to the service's `labels`",
    ),
    (
        "storage_opt",
        Warning,
        "the engine's default applies; keep large files in a volume",
    ),
    (
        "cpu_count cpu_percent cpu_shares cpu_period cpu_quota cpu_rt_runtime cpu_rt_period cpuset blkio_config mem_swappiness memswap_limit oom_kill_disable oom_score_adj pids_limit ulimits deploy.resources.limits.pids",
        Warning,
        "only CPU and memory can be limited; use `cpus` and `mem_limit`",
    ),
    (
        "deploy.restart_policy.delay deploy.restart_policy.max_attempts deploy.restart_policy.window",
        Warning,
        "Quorate has its own restart delays and crash loop detection; remove the key",
    ),
    (
        "deploy.rollback_config deploy.update_config.delay deploy.update_config.max_failure_ratio deploy.update_config.order deploy.update_config.failure_action",
        Warning,
        "a rollout stops each replica before it starts the next, and reverts or pauses on failure; tune it with `update` under `x-quorate`",
    ),
    (
        "healthcheck.start_interval",
        Warning,
        "Quorate chooses how often to check a starting replica; remove the key",
    ),
];

/// The keys of a service whose own keys are read one by one.
const GROUPS: [&str; 8] = [
    "build",
    "healthcheck",
    "deploy",
    "deploy.resources",
    "deploy.resources.limits",
    "deploy.resources.reservations",
    "deploy.restart_policy",
    "deploy.update_config",
];

/// The findings about a project, each a line that starts with its key.
#[derive(Default)]
pub(super) struct Report {
    pub findings: Vec<(Severity, String)>,
}

impl Report {
    /// Adds a finding about a service's key.
    pub fn note(&mut self, severity: Severity, service: &str, key: &str, text: &str) {
        self.findings
            .push((severity, format!("services.{service}.{key}: {text}")));
    }

    /// Prints the warnings, and fails with all errors at once.
    pub fn conclude(self, source: &str, ignore_unsupported: bool) -> Result<(), CliError> {
        let mut errors = String::new();
        let mut next = "change these keys, or pass --ignore-unsupported to continue without them";
        for (severity, line) in &self.findings {
            let line = escaped(line);
            match (severity, ignore_unsupported) {
                (Warning, _) | (Unsupported, true) => eprintln!("warning: {line}"),
                (Unsupported, false) => errors += &format!("\n  {line}"),
                (Invalid, _) => {
                    errors += &format!("\n  {line}");
                    next = "fix these keys; nothing was changed";
                }
            }
        }
        if errors.is_empty() {
            return Ok(());
        }
        Err(CliError::usage(
            format!("{source} cannot be applied:{errors}"),
            next,
        ))
    }
}

/// The keys of a project or a service that have not been read yet. A key is a path such as `deploy.replicas`.
pub(super) struct Keys<'a> {
    unread: Value,
    /// The prefix of keys in findings, such as `services.web.`.
    prefix: String,
    /// The keys that were asked for, as suggestions for a misspelled one.
    known: Vec<&'static str>,
    report: &'a mut Report,
}

impl<'a> Keys<'a> {
    pub fn new(unread: Value, prefix: String, report: &'a mut Report) -> Self {
        Self {
            unread,
            prefix,
            known: Vec::new(),
            report,
        }
    }

    pub fn note(&mut self, severity: Severity, key: &str, text: &str) {
        self.report
            .findings
            .push((severity, format!("{}{key}: {text}", self.prefix)));
    }

    pub fn peek(&self, key: &str) -> &Value {
        key.split('.').fold(&self.unread, |value, part| &value[part])
    }

    /// Removes a key. Null counts as absent.
    pub fn take(&mut self, key: &'static str) -> Option<Value> {
        self.known.push(key);
        let mut parts = key.split('.');
        let last = parts.next_back()?;
        let parent = parts.try_fold(&mut self.unread, |value, part| value.get_mut(part))?;
        parent
            .as_object_mut()?
            .remove(last)
            .filter(|value| !value.is_null())
    }

    /// Removes and converts a key, and reports an invalid value.
    pub fn read<T>(
        &mut self,
        key: &'static str,
        convert: impl FnOnce(Value) -> Result<T, String>,
    ) -> Option<T> {
        let value = self.take(key)?;
        convert(value).map_err(|why| self.note(Invalid, key, &why)).ok()
    }

    /// The same for a single value. It is parsed from its text, because a variable turns a number into a string. An empty string,
    /// as from `${NAME:-}`, counts as absent.
    pub fn parse<T>(
        &mut self,
        key: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        let convert = |value: Value| match scalar(&value)?.as_str() {
            "" => Ok(None),
            text => parse(text).map(Some),
        };
        self.read(key, convert).flatten()
    }

    pub fn text(&mut self, key: &'static str) -> Option<String> {
        self.parse(key, |text| Ok(text.to_owned()))
    }

    /// Reads a setting that has two spellings, which must agree.
    pub fn either(&mut self, keys: [&'static str; 2], parse: fn(&str) -> Result<u64, String>) -> Option<u64> {
        let [first, second] = keys.map(|key| self.parse(key, parse));
        if first.zip(second).is_some_and(|(first, second)| first != second) {
            self.note(
                Invalid,
                keys[0],
                &format!("differs from `{}`; set only one of them", keys[1]),
            );
        }
        first.or(second)
    }

    /// Reports the keys that were not read.
    pub fn finish(mut self, advice: &[Advice]) {
        let unread = self.unread.take();
        self.report_unread("", &unread, advice);
    }

    fn report_unread(&mut self, group: &str, unread: &Value, advice: &[Advice]) {
        let fields = unread.as_object().into_iter().flatten();
        for (name, value) in fields.filter(|(name, _)| !name.starts_with("x-")) {
            let key = format!("{group}{name}");
            if let Some((_, severity, text)) = advice
                .iter()
                .find(|(keys, ..)| keys.split(' ').any(|one| one == key))
            {
                if !is_off(value) {
                    self.note(*severity, &key, text);
                }
            } else if !GROUPS.contains(&key.as_str()) {
                let advised = advice.iter().flat_map(|(keys, ..)| keys.split(' '));
                let known = advised.chain(self.known.iter().copied()).chain(GROUPS);
                let text = match nearest(name, known.filter_map(|known| known.strip_prefix(group))) {
                    Some(near) => format!("unknown key; did you mean `{near}`?"),
                    None => "unknown key; remove it, or start its name with `x-`".to_owned(),
                };
                self.note(Unsupported, &key, &text);
            } else if value.is_object() || value.is_null() {
                self.report_unread(&format!("{key}."), value, advice);
            } else {
                self.note(Invalid, &key, "expected a map");
            }
        }
    }
}

/// Whether a value asks for nothing, as in `privileged: false` or `volumes: []`.
fn is_off(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty() || text == "false",
        Value::Array(entries) => entries.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(true) | Value::Number(_) => false,
    }
}

/// The text of a string, a number or a boolean.
pub(super) fn scalar(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => Err("expected a string or a number".into()),
    }
}
