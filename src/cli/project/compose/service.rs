//! Translates one Compose service to the fields of an agent's spec.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use serde_json::{Value, json};

use super::{
    health::{health, seconds},
    keys::{
        Keys, SERVICE,
        Severity::{Invalid, Unsupported, Warning},
        scalar,
    },
    mounts, network,
    paths::Copied,
    relations, secrets,
    values::{boolean, count, cpus, list, pairs, texts, words},
};
use crate::{
    model::{ContainerSpec, MAX_REPLICAS, Name, Readiness, UPLOAD_REGISTRY},
    project::{
        directory::recipe::Recipe,
        spec::{
            documents::COMPOSE_EXTENSION,
            env_file::{self, Syntax},
            forms,
            variables::{Pairs, Variables},
        },
    },
    terminal::{error::CliError, units::size},
};

pub(crate) use crate::model::hub::PROJECT_LABEL;

/// The context that all services of a project share.
pub(super) struct Project<'a> {
    pub name: Name,
    /// Relative paths start here.
    pub directory: &'a Path,
    pub service_count: usize,
    /// The top-level `volumes`, `networks`, `secrets` and `configs`.
    pub definitions: Value,
    pub variables: &'a mut Variables,
}

/// How a service's image is built.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Build {
    pub context: PathBuf,
    pub recipe: Recipe,
}

/// The parts of a service whose translation depends on the other services or on the cluster.
pub(super) struct Request {
    pub container: ContainerSpec,
    /// The `container` of its `x-quorate`.
    pub overrides: Option<Value>,
    pub image: Option<String>,
    pub build: Option<Build>,
    /// Its `USER[:GROUP]`.
    pub user: Option<String>,
    pub files: Vec<Copied>,
    /// The directories that are the first content of volumes.
    pub seeds: Vec<Copied>,
    /// The paths that must not be copied as part of a directory: secrets, and directories that became volumes.
    pub withheld: Vec<PathBuf>,
    /// The volumes that take the place of directories.
    pub stand_ins: Vec<String>,
    /// Whether the project has no other service.
    pub is_alone: bool,
    pub secret_values: BTreeMap<Name, Bytes>,
    pub depends_on: BTreeMap<String, Readiness>,
    /// Other services, each with a further name for it.
    pub links: Vec<(String, String)>,
    /// Whether another service waits for it to be healthy.
    pub needs_health: bool,
}

/// The fields of a service's agent, those of its `x-quorate`, and the rest of it.
pub(super) type Translated = (Value, Value, Request);

/// Translates a service. It is `None` if it has no replicas.
pub(super) fn translate(
    project: &mut Project<'_>,
    service: &str,
    mut keys: Keys<'_>,
) -> Result<Option<Translated>, CliError> {
    let replicas = keys.either(["scale", "deploy.replicas"], count);
    if replicas == Some(0) {
        let text = "is 0, but an existing agent would keep running; remove the service, and stop its agent with `quorate agent stop`";
        keys.note(Unsupported, "deploy.replicas", text);
        return Ok(None);
    }
    let extension = keys.read(COMPOSE_EXTENSION, |mut fields| {
        if !fields.is_object() {
            return Err("expected a map with fields of an agent's spec".into());
        }
        forms::normalize(&mut fields).map(|()| fields)
    });
    let mut extension = extension.unwrap_or_else(|| json!({}));
    let name = format!("{}-{}", project.name, service.to_ascii_lowercase());
    if let (Err(why), None) = (name.parse::<Name>(), extension.get("name")) {
        let text = format!("{why}; rename the service, or pass another --project-name");
        keys.note(Invalid, "name", &text);
    }
    let mut request = Request {
        container: ContainerSpec::of_project(project.name.clone()),
        overrides: extension
            .as_object_mut()
            .and_then(|fields| fields.remove("container")),
        image: keys.text("image"),
        build: build(project, &mut keys),
        user: keys.text("user"),
        files: Vec::new(),
        withheld: Vec::new(),
        stand_ins: Vec::new(),
        seeds: Vec::new(),
        is_alone: project.service_count == 1,
        secret_values: BTreeMap::new(),
        depends_on: BTreeMap::new(),
        links: Vec::new(),
        needs_health: false,
    };
    if request.image.is_none() && request.build.is_none() {
        keys.note(
            Invalid,
            "image",
            "is missing; name an image that the engine can pull, or add a `build` with a local context",
        );
    }
    let image = request.image.clone().unwrap_or_else(|| UPLOAD_REGISTRY.into());
    secrets::translate(project, &mut keys, &mut request);
    mounts::translate(project, &image, &mut keys, &mut request);
    relations::read(&mut keys, &mut request);
    let container = &mut request.container;
    network::names(project, service, &mut keys, container);
    container.privileged = keys.parse("privileged", boolean).unwrap_or_default();
    container.cap_add = keys.read("cap_add", texts).unwrap_or_default();
    container.shm_bytes = keys.parse("shm_size", size).unwrap_or_default();
    let user = request.user.as_ref().and_then(|text| text.split(':').next());
    let mut spec = json!({
        "name": name,
        "image": image,
        "replicas": replicas,
        "env": environment(project, &mut keys)?,
        "labels": labels(&project.name, &mut keys),
        "working_dir": keys.text("working_dir"),
        "user": user.filter(|user| !user.is_empty()),
        "resources": resources(&mut keys),
        "health": health(&mut keys),
        "restart": restart(&mut keys),
        "stop_signal": keys.text("stop_signal"),
        "stop_grace_seconds": seconds(&mut keys, "stop_grace_period"),
        "ports": network::ports(&mut keys, &mut container.publish),
        "update": update(&mut keys),
    });
    let (command, args) = program(&mut keys);
    (spec["command"], spec["args"]) = (json!(command), json!(args));
    accept_defaults(&mut keys);
    keys.finish(SERVICE);
    Ok(Some((spec, extension, request)))
}

/// Reads `build`, which is a context or a map.
fn build(project: &Project<'_>, keys: &mut Keys<'_>) -> Option<Build> {
    let context = match keys.peek("build") {
        Value::Object(_) => keys.text("build.context").unwrap_or_else(|| ".".into()),
        _ => keys.text("build")?,
    };
    if context.contains("://") || context.starts_with("git@") {
        keys.take("build");
        keys.note(
            Warning,
            "build",
            "a remote context is not built; clone it, and name its directory",
        );
        return None;
    }
    let mut recipe = Recipe::default();
    recipe.file = keys.text("build.dockerfile").map_or(recipe.file, PathBuf::from);
    recipe.target = keys.text("build.target");
    recipe.platform = keys.text("platform").filter(|platform| !platform.is_empty());
    for (name, value) in keys.read("build.args", pairs).unwrap_or_default() {
        let value = scalar(&value)
            .ok()
            .or_else(|| project.variables.get(&name).map(str::to_owned));
        recipe.args.extend(value.map(|value| (name, value)));
    }
    let context = project.directory.join(context).components().collect();
    Some(Build { context, recipe })
}

/// Removes the keys that ask for what Quorate does anyway.
fn accept_defaults(keys: &mut Keys<'_>) {
    // The runner reaps orphans and forwards signals.
    keys.take("init");
    for (key, default) in [
        ("network_mode", json!("bridge")),
        ("deploy.mode", json!("replicated")),
        ("deploy.update_config.order", json!("stop-first")),
        ("pull_policy", json!("missing")),
        ("pull_policy", json!("if_not_present")),
    ] {
        if *keys.peek(key) == default {
            keys.take(key);
        }
    }
}

/// The spec's `command` and `args`. Without a command, the image's entry point runs.
fn program(keys: &mut Keys<'_>) -> (Option<String>, Vec<String>) {
    let (entrypoint, command) = (keys.read("entrypoint", words), keys.read("command", words));
    let Some(entrypoint) = entrypoint else {
        if command.as_ref().is_some_and(Vec::is_empty) {
            let text = "is empty, so the image's CMD is used; set `entrypoint` to run without it";
            keys.note(Warning, "command", text);
        }
        return (None, command.unwrap_or_default());
    };
    let mut all = entrypoint.into_iter().chain(command.into_iter().flatten());
    let program = all.next();
    if program.is_none() {
        keys.note(
            Invalid,
            "entrypoint",
            "is empty, so there is nothing to run; set `command`",
        );
    }
    (program, all.collect())
}

/// `environment` on top of the files of `env_file`, in their order.
fn environment(project: &mut Project<'_>, keys: &mut Keys<'_>) -> Result<Pairs, CliError> {
    let mut all = Pairs::new();
    let files = keys.read("env_file", |files| {
        let each = list(files)
            .into_iter()
            .map(|entry| file_to_read(project.directory, &entry));
        each.collect::<Result<Vec<_>, _>>()
    });
    for (path, syntax) in files.into_iter().flatten().flatten() {
        env_file::read(&path, syntax, project.variables, &mut all)?;
    }
    for (name, value) in keys.read("environment", pairs).unwrap_or_default() {
        match value.as_str().or_else(|| project.variables.get(&name)) {
            Some(value) => all.insert(name, value.to_owned()),
            None => all.remove(&name),
        };
    }
    Ok(all)
}

/// An entry of `env_file`, unless it is optional and missing.
fn file_to_read(directory: &Path, entry: &Value) -> Result<Option<(PathBuf, Syntax)>, String> {
    let mut fields = entry.as_object().into_iter().flatten();
    if let Some((key, _)) = fields.find(|(key, _)| !["path", "required", "format"].contains(&key.as_str())) {
        return Err(format!(
            "unknown key `{key}`; an entry has `path`, `required` and `format`"
        ));
    }
    let path = directory.join(scalar(entry.get("path").unwrap_or(entry))?);
    let is_required = entry
        .get("required")
        .map_or(Ok(true), |value| boolean(&scalar(value)?))?;
    let syntax = match entry["format"].as_str() {
        None => Syntax::Interpolated,
        Some("raw") => Syntax::Raw,
        Some(other) => return Err(format!("unknown format `{other}`; use `raw` or omit it")),
    };
    let is_missing = matches!(path.try_exists(), Ok(false));
    Ok((is_required || !is_missing).then_some((path, syntax)))
}

fn labels(project: &str, keys: &mut Keys<'_>) -> Pairs {
    let given = keys.read("labels", pairs).into_iter().flatten();
    let given = given.map(|(key, value)| (key, value.as_str().unwrap_or_default().to_owned()));
    given
        .chain([(PROJECT_LABEL.to_owned(), project.to_owned())])
        .collect()
}

/// An agent has one figure for each resource, which is both its limit and its reservation.
fn resources(keys: &mut Keys<'_>) -> Value {
    let cpu = keys.either(["cpus", "deploy.resources.limits.cpus"], cpus);
    let memory = keys.either(["mem_limit", "deploy.resources.limits.memory"], size);
    let (cpu_key, memory_key) = (
        "deploy.resources.reservations.cpus",
        "deploy.resources.reservations.memory",
    );
    let written_key = if keys.peek("mem_reservation").is_null() {
        memory_key
    } else {
        "mem_reservation"
    };
    for (key, reserved, limit) in [
        (cpu_key, keys.parse(cpu_key, cpus), cpu),
        (
            written_key,
            keys.either(["mem_reservation", memory_key], size),
            memory,
        ),
    ] {
        if reserved.is_some_and(|reserved| reserved > 0) && reserved != limit {
            keys.note(
                Warning,
                key,
                "Quorate reserves exactly the limit; set the limit to what the service needs",
            );
        }
    }
    json!({"cpu_millis": cpu, "memory_bytes": memory})
}

fn restart(keys: &mut Keys<'_>) -> &'static str {
    let has_attempts = keys
        .peek("restart")
        .as_str()
        .is_some_and(|text| text.starts_with("on-failure:"));
    if has_attempts {
        let text = "the number of attempts is ignored, because Quorate detects crash loops itself; write `on-failure`";
        keys.note(Warning, "restart", text);
    }
    let plain = keys.parse("restart", |text| match text {
        "no" | "false" => Ok("never"),
        "always" | "unless-stopped" => Ok("always"),
        _ if has_attempts || text == "on-failure" => Ok("on_failure"),
        _ => Err(format!(
            "`{text}` is not one of no, always, on-failure and unless-stopped"
        )),
    });
    let has_policy = keys.peek("deploy.restart_policy").is_object();
    let condition = keys.parse("deploy.restart_policy.condition", |text| match text {
        "none" => Ok("never"),
        "any" => Ok("always"),
        "on-failure" => Ok("on_failure"),
        _ => Err(format!("`{text}` is not one of none, on-failure and any")),
    });
    condition
        .or(has_policy.then_some("always"))
        .or(plain)
        .unwrap_or("never")
}

fn update(keys: &mut Keys<'_>) -> Option<Value> {
    let action_key = "deploy.update_config.failure_action";
    let on_failure = match keys.peek(action_key).as_str() {
        Some("rollback") => Some("revert"),
        Some("pause") => Some("pause"),
        _ => None,
    };
    if on_failure.is_some() {
        keys.take(action_key);
    }
    // 0 means all at once.
    let parallel = keys.parse("deploy.update_config.parallelism", count);
    let parallel = parallel.map(|count| if count == 0 { MAX_REPLICAS.into() } else { count });
    let settle = seconds(keys, "deploy.update_config.monitor");
    (on_failure.is_some() || parallel.or(settle).is_some())
        .then(|| json!({"max_parallel": parallel, "settle_seconds": settle, "on_failure": on_failure}))
}
