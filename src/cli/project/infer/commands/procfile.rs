//! Reads a `Procfile`, whose lines have the form `TYPE: COMMAND`.

use std::collections::BTreeMap;

use super::{Command, Listens, frameworks, node, platforms, shell};
use crate::{model::ExposeProtocol, project::infer::Sources, terminal::error::CliError};

/// A type with one of these in its name is started by default. Heroku starts only `web`, so a `Procfile` may also list commands
/// that must not run unasked, such as `reset` or `console`.
const SERVICES: [&str; 9] = [
    "worker",
    "clock",
    "beat",
    "scheduler",
    "cron",
    "celery",
    "queue",
    "consumer",
    "bot",
];

/// The servers that the launcher can start with their own arguments.
const SERVERS: [&str; 3] = ["gunicorn ", "uvicorn ", "streamlit "];

const MAX_TYPES: usize = 32;

#[derive(Default)]
pub(super) struct Procfile {
    /// `web`, or else the first type that is started.
    pub main: Option<Command>,
    pub others: Vec<(String, Command)>,
    pub skipped: Vec<String>,
    pub release: Option<Command>,
    pub env: BTreeMap<String, String>,
    pub generated: Vec<String>,
}

/// As on Heroku, other lines are ignored, and a later entry replaces an earlier one of its type.
fn entries(text: &str) -> Result<Vec<(&str, &str)>, CliError> {
    let mut found: Vec<(&str, &str)> = Vec::new();
    let is_type = |kind: &str| {
        !kind.is_empty()
            && kind
                .chars()
                .all(|one| one.is_ascii_alphanumeric() || "-_".contains(one))
    };
    for line in text.trim_start_matches('\u{feff}').lines() {
        let entry = line
            .split_once(':')
            .map(|(kind, line)| (kind.trim(), line.trim()));
        if let Some((kind, line)) = entry.filter(|(kind, line)| is_type(kind) && !line.is_empty()) {
            found.retain(|(known, _)| *known != kind);
            found.push((kind, line));
        }
        if found.len() > MAX_TYPES {
            let what = format!("the Procfile has more than {MAX_TYPES} process types");
            return Err(CliError::usage(what, "remove some of them"));
        }
    }
    Ok(found)
}

/// `selected` is the `processes` setting.
pub(super) fn read(sources: &Sources<'_>, selected: Option<&[String]>) -> Result<Procfile, CliError> {
    let text = sources.manifest("Procfile");
    let mut entries = entries(&text)?;
    let service = entries.is_empty().then(|| platforms::service(sources)).flatten();
    entries.extend(service.as_ref().map(|service| ("web", service.start())));
    let release = entries.iter().position(|(kind, _)| *kind == "release");
    let release = release.map(|at| entries.remove(at).1.to_owned());
    let release = release.or_else(|| service.as_ref()?.release());
    let is_listed = |name: &&String| entries.iter().any(|(kind, _)| *kind == name.as_str());
    if let Some(unknown) = selected.into_iter().flatten().find(|name| !is_listed(name)) {
        return Err(CliError::usage(
            format!("`processes` lists `{unknown}`, which is not a process type of the Procfile"),
            "correct the entry, or remove it",
        ));
    }
    let is_started = |(kind, _): &&(&str, &str)| {
        *kind == "web"
            || selected.map_or_else(
                || SERVICES.iter().any(|word| kind.contains(word)),
                |names| names.iter().any(|name| name == kind),
            )
    };
    let (mut started, skipped): (Vec<_>, Vec<_>) = entries.iter().partition(is_started);
    started.sort_by_key(|(kind, _): &(&str, &str)| *kind != "web");
    let mut others = Vec::new();
    for (kind, line) in started {
        let command = match kind {
            "web" => web(sources, line),
            _ => Command::of_line(line),
        };
        if command.interpreter == Some("node") {
            sources.check_node_modules()?;
        }
        others.push((kind.to_owned(), node::with_local_programs(sources, command)));
    }
    Ok(Procfile {
        env: service.as_ref().map(platforms::Service::env).unwrap_or_default(),
        generated: service
            .as_ref()
            .map(platforms::Service::generated)
            .unwrap_or_default(),
        main: (!others.is_empty()).then(|| others.remove(0).1),
        others,
        skipped: skipped
            .into_iter()
            .map(|(kind, _): (&str, &str)| kind.to_owned())
            .collect(),
        release: release.map(|line| node::with_local_programs(sources, Command::of_line(&line))),
    })
}

fn web(sources: &Sources<'_>, line: &str) -> Command {
    let script = |command: &str| {
        let file = command
            .trim()
            .strip_prefix("python3 ")
            .or(command.strip_prefix("python "))?;
        Some((file.to_owned(), sources.text(file)?))
    };
    let command = shell::command(line, |command| {
        let server = command.strip_prefix("python3 -m ").unwrap_or(command);
        if SERVERS.iter().any(|name| server.starts_with(name)) {
            return Some(server.to_owned());
        }
        let (file, code) = script(command)?;
        frameworks::is_gradio(&code).then(|| format!("gradio {file}"))
    });
    let is_gradio = command.words.join(" ").contains("serve.py gradio ");
    let protocol = match script(line).is_some_and(|(_, code)| frameworks::is_mcp(&code)) {
        true => ExposeProtocol::Mcp,
        false => ExposeProtocol::Http,
    };
    let listens = match shell::fixed_port(line).or_else(|| configured_port(sources, line)) {
        _ if is_gradio && command.words[0] != "sh" => Listens::OnOption,
        Some(port) => Listens::On(port),
        None => Listens::OnVariable,
    };
    Command {
        needs_affinity: is_gradio || line.contains("streamlit run "),
        ..command.serving(protocol, listens)
    }
}

/// The fixed port in gunicorn's configuration file, unless the command line has an address of its own.
fn configured_port(sources: &Sources<'_>, line: &str) -> Option<u16> {
    let words: Vec<_> = line.split([' ', '=']).collect();
    if !words.contains(&"gunicorn") || words.contains(&"-b") || words.contains(&"--bind") {
        return None;
    }
    let named = words.windows(2).find(|pair| matches!(pair[0], "-c" | "--config"));
    let file = named.map_or("gunicorn.conf.py", |pair| pair[1]);
    let code = sources.text(file.trim_start_matches("./"))?;
    let value = |line: &str| {
        Some(
            line.strip_prefix("bind")?
                .trim_start()
                .strip_prefix('=')?
                .to_owned(),
        )
    };
    let address = code
        .lines()
        .find_map(value)
        .filter(|address| !address.contains('('))?;
    let port = address
        .rsplit_once(':')?
        .1
        .trim_end_matches(['"', '\'', ']', ' ']);
    port.parse().ok().filter(|port| *port > 0)
}
