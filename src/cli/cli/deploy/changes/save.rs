//! Saves the flags of a deployment in `quorate.toml`, so that the next deployment keeps them.
//!
//! The file is edited line by line, which keeps its comments. The result is parsed again, and is written only if it has exactly
//! the intended settings.

use std::{fs, io, path::Path};

use serde_json::{Map, Value, json};

use crate::{
    cli::{
        CliError,
        args::confirm::{agreed, can_ask},
        deploy::DeployArgs,
    },
    model::text::escaped,
    project::{
        directory::{PROJECT_FILE, Project},
        spec::{forms, merge},
    },
};

/// The new text of a project file.
#[derive(Debug)]
pub(in crate::cli::deploy) struct Edit {
    /// The lines that are added or replaced.
    pub lines: Vec<String>,
    /// `None` if the file has a form that cannot be edited safely.
    pub text: Option<String>,
}

fn settings(text: &str) -> Option<Value> {
    let mut settings = json!(toml::from_str::<toml::Table>(text).ok()?);
    forms::normalize(&mut settings).ok().map(|()| settings)
}

/// Applies merge patches to the text of a project file.
pub(in crate::cli::deploy) fn edit(text: &str, patches: &[Value]) -> Option<Edit> {
    let before = settings(text)?;
    let mut wanted = before.clone();
    patches.iter().for_each(|patch| merge(&mut wanted, patch));
    let mut keys: Vec<_> = patches
        .iter()
        .filter_map(Value::as_object)
        .flat_map(Map::keys)
        .collect();
    keys.sort_unstable();
    keys.dedup();
    keys.retain(|key| before[key.as_str()] != wanted[key.as_str()]);
    // A `command` may include the arguments, so the two are replaced together.
    let both = ["command".to_owned(), "args".to_owned()];
    if keys.iter().any(|key| both.contains(key)) {
        keys.retain(|key| !both.contains(key));
        keys.splice(..0, &both);
    }
    let mut all: Vec<_> = text.lines().map(str::to_owned).collect();
    let mut lines = Vec::new();
    for key in keys {
        let value = wanted
            .get(key)
            .and_then(|value| toml::Value::try_from(value).ok());
        let line = value.map(|value| format!("{key} = {value}"));
        let tables = all
            .iter()
            .position(|line| line.starts_with('['))
            .unwrap_or(all.len());
        let sets_key = |line: &String| line.split('=').next().is_some_and(|name| name.trim() == key);
        let end = all[..tables]
            .iter()
            .rposition(|line| !line.is_empty() && !line.starts_with('#'));
        let end = end.map_or(0, |last| last + 1);
        let place = all[..tables]
            .iter()
            .position(sets_key)
            .map_or(end..end, |at| at..at + 1);
        all.splice(place, line.clone());
        lines.extend(line);
    }
    let text = Some(all.join("\n") + "\n").filter(|text| settings(text).as_ref() == Some(&wanted));
    Some(Edit { lines, text })
}

impl DeployArgs {
    /// The flags as patches of a spec. The variables of `--env-file` are left out, because that file is often a private one.
    fn lasting_flags(&self, has_health: bool) -> Result<Vec<Value>, CliError> {
        let mut patches = self.spec.flags()?;
        patches.extend(self.name.iter().map(|name| json!({"name": name})));
        if let Some(port) = self.port {
            let has_health = has_health || patches.iter().any(|patch| patch.get("health").is_some());
            patches.push(json!({"ports": [port]}));
            patches.extend((!has_health).then(|| json!({"health": {"kind": "tcp", "port": port}})));
        }
        Ok(patches)
    }
}

/// Whether the project has one agent, and its settings are in `quorate.toml` or nowhere.
fn can_save(project: &Project) -> bool {
    project.location.script.is_none()
        && project.location.file.is_none()
        && project.settings.agents.is_none()
        && project
            .source
            .as_deref()
            .is_none_or(|source| source == PROJECT_FILE)
}

/// Rejects `--save` before anything is deployed, if it cannot work.
pub(in crate::cli::deploy) fn check(args: &DeployArgs, project: &Project) -> Result<(), CliError> {
    if args.save && !can_save(project) {
        return Err(CliError::usage(
            format!(
                "--save needs a project directory with one agent, whose settings are in {PROJECT_FILE} or nowhere"
            ),
            "write the settings into the project's file yourself",
        ));
    }
    Ok(())
}

/// Saves the flags with `--save`, and otherwise offers that on a terminal.
pub(in crate::cli::deploy) fn offer(args: &DeployArgs, project: &Project) -> Result<(), CliError> {
    let asks = can_ask() && !args.confirm.yes && !args.watch && !args.dry_run;
    if !can_save(project) || !(args.save || asks) {
        return Ok(());
    }
    let path = project.location.root.join(PROJECT_FILE);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| unsaved(&path, &error.to_string()))?,
    };
    let patches = args.lasting_flags(project.spec.contains_key("health"))?;
    let Some(Edit { lines, text }) = edit(&text, &patches).filter(|edit| !edit.lines.is_empty()) else {
        return Ok(());
    };
    eprintln!("the next deployment keeps these settings only if they are in {PROJECT_FILE}:");
    lines.iter().for_each(|line| eprintln!("  {}", escaped(line)));
    match text {
        Some(text) if args.save || agreed("Save them?") => {
            fs::write(&path, text).map_err(|error| unsaved(&path, &error.to_string()))?;
            eprintln!("saved them in {}", escaped(&path.to_string_lossy()));
        }
        None if args.save => return Err(unsaved(&path, "it sets one of them in another form")),
        _ => {}
    }
    Ok(())
}

fn unsaved(path: &Path, why: &str) -> CliError {
    CliError::local(
        format!(
            "the deployment succeeded, but {} was not changed: {why}",
            path.display()
        ),
        "write the settings into the file yourself",
    )
}
