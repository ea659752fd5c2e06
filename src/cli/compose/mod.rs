//! Compose files for `quorate apply` and `quorate diff`, and the variables and environment files that spec files share with them.
//!
//! The files of one command form one project. Each is interpolated, then they are merged in order, and each service becomes the
//! spec of an agent named `PROJECT-SERVICE`. The cluster never sees the Compose file. Every key is either translated or reported.
//! `extends` and `include` are left to `docker compose config`.

pub(super) mod env_file;
mod keys;
mod service;
#[cfg(test)]
mod tests;
mod values;
pub(super) mod variables;

use std::path::{self, Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

use self::{
    keys::{Keys, PROJECT, Report, Severity, scalar},
    service::Project,
    variables::Variables,
};
use super::{CliError, agents::spec::Fields, args::input};
use crate::model::AgentSpec;

/// The options for Compose files.
#[derive(Debug, Default, Args)]
pub struct ComposeArgs {
    /// Prefix of the agents' names [default: $COMPOSE_PROJECT_NAME, the file's `name`, or its directory]
    #[arg(short, long, value_name = "NAME", help_heading = "Compose")]
    project_name: Option<String>,
    /// Include the services of this profile (repeatable) [default: $COMPOSE_PROFILES]
    #[arg(long, value_name = "NAME", help_heading = "Compose")]
    profile: Vec<String>,
    /// Warn about keys that Quorate cannot honour, such as `volumes`, instead of rejecting the file
    #[arg(long, help_heading = "Compose")]
    ignore_unsupported: bool,
}

/// Whether a document is a Compose file. A spec has neither of these fields.
pub(super) fn is_compose(document: &Value) -> bool {
    document.get("services").is_some()
        || (document["include"].is_array() && document.get("command").is_none())
}

/// The directory of a project, given its first file.
pub(super) fn directory(file: &Path) -> &Path {
    file.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

impl ComposeArgs {
    /// The agents of the project that these files describe. Warnings go to standard error.
    pub(super) fn agents(
        &self,
        files: Vec<(PathBuf, Value)>,
        variables: &mut Variables,
    ) -> Result<Vec<AgentSpec>, CliError> {
        let sources = Vec::from_iter(files.iter().map(|(path, _)| input::called(path))).join(" with ");
        let mut report = Report::default();
        let services = self.translate(files, variables, &mut report)?;
        report.conclude(&sources, self.ignore_unsupported)?;
        let spec = |(service, [translated, extension]): (String, [Value; 2])| {
            Fields::translated(translated, extension, format!("service {service} of {sources}"))?.named(None)
        };
        services.into_iter().map(spec).collect()
    }

    fn translate(
        &self,
        files: Vec<(PathBuf, Value)>,
        variables: &mut Variables,
        report: &mut Report,
    ) -> Result<Vec<(String, [Value; 2])>, CliError> {
        let Some(directory) = files.first().map(|(path, _)| directory(path).to_owned()) else {
            return Ok(Vec::new());
        };
        let name = self.project_name(&files, &directory, variables)?;
        variables.set("COMPOSE_PROJECT_NAME", &name);
        let mut merged = json!({});
        for (path, mut document) in files {
            variables
                .substitute("", &mut document)
                .map_err(|why| invalid(&path, &why))?;
            merge("", &mut merged, document);
        }
        let services = services(merged, report);
        let mut project = Project {
            name,
            directory: &directory,
            services: services.iter().map(|(name, _)| name.clone()).collect(),
            variables,
        };
        let mut translated = Vec::new();
        for (name, service) in services {
            let mut keys = Keys::new(service, format!("services.{name}."), report);
            if self.is_enabled(&mut keys, project.variables) {
                let fields = service::translate(&mut project, &name, keys)?;
                translated.extend(fields.map(|fields| (name, fields)));
            }
        }
        for name in variables.take_unset() {
            let line = format!(
                "the variable {name} is not set, so an empty string is used; set it, or write `$$` for a literal `$`"
            );
            report.findings.push((Severity::Warning, line));
        }
        if translated.is_empty() {
            let line = "services: there is none to apply; define one, or select one with --profile";
            report.findings.push((Severity::Invalid, line.into()));
        }
        Ok(translated)
    }

    /// Chooses and normalizes the name as Compose does.
    fn project_name(
        &self,
        files: &[(PathBuf, Value)],
        directory: &Path,
        variables: &mut Variables,
    ) -> Result<String, CliError> {
        let mut in_file = Value::Null;
        if let Some((path, document)) = files.iter().rfind(|(_, document)| document["name"].is_string()) {
            in_file = document["name"].clone();
            variables
                .substitute("name", &mut in_file)
                .map_err(|why| invalid(path, &why))?;
        }
        // A symbolic link keeps its own name, but `..` has none.
        let absolute = path::absolute(directory)
            .ok()
            .filter(|path| path.file_name().is_some());
        let absolute = absolute
            .or_else(|| directory.canonicalize().ok())
            .unwrap_or_default();
        let of_directory = absolute.file_name().unwrap_or_default().to_string_lossy();
        let candidates = [
            self.project_name.as_deref(),
            variables.get("COMPOSE_PROJECT_NAME"),
            in_file.as_str(),
        ];
        let chosen = candidates.into_iter().flatten().find(|name| !name.is_empty());
        let mut name = chosen.unwrap_or(&of_directory).to_ascii_lowercase();
        name.retain(|character| character.is_ascii_alphanumeric() || matches!(character, '_' | '-'));
        match name.trim_start_matches(['_', '-']) {
            "" => Err(CliError::usage(
                "the Compose project has no name that agents can use",
                "pass --project-name with a name of a-z, 0-9, `_` and `-`",
            )),
            name => Ok(name.to_owned()),
        }
    }

    /// Whether a service has no profiles, or one that is selected.
    fn is_enabled(&self, keys: &mut Keys<'_>, variables: &Variables) -> bool {
        let profiles = keys.read("profiles", |all| {
            values::list(all)
                .iter()
                .map(scalar)
                .collect::<Result<Vec<_>, _>>()
        });
        let profiles = profiles.unwrap_or_default();
        let selected: Vec<&str> = match variables.get("COMPOSE_PROFILES") {
            Some(listed) if self.profile.is_empty() => listed.split(',').map(str::trim).collect(),
            _ => self.profile.iter().map(String::as_str).collect(),
        };
        profiles.is_empty()
            || selected.contains(&"*")
            || profiles.iter().any(|one| selected.contains(&one.as_str()))
    }
}

fn invalid(path: &Path, why: &str) -> CliError {
    CliError::usage(
        format!("{} is invalid: {why}", input::called(path)),
        "variables come from the environment, and from `.env` next to the file or --env-file",
    )
}

/// Checks the top level of a project, and returns its services.
fn services(project: Value, report: &mut Report) -> Vec<(String, Value)> {
    let mut keys = Keys::new(project, String::new(), report);
    // Definitions have no effect until a service uses them, which is reported there.
    for key in [
        "name", "version", "volumes", "networks", "secrets", "configs", "models",
    ] {
        keys.take(key);
    }
    let services = keys.read("services", |services| match services {
        Value::Object(all) if all.values().all(|one| one.is_object() || one.is_null()) => Ok(all),
        _ => Err("expected a map from the name of each service to its keys".into()),
    });
    keys.finish(PROJECT);
    services.into_iter().flatten().collect()
}

/// Merges a later file into the earlier ones: maps by key, lists by appending, and commands and single values by replacing.
fn merge(key: &str, earlier: &mut Value, mut later: Value) {
    for side in [&mut *earlier, &mut later] {
        match (key, &*side) {
            ("environment" | "labels", Value::Array(_)) => {
                // An invalid list stays, and is reported with its service.
                if let Ok(pairs) = values::pairs(side.clone()) {
                    *side = pairs.into();
                }
            }
            ("env_file", Value::String(_)) => *side = json!([side.take()]),
            _ => {}
        }
    }
    match (earlier, later) {
        (Value::Object(earlier), Value::Object(later)) => {
            for (inner, value) in later {
                match earlier.get_mut(&inner) {
                    // A variable without a value is inherited. Other empty keys change nothing.
                    Some(_) if value.is_null() && key != "environment" => {}
                    Some(existing) => merge(&inner, existing, value),
                    None => drop(earlier.insert(inner, value)),
                }
            }
        }
        (Value::Array(earlier), Value::Array(later))
            if !["command", "entrypoint", "test", "args"].contains(&key) =>
        {
            earlier.extend(later);
        }
        (earlier, later) => *earlier = later,
    }
}
