//! Reads the start command and the variables from the files of Render and Railway.

use std::path::Path;

use serde_json::Value;

use crate::cli::{agents::documents, deploy::infer::Sources};

fn document(sources: &Sources<'_>, name: &str) -> Value {
    // A file that cannot be parsed gives no hints.
    let documents = documents::parse(Path::new(name), &sources.manifest(name)).unwrap_or_default();
    documents.into_iter().next().unwrap_or_default()
}

/// The command line of the project's only web service, unless it is a script of several lines.
pub(super) fn start_command(sources: &Sources<'_>) -> Option<String> {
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
    let line = |service: Value| Some(service["startCommand"].as_str()?.trim().to_owned());
    [of_render]
        .into_iter()
        .chain(of_railway)
        .filter_map(line)
        .find(|line| !line.is_empty() && !line.contains('\n') && !names_missing_module(sources, line))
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
pub(in crate::cli::deploy) fn variables(sources: &Sources<'_>) -> Vec<String> {
    let render = document(sources, "render.yaml");
    let services = render["services"].as_array().into_iter().flatten();
    let entries = services.filter_map(|one| one["envVars"].as_array()).flatten();
    let names = entries.filter_map(|entry| entry["key"].as_str());
    // These configure the platform, and not the program.
    names
        .filter(|name| !["PORT", "PYTHON_VERSION", "NODE_VERSION"].contains(name))
        .map(str::to_owned)
        .collect()
}
