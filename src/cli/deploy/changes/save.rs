//! Saves the flags of a deployment in `quorate.toml`, for `--save`.
//!
//! The file is edited line by line, which keeps its comments. The result is parsed again, and is written only if it has exactly
//! the intended settings.

use std::{fs, io, path::Path};

use serde_json::{Map, Value, json};

use crate::{
    CliError,
    deploy::DeployArgs,
    model::text::escaped,
    project::{
        directory::{PROJECT_FILE, Project},
        spec::{forms, merge},
    },
};

/// A variable probably holds a credential if a word of its name ends in one of these.
const CREDENTIAL_WORDS: &str = "KEY KEYS TOKEN SECRET PASSWORD PASSWD PASS PASSPHRASE PWD CREDENTIALS DSN";

/// The new text of a project file.
#[derive(Debug)]
pub(in crate::deploy) struct Edit {
    /// The lines that are added or replaced, with credentials hidden.
    pub lines: Vec<String>,
    /// `None` if the file has a form that cannot be edited safely.
    pub text: Option<String>,
}

fn settings(text: &str) -> Option<Value> {
    let mut settings = json!(toml::from_str::<toml::Table>(text).ok()?);
    forms::normalize(&mut settings).ok().map(|()| settings)
}

fn is_credential(name: &str, value: &str) -> bool {
    let is_telling = |word: &str| CREDENTIAL_WORDS.split(' ').any(|end| word.ends_with(end));
    let authority = value
        .split_once("://")
        .and_then(|(_, rest)| rest.split('/').next());
    name.to_ascii_uppercase().split('_').any(is_telling) || authority.is_some_and(|part| part.contains('@'))
}

/// The variables in `env` that look like credentials.
fn credentials(settings: &Value) -> Vec<String> {
    let all = settings["env"].as_object().into_iter().flatten();
    let found = all.filter(|(name, value)| value.as_str().is_some_and(|value| is_credential(name, value)));
    found.map(|(name, _)| name.clone()).collect()
}

/// Recommends a secret for each credential in a patch.
fn recommend_secrets(patch: &Value) {
    for name in credentials(patch) {
        let secret = name.trim_matches('_').to_ascii_lowercase().replace('_', "-");
        let warning = format!(
            "{name} looks like a credential, and --save writes it to {PROJECT_FILE} as plain text; delete it there, store it with \
             `quorate secret put {secret}`, and deploy with `--secret {secret}={name} --save`"
        );
        eprintln!("warning: {}", escaped(&warning));
    }
}

/// Applies merge patches to the text of a project file.
pub(in crate::deploy) fn edit(text: &str, patches: &[Value]) -> Option<Edit> {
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
    let (mut lines, mut shown) = (Vec::new(), wanted.clone());
    for name in credentials(&wanted) {
        shown["env"][name] = "(hidden)".into();
    }
    for key in keys {
        let line = |settings: &Value| {
            let value = toml::Value::try_from(settings.get(key)?).ok()?;
            Some(format!("{key} = {value}"))
        };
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
        all.splice(place, line(&wanted));
        lines.extend(line(&shown));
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
pub(in crate::deploy) fn check(args: &DeployArgs, project: &Project) -> Result<(), CliError> {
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

/// Saves the flags, if `--save` asks for that.
pub(in crate::deploy) fn write(args: &DeployArgs, project: &Project) -> Result<(), CliError> {
    if !args.save {
        return Ok(());
    }
    let path = project.location.root.join(PROJECT_FILE);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| unsaved(&path, &error.to_string()))?,
    };
    let patches = args.lasting_flags(project.spec.contains_key("health"))?;
    patches.iter().for_each(recommend_secrets);
    let Some(Edit { lines, text }) = edit(&text, &patches).filter(|edit| !edit.lines.is_empty()) else {
        return Ok(());
    };
    let text = text.ok_or_else(|| unsaved(&path, "it sets one of the flags' fields in another form"))?;
    fs::write(&path, text).map_err(|error| unsaved(&path, &error.to_string()))?;
    eprintln!("saved in {}:", escaped(&path.to_string_lossy()));
    lines.iter().for_each(|line| eprintln!("  {}", escaped(line)));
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
