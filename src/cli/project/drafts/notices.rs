//! The notices of a deployment about files, exposure and availability. They go to standard error.

use std::path::{Path, PathBuf};

use serde_json::json;

use super::{Draft, env_files};
use crate::{
    model::{AgentKind, AgentSpec, DisconnectPolicy, ExposeProtocol, text::escaped},
    project::{
        credentials::named,
        directory::{PROJECT_FILE, files::Listing},
        dockerfile::context::docker_rules,
        infer::{Sources, commands::platforms},
    },
};

/// The most files that a notice is about.
const NAMED_FILES: usize = 5;

/// The outermost bundled paths that `.dockerignore` lists. They are not left out, because an image often builds them itself.
pub(crate) fn ignored_by_docker(sources: &Sources<'_>) -> Vec<PathBuf> {
    let rules = docker_rules(&sources.manifest(".dockerignore"));
    let is_harmless = |path: &Path| {
        let name = path.to_string_lossy().to_ascii_lowercase();
        ["docker", "compose.y", "readme", "license", ".github"]
            .iter()
            .any(|word| name.contains(word))
    };
    let mut found: Vec<PathBuf> = Vec::new();
    for path in sources.own_files().filter(|path| !is_harmless(path)) {
        if rules.matched(path, false).is_ignore() {
            let listed = path
                .ancestors()
                .filter(|dir| *dir != Path::new("") && rules.matched(dir, true).is_ignore());
            found.push(listed.last().unwrap_or(path).to_owned());
        }
    }
    found.dedup();
    found
}

pub(crate) fn about_files(sources: &Sources<'_>) {
    // Before the command is inferred, because this may be why it cannot be.
    for warning in platforms::invalid_files(sources) {
        eprintln!("warning: {}", escaped(&warning));
    }
    let Listing { credentials, .. } = sources.listing;
    if !credentials.is_empty() {
        eprintln!(
            "left out possible credentials: {}; pass them with --secret, or list them in `include`",
            named(credentials)
        );
    }
    let ignored = ignored_by_docker(sources);
    if !ignored.is_empty() {
        eprintln!(
            "bundled although .dockerignore lists them: {}; list them in .quorateignore to leave them out",
            named(&ignored)
        );
    }
}

pub(crate) fn about_inference(draft: &Draft) {
    let spec = &draft.spec;
    for (field, value) in &draft.inferred {
        eprintln!("inferred {field}: {}", escaped(value));
    }
    if let Some(commands) = draft
        .commands
        .as_ref()
        .filter(|commands| !commands.skipped.is_empty())
    {
        eprintln!(
            "not started from the Procfile: {}; to start a type, list it in `processes` in quorate.toml",
            commands.skipped.join(", ")
        );
    }
    let has_variable = |arg: &String| arg.contains("$PORT") || arg.contains("${PORT");
    if spec.args.iter().any(has_variable) && !spec.command.ends_with("sh") {
        eprintln!(
            "warning: `$PORT` in the arguments is not expanded; run the command with `sh -c`, or put it in a Procfile"
        );
    }
}

/// Warnings about the settings that a `.env` file or a hosting platform would provide, and that a spec lacks.
pub(crate) fn missing_settings(
    sources: &Sources<'_>,
    draft: &Draft,
    built_script: Option<&str>,
) -> Vec<String> {
    let mut found = Vec::from_iter(env_files::outside_bundle(sources, draft));
    let uses_launcher = draft
        .commands
        .as_ref()
        .is_some_and(|all| all.main.uses_launcher());
    let mut unset = platforms::variables(sources);
    unset.retain(|name| !draft.sets_variable(name));
    if !unset.is_empty() {
        let names = unset.join(", ");
        found.push(format!(
            "render.yaml sets variables that the agent lacks: {names}; pass them with --env or --secret"
        ));
    }
    if let Some(steps) = platforms::skipped_build_steps(sources, built_script, uses_launcher)
        .filter(|_| !sources.dir.join(PROJECT_FILE).exists())
    {
        found.push(format!(
            "render.yaml builds with `{steps}`, which is not run; in quorate.toml, set `release` for steps that prepare a \
             database, and `build` for those that generate files"
        ));
    }
    found
}

/// The flag that makes a server reachable, if it is not exposed in a way that suits it.
pub(crate) fn exposure_hint(draft: &Draft) -> Option<String> {
    let (name, speaks) = (&draft.spec.name, draft.commands.as_ref()?.main.speaks?);
    let flag = format!("`--expose {}`", json!(speaks).as_str()?);
    match (draft.spec.exposed_as(), speaks) {
        _ if draft.spec.kind == AgentKind::Job => None,
        (None | Some(ExposeProtocol::Http | ExposeProtocol::Mcp), ExposeProtocol::McpStdio) => Some(format!(
            "agent {name} looks like an MCP server that uses standard input and output; deploy it with {flag}"
        )),
        (None, _) => Some(format!(
            "agent {name} has no URL; to give it one, deploy it with {flag}"
        )),
        (Some(_), _) => None,
    }
}

/// Django rejects the requests for a host that its settings do not list.
pub(crate) fn about_allowed_hosts(sources: &Sources<'_>, url: &str) {
    let host = url.split('/').nth(2).unwrap_or_default();
    let host = host.rsplit_once(':').map_or(host, |(host, _)| host);
    let is_settings = |path: &&Path| path.ends_with("settings.py") && path.iter().count() <= 4;
    for path in sources.own_files().filter(is_settings).take(NAMED_FILES) {
        let code = path
            .to_str()
            .and_then(|path| sources.text(path))
            .unwrap_or_default();
        let is_local = (matches!(host, "127.0.0.1" | "localhost") || host.ends_with(".localhost"))
            && code.contains("\nALLOWED_HOSTS = []")
            && code.contains("\nDEBUG = True");
        let is_allowed = is_local || [host, "'*'", "\"*\""].iter().any(|entry| code.contains(entry));
        if code.contains("ALLOWED_HOSTS") && !is_allowed {
            let path = path.to_string_lossy();
            eprintln!(
                "Django answers with status 400 unless ALLOWED_HOSTS in {} has \"{}\"",
                escaped(&path),
                escaped(host)
            );
        }
    }
}

/// A website without state has no reason to stop when the managers are unreachable.
pub(crate) fn availability_hint(spec: &AgentSpec) -> Option<String> {
    // An agent that asks for `sync` has files that matter, and cannot have `at_least_once`.
    let has_state = spec.checkpoint.is_some() || spec.keyed || spec.sync == Some(true);
    let is_website = spec.exposed_as() == Some(ExposeProtocol::Http);
    let files = if spec.keeps_files() {
        " --keep-files=false"
    } else {
        ""
    };
    (is_website && !has_state && spec.on_disconnect == DisconnectPolicy::Exclusive).then(|| {
        format!(
            "agent {} is exclusive, so it stops while the managers have no quorum; if it is stateless, deploy it with \
             --at-least-once{files} to keep it serving",
            spec.name
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_with_sync_is_not_advised_to_drop_its_files() {
        let hint = |sync: bool| {
            let fields = json!({"name": "web", "command": "serve", "expose": {}, "files": {}, "sync": sync});
            availability_hint(&serde_json::from_value(fields).unwrap())
        };
        assert!(
            hint(false)
                .unwrap()
                .contains("--at-least-once --keep-files=false")
        );
        assert_eq!(hint(true), None);
    }
}
