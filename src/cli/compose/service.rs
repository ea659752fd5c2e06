//! Translates one Compose service to the fields of an agent's spec.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::{
    env_file::{self, Syntax},
    keys::{
        Keys, NO_NETWORK, SERVICE,
        Severity::{Invalid, Unsupported, Warning},
        scalar,
    },
    values::{boolean, count, cpus, duration, list, pairs, port, words},
    variables::{Pairs, Variables},
};
use crate::{
    cli::{
        CliError,
        agents::{documents::COMPOSE_EXTENSION, forms},
        args::units::size,
    },
    model::{MAX_REPLICAS, Name},
};

/// The label that holds the name of an agent's project.
const PROJECT_LABEL: &str = "compose.project";

/// Docker's default for both the interval and the timeout of a health check.
const CHECK_SECONDS: u64 = 30;

/// The most ports of a service, as in an agent's spec.
const MAX_PORTS: usize = 32;

/// The context that all services of a project share.
pub(super) struct Project<'a> {
    pub name: String,
    /// Relative paths start here.
    pub directory: &'a Path,
    pub services: Vec<String>,
    pub variables: &'a mut Variables,
}

/// Returns the fields of the service's agent and those of its `x-quorate`, or `None` if it has no replicas.
pub(super) fn translate(
    project: &mut Project<'_>,
    service: &str,
    mut keys: Keys<'_>,
) -> Result<Option<[Value; 2]>, CliError> {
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
    let extension = extension.unwrap_or_else(|| json!({}));
    let name = format!("{}-{}", project.name, service.to_ascii_lowercase());
    if let (Err(why), None) = (name.parse::<Name>(), extension.get("name")) {
        let text = format!("{why}; rename the service, or pass another --project-name");
        keys.note(Invalid, "name", &text);
    }
    let image = keys.text("image");
    if image.is_none() {
        let text =
            "is missing; name an image that the engine can pull, or upload the code with `quorate deploy`";
        keys.note(Invalid, "image", text);
    }
    let mut spec = json!({
        "name": name,
        "image": image,
        "replicas": replicas,
        "env": environment(project, service, &mut keys)?,
        "labels": labels(&project.name, &mut keys),
        "working_dir": keys.text("working_dir"),
        "user": user(&mut keys),
        "resources": resources(&mut keys),
        "health": health(&mut keys),
        "restart": restart(&mut keys),
        "stop_signal": keys.text("stop_signal"),
        "stop_grace_seconds": keys.parse("stop_grace_period", duration),
        "ports": ports(&mut keys),
        "update": update(&mut keys),
    });
    let (command, args) = program(&mut keys);
    (spec["command"], spec["args"]) = (json!(command), json!(args));
    accept_defaults(&mut keys);
    keys.finish(SERVICE);
    Ok(Some([spec, extension]))
}

/// Removes the keys that ask for what Quorate does anyway.
fn accept_defaults(keys: &mut Keys<'_>) {
    // The runner reaps orphans and forwards signals.
    keys.take("init");
    // `docker compose config` writes the default network into every service.
    for (key, default) in [
        ("networks", json!({"default": null})),
        ("networks", json!(["default"])),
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
fn environment(project: &mut Project<'_>, service: &str, keys: &mut Keys<'_>) -> Result<Pairs, CliError> {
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
    for (name, value) in &all {
        let mut others = project.services.iter().filter(|other| *other != service);
        if let Some(other) = others.find(|other| names_host(name, value, other)) {
            let text = format!("seems to refer to the service `{other}`, but {NO_NETWORK}");
            keys.note(Warning, &format!("environment.{name}"), &text);
        }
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

/// Whether a variable looks like `DB_HOST=db`, `db:5432` or `postgres://user@db/shop`.
fn names_host(variable: &str, value: &str, host: &str) -> bool {
    let is_host_variable = ["HOST", "ADDR", "SERVER"]
        .iter()
        .any(|word| variable.contains(word));
    value.match_indices(host).any(|(at, _)| {
        let (before, after) = (&value[..at], &value[at + host.len()..]);
        let has_port = after
            .strip_prefix(':')
            .is_some_and(|port| port.starts_with(|first: char| first.is_ascii_digit()));
        if before.is_empty() {
            has_port || (after.is_empty() && is_host_variable)
        } else {
            (before.ends_with("://") || before.ends_with('@'))
                && (has_port || after.is_empty() || after.starts_with('/'))
        }
    })
}

fn labels(project: &str, keys: &mut Keys<'_>) -> Pairs {
    let given = keys.read("labels", pairs).into_iter().flatten();
    let given = given.map(|(key, value)| (key, value.as_str().unwrap_or_default().to_owned()));
    given
        .chain([(PROJECT_LABEL.to_owned(), project.to_owned())])
        .collect()
}

fn user(keys: &mut Keys<'_>) -> Option<String> {
    let text = keys.text("user")?;
    let (user, group) = text.split_once(':').unwrap_or((&text, &text));
    if group != user {
        let text = "the group is not set; the agent gets the user's groups from the image, so add the user to it there";
        keys.note(Warning, "user", text);
    }
    Some(user.to_owned()).filter(|user| !user.is_empty())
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

fn health(keys: &mut Keys<'_>) -> Option<Value> {
    let is_disabled = keys.parse("healthcheck.disable", boolean) == Some(true);
    let command = keys.read("healthcheck.test", check_command);
    // In Docker, 0 selects the default.
    let mut positive =
        |key, parse: fn(&str) -> Result<u64, String>| keys.parse(key, parse).filter(|number| *number > 0);
    let interval = positive("healthcheck.interval", duration);
    let timeout = positive("healthcheck.timeout", duration);
    let retries = positive("healthcheck.retries", count);
    let grace = positive("healthcheck.start_period", duration);
    if is_disabled {
        return None;
    }
    if command.is_none() && interval.or(timeout).or(retries).or(grace).is_some() {
        keys.note(
            Warning,
            "healthcheck",
            "the image's HEALTHCHECK is not used; set `test`",
        );
    }
    Some(json!({
        "kind": "exec",
        "command": command.flatten()?,
        "interval_seconds": interval.unwrap_or(CHECK_SECONDS),
        "timeout_seconds": timeout.unwrap_or(CHECK_SECONDS),
        "failures": retries,
        "grace_seconds": grace,
    }))
}

/// The program and arguments of `healthcheck.test`, or `None` for `NONE`.
fn check_command(test: Value) -> Result<Option<Vec<String>>, String> {
    let shell = |script: String| Ok(Some(vec!["/bin/sh".into(), "-c".into(), script]));
    if !test.is_array() {
        return shell(scalar(&test)?);
    }
    match words(test)?.split_first() {
        Some((kind, _)) if kind == "NONE" => Ok(None),
        Some((kind, rest @ [_, ..])) if kind == "CMD" => Ok(Some(rest.to_vec())),
        Some((kind, rest @ [_, ..])) if kind == "CMD-SHELL" => shell(rest.join(" ")),
        _ => Err("write a command line, [CMD, PROGRAM, ...], [CMD-SHELL, SCRIPT] or [NONE]".into()),
    }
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

/// The TCP ports inside the container, in their order: the proxy uses the first.
fn ports(keys: &mut Keys<'_>) -> Vec<u16> {
    let mut all = Vec::new();
    for key in ["ports", "expose"] {
        let entries = keys.read(key, |entries| {
            list(entries).iter().map(port).collect::<Result<Vec<_>, _>>()
        });
        let entries = entries.unwrap_or_default();
        if key == "ports" && !entries.is_empty() {
            let text =
                "nothing is published on the host; use Quorate's proxy or `quorate agent port-forward`";
            keys.note(Warning, key, text);
        }
        if entries.iter().any(|entry| !entry.is_tcp) {
            keys.note(Warning, key, "only TCP is forwarded; remove the other entries");
        }
        for target in entries
            .into_iter()
            .filter(|entry| entry.is_tcp)
            .flat_map(|entry| entry.targets)
        {
            if all.contains(&target) {
                continue;
            }
            if all.len() == MAX_PORTS {
                let text = format!(
                    "only the first {MAX_PORTS} ports are declared; list those that the proxy needs first"
                );
                keys.note(Warning, key, &text);
                break;
            }
            all.push(target);
        }
    }
    all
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
    let settle = keys.parse("deploy.update_config.monitor", duration);
    (on_failure.is_some() || parallel.or(settle).is_some())
        .then(|| json!({"max_parallel": parallel, "settle_seconds": settle, "on_failure": on_failure}))
}
