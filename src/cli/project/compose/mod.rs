//! Compose files for `quorate apply` and `quorate diff`.
//!
//! The files of one command form one project. Each is interpolated, then they are merged in order, and each service becomes the
//! spec of an agent named `PROJECT-SERVICE`. The specs are then fitted to the cluster's policy, and their images and files are
//! built and uploaded. The cluster never sees the Compose file. Every key is either translated or reported. `extends` and
//! `include` are left to `docker compose config`.

mod files;
mod health;
mod keys;
mod merge;
mod mounts;
mod network;
mod paths;
mod policy;
#[cfg(test)]
mod policy_tests;
mod prepare;
mod relations;
mod secrets;
mod service;
#[cfg(test)]
mod tests;
mod values;

use std::path::{self, Path, PathBuf};

use serde_json::{Value, json};

use self::{
    keys::{Keys, PROJECT, Report, Severity},
    service::{Project, Request, Translated},
};
pub(crate) use self::{policy::Cluster, prepare::Prepared, service::PROJECT_LABEL};
use super::{
    bundles::BundleStore,
    spec::{Fields, variables::Variables},
};
use crate::{
    model::{AgentSpec, Name},
    prefix::Prefix,
    terminal::{error::CliError, input},
};

/// The options for Compose files.
#[derive(Debug, Default)]
pub(crate) struct ComposeOptions {
    pub project_name: Option<String>,
    /// The profiles whose services are included.
    pub profile: Vec<String>,
    /// Whether a key that cannot be honoured gives only a warning.
    pub ignore_unsupported: bool,
    /// Whether existing agents also publish the ports that they have not published so far.
    pub publish: bool,
    /// The namespace of the project.
    pub prefix: Prefix,
}

/// A translated service, which has yet to be fitted to the cluster.
struct Service {
    name: String,
    spec: AgentSpec,
    request: Request,
    /// The length of its longest chain of dependencies.
    wave: usize,
}

/// The services of a project, with their dependencies first.
pub(crate) struct Services {
    all: Vec<Service>,
    /// The names of the files, for messages.
    sources: String,
    /// The names of all services in the files, including those of other profiles.
    declared: Vec<String>,
    /// The project's directory, unless its file is standard input.
    pub directory: Option<PathBuf>,
}

impl Services {
    pub(crate) fn project(&self) -> Option<&str> {
        self.all.first()?.spec.labels.get(PROJECT_LABEL)
    }

    /// Whether an agent is that of a service in the files, whatever its profile.
    pub(crate) fn declares(&self, agent: &str) -> bool {
        let project = self.project().unwrap_or_default();
        self.names().any(|name| name.as_str() == agent)
            || self
                .declared
                .iter()
                .any(|service| format!("{project}-{service}").eq_ignore_ascii_case(agent))
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Name> {
        self.all.iter().map(|service| &service.spec.name)
    }
}

/// Whether a document is a Compose file. A spec has neither of these fields.
pub(crate) fn is_compose(document: &Value) -> bool {
    document.get("services").is_some()
        || (document["include"].is_array() && document.get("command").is_none())
}

/// The directory of a project, given its first file.
pub(crate) fn directory(file: &Path) -> &Path {
    file.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

impl ComposeOptions {
    /// The services of the project that these files describe. Warnings go to standard error.
    pub(crate) fn services(
        &self,
        files: Vec<(PathBuf, Value)>,
        variables: &mut Variables,
    ) -> Result<Services, CliError> {
        let sources = Vec::from_iter(files.iter().map(|(path, _)| input::called(path))).join(" with ");
        let maps = files
            .iter()
            .filter_map(|(_, document)| document["services"].as_object());
        let declared = maps.flat_map(|services| services.keys().cloned()).collect();
        let first = files.first().filter(|(path, _)| path.as_os_str() != "-");
        let directory = first.map(|(path, _)| directory(path).to_owned());
        let mut report = Report::default();
        let translated = self.translate(files, variables, &mut report)?;
        std::mem::take(&mut report).conclude(&sources, self.ignore_unsupported)?;
        let mut all = Vec::new();
        for (name, (fields, extension, mut request)) in translated {
            let fields = Fields::translated(fields, extension, format!("service {name} of {sources}"))?;
            let spec = fields.prefixed(&self.prefix).named(None)?;
            self.prefix.add_to_container(&mut request.container)?;
            if let Some(overrides) = &mut request.overrides {
                self.prefix.add_to_container_fields(overrides);
            }
            all.push(Service {
                name,
                spec,
                request,
                wave: 0,
            });
        }
        relations::resolve(&mut all, &mut report);
        report.conclude(&sources, self.ignore_unsupported)?;
        Ok(Services {
            all,
            sources,
            declared,
            directory,
        })
    }

    /// Fits the services to the cluster, and builds their images. With a `store`, the images and files are also sent.
    pub(crate) async fn prepare(
        &self,
        cluster: &Cluster,
        services: Services,
        store: Option<&impl BundleStore>,
    ) -> Result<Prepared, CliError> {
        let (Services { mut all, sources, .. }, mut report) = (services, Report::default());
        for service in &mut all {
            policy::fit(cluster, service, self.publish, &mut report);
        }
        report.conclude(&sources, self.ignore_unsupported)?;
        let prepared = prepare::prepare(cluster, all, store).await?;
        let has_volumes = |spec: &AgentSpec| spec.container.as_ref().is_some_and(|one| one.has_volumes());
        let keeps_image_volumes =
            |spec: &AgentSpec| spec.container.as_ref().is_some_and(|one| one.keeps_image_volumes);
        if prepared.agents.iter().any(|(spec, ..)| has_volumes(spec))
            && !cluster.agents.values().any(|spec| has_volumes(spec))
        {
            eprintln!(
                "note: the project has volumes, so it waits for its engine if that fails, until it is moved; an admin can see it with \
                 `quorate pool projects`"
            );
        } else if !cluster.agents.values().any(|spec| keeps_image_volumes(spec))
            && prepared.agents.iter().any(|(spec, ..)| keeps_image_volumes(spec))
        {
            eprintln!(
                "note: if an image has a VOLUME, the project waits for its engine if that fails, until it is moved; an admin can see it \
                 with `quorate pool projects`"
            );
        }
        Ok(prepared)
    }

    fn translate(
        &self,
        files: Vec<(PathBuf, Value)>,
        variables: &mut Variables,
        report: &mut Report,
    ) -> Result<Vec<(String, Translated)>, CliError> {
        let Some(directory) = files.first().map(|(path, _)| directory(path).to_owned()) else {
            return Ok(Vec::new());
        };
        if let [(only, _)] = &files[..] {
            let mut overrides = ["override.yaml", "override.yml"]
                .map(|end| only.with_extension(end))
                .into_iter();
            if let Some(file) = overrides.find(|file| file.is_file()) {
                let line = format!(
                    "{0} is not read, unlike with a bare `docker compose up`; add `-f {0}` if you need it",
                    file.display()
                );
                report.findings.push((Severity::Warning, line));
            }
        }
        let name = self
            .prefix
            .full_name(&self.project_name(&files, &directory, variables)?)?;
        variables.set("COMPOSE_PROJECT_NAME", &name);
        let mut merged = json!({});
        for (path, mut document) in files {
            variables
                .substitute("", &mut document)
                .map_err(|why| invalid(&path, &why))?;
            merge::merge(&[], &mut merged, document);
        }
        let (services, definitions) = services(merged, report);
        let mut project = Project {
            name,
            directory: &directory,
            service_count: services.len(),
            definitions,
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
        // Compose uses an empty string. From a checkout without `.env`, that would erase a running service's password.
        if let Err(why) = variables.require_set() {
            report.findings.push((Severity::Unsupported, why));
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
    ) -> Result<Name, CliError> {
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
        name.trim_start_matches(['_', '-']).parse().map_err(|_| {
            CliError::usage(
                "the Compose project has no name that agents can use",
                "pass --project-name with a name of a-z, 0-9, `_` and `-`",
            )
        })
    }

    /// Whether a service has no profiles, or one that is selected.
    fn is_enabled(&self, keys: &mut Keys<'_>, variables: &Variables) -> bool {
        let profiles = keys.read("profiles", values::texts);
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

/// Checks the top level of a project, and returns its services and its definitions.
fn services(project: Value, report: &mut Report) -> (Vec<(String, Value)>, Value) {
    let (mut keys, mut definitions) = (Keys::new(project, String::new(), report), json!({}));
    // Definitions have no effect until a service uses them, and are checked there.
    for key in [
        "name", "version", "volumes", "networks", "secrets", "configs", "models",
    ] {
        definitions[key] = keys.take(key).unwrap_or_default();
    }
    let services = keys.read("services", |services| match services {
        Value::Object(all) if all.values().all(|one| one.is_object() || one.is_null()) => Ok(all),
        _ => Err("expected a map from the name of each service to its keys".into()),
    });
    keys.finish(PROJECT);
    (services.into_iter().flatten().collect(), definitions)
}
