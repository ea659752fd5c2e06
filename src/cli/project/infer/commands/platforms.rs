//! Reads the commands and the variables from the files of Render and Railway.

use std::{collections::BTreeMap, path::Path};

use serde_json::Value;

use crate::project::{infer::Sources, spec::documents};

/// The variables that configure the platform, and not the program.
const OF_THE_PLATFORM: [&str; 3] = ["PORT", "PYTHON_VERSION", "NODE_VERSION"];

fn document(sources: &Sources<'_>, name: &str) -> Value {
    // A file that cannot be parsed gives no hints.
    let documents = documents::parse(Path::new(name), &sources.manifest(name)).unwrap_or_default();
    documents.into_iter().next().unwrap_or_default()
}

/// A warning for each platform's file that cannot be parsed.
pub(crate) fn invalid_files(sources: &Sources<'_>) -> Vec<String> {
    let warning = |name: &str| {
        let text = Some(sources.manifest(name)).filter(|text| !text.is_empty())?;
        let why = documents::parse(Path::new(name), &text).err()?;
        Some(format!("{name} is invalid, and is not used: {why}"))
    };
    ["render.yaml", "railway.json", "railway.toml"]
        .into_iter()
        .filter_map(warning)
        .collect()
}

/// The settings of a project's only web service.
pub(super) struct Service(Value);

/// The packages that a step may install without adding to the project's own Python dependencies.
const PYTHON_TOOLS: &str = ". pip setuptools wheel poetry pipenv uv";

impl Service {
    pub fn start(&self) -> &str {
        self.0["startCommand"].as_str().unwrap_or_default().trim()
    }

    /// The release command, as a script that fails with any of its lines. Railway also takes a list of commands.
    pub fn release(&self) -> Option<String> {
        let command = &self.0["preDeployCommand"];
        let listed = command.as_array().into_iter().flatten();
        let lines = Vec::from_iter(listed.chain([command]).filter_map(Value::as_str));
        (!lines.is_empty()).then(|| super::strict(&lines.join("\n")))
    }

    /// The variables with `generateValue`.
    pub fn generated(&self) -> Vec<String> {
        let entries = self.0["envVars"].as_array().into_iter().flatten();
        let entries =
            entries.filter(|entry| entry["generateValue"] == true || entry["generateValue"] == "true");
        entries
            .filter_map(|entry| Some(entry["key"].as_str()?.to_owned()))
            .collect()
    }

    /// The variables whose values are in the file.
    pub fn env(&self) -> BTreeMap<String, String> {
        let entry = |entry: &Value| {
            let name = entry["key"]
                .as_str()
                .filter(|name| !OF_THE_PLATFORM.contains(name))?;
            Some((name.to_owned(), entry["value"].as_str()?.to_owned()))
        };
        self.0["envVars"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(entry)
            .collect()
    }
}

/// Whether this deployment does what a step of a build does. `built_script` is the script of `package.json` that it has run.
fn is_replaced(sources: &Sources<'_>, step: &str, built_script: Option<&str>, uses_launcher: bool) -> bool {
    let is_harmless = |word: &&str| {
        word.starts_with('-') && !["-g", "--global"].contains(word) && !word.starts_with("--prefix")
    };
    let words = Vec::from_iter(step.split_whitespace().filter(|word| !is_harmless(word)));
    let is_declared =
        |word: &&str| word.ends_with("requirements.txt") || PYTHON_TOOLS.split(' ').any(|tool| tool == *word);
    match words[..] {
        ["yarn"] | ["npm" | "yarn" | "pnpm" | "bun", "install" | "i" | "ci"] => {
            sources.listing.has("node_modules")
        }
        ["npm" | "yarn" | "pnpm" | "bun", "run", script] | ["yarn" | "pnpm", script] => {
            Some(script) == built_script
        }
        ["poetry" | "pipenv" | "pdm", "install"] | ["uv" | "pipenv", "sync"] => true,
        ["pip" | "pip3", "install", ref rest @ ..]
        | ["python" | "python3" | "uv", "pip", "install", ref rest @ ..] => rest.iter().all(is_declared),
        [.., "collectstatic"] => uses_launcher,
        [first, ..] => first == "chmod" || first == "set" || first.starts_with('#'),
        [] => true,
    }
}

/// The steps of Render's `buildCommand` that nothing in this deployment replaces.
pub(crate) fn skipped_build_steps(
    sources: &Sources<'_>,
    built_script: Option<&str>,
    uses_launcher: bool,
) -> Option<String> {
    let service = service(sources)?;
    let steps = service.0["buildCommand"]
        .as_str()?
        .split(['\n', ';'])
        .flat_map(|part| part.split("&&"));
    // Only the project's own directory is installed and built.
    let mut is_elsewhere = false;
    let is_skipped = |step: &&str| {
        if let Some(dir) = step.strip_prefix("cd ") {
            is_elsewhere = !["..", "../", "-"].contains(&dir.trim());
            return true;
        }
        is_elsewhere && !step.is_empty() || !is_replaced(sources, step, built_script, uses_launcher)
    };
    let skipped = Vec::from_iter(steps.map(str::trim).filter(is_skipped));
    (!skipped.is_empty()).then(|| skipped.join(" && "))
}

/// `None` if there is no such service, or its start command is a script of several lines.
pub(super) fn service(sources: &Sources<'_>) -> Option<Service> {
    let render = document(sources, "render.yaml");
    let services = render["services"].as_array().into_iter().flatten();
    let services =
        Vec::from_iter(services.filter(|one| one["type"] == "web" && one["startCommand"].is_string()));
    let of_render = match services[..] {
        [only]
            if only["rootDir"]
                .as_str()
                .is_none_or(|dir| dir.trim_end_matches('/') == ".") =>
        {
            only.clone()
        }
        _ => Value::Null,
    };
    let of_railway = ["railway.json", "railway.toml"].map(|name| document(sources, name)["deploy"].clone());
    let is_usable =
        |line: &str| !line.is_empty() && !line.contains('\n') && !names_missing_module(sources, line);
    [of_render]
        .into_iter()
        .chain(of_railway)
        .map(Service)
        .find(|service| is_usable(service.start()))
}

/// Whether a line serves a `package.module:app` that the project lacks. The platform's own settings may override a stale file.
fn names_missing_module(sources: &Sources<'_>, line: &str) -> bool {
    let is_module = |name: &&str| {
        name.starts_with(char::is_alphabetic)
            && name
                .chars()
                .all(|one| one.is_alphanumeric() || "._".contains(one))
    };
    let applications = line.split_whitespace().filter_map(|word| word.split_once(':'));
    let is_server = ["gunicorn ", "uvicorn ", "hypercorn ", "daphne "]
        .iter()
        .any(|name| line.starts_with(name));
    let mut modules = applications
        .filter(|(_, app)| app.starts_with(char::is_alphabetic))
        .map(|(name, _)| name)
        .filter(is_module);
    is_server
        && modules.any(|module| {
            let path = module.replace('.', "/");
            !sources.own_files().any(|file| {
                file.ends_with(format!("{path}.py")) || file.ends_with(format!("{path}/__init__.py"))
            })
        })
}

/// The names of the variables that `render.yaml` gives to its services.
pub(crate) fn variables(sources: &Sources<'_>) -> Vec<String> {
    let render = document(sources, "render.yaml");
    let services = render["services"].as_array().into_iter().flatten();
    let entries = services.filter_map(|one| one["envVars"].as_array()).flatten();
    let names = entries.filter_map(|entry| entry["key"].as_str());
    names
        .filter(|name| !OF_THE_PLATFORM.contains(name))
        .map(str::to_owned)
        .collect()
}
