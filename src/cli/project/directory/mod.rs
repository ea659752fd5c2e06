//! A project: its directory or script, and what `quorate.toml` or `[tool.quorate]` says about it.

pub(crate) mod files;
pub(crate) mod fingerprint;
pub(crate) mod git;
pub(crate) mod recipe;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::process::Command;

use self::files::{Listing, Scope};
use super::spec::{documents, forms};
use crate::{
    model::text::escaped,
    terminal::{error::CliError, input},
};

pub(crate) const PROJECT_FILE: &str = "quorate.toml";

/// The keys of a project file that are not fields of a spec.
const SETTINGS: [&str; 9] = [
    "agents",
    "build",
    "dockerfile",
    "include",
    "keep_files",
    "processes",
    "python",
    "release",
    "writable",
];

/// Where a project is.
#[derive(Debug, Clone)]
pub(crate) struct Location {
    /// The project's directory, as a canonical path.
    pub root: PathBuf,
    /// The name of the file, if only one is deployed.
    pub script: Option<PathBuf>,
    /// The file that the user named in place of `quorate.toml`.
    pub file: Option<PathBuf>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Settings {
    /// The specs of several agents that share the code.
    pub agents: Option<Vec<Map<String, Value>>>,
    pub build: Option<Build>,
    pub dockerfile: Option<recipe::Setting>,
    pub include: Vec<String>,
    /// The paths beside the code that later deploys never replace.
    pub keep_files: Option<Vec<String>>,
    /// The Python version to install dependencies for.
    pub python: Option<String>,
    /// The process types of the `Procfile` to start besides `web`.
    pub processes: Option<Vec<String>>,
    /// A shell command that runs in the cluster before each rollout, in place of that of the `Procfile`.
    pub release: Option<String>,
    /// Whether each replica gets a writable copy of the code, which is the default.
    pub writable: Option<bool>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a shell command, or a table with `command` and `output`"
)]
pub(crate) struct Build {
    command: String,
    /// The directory that is bundled in place of the project's.
    pub output: Option<PathBuf>,
}

#[derive(Debug, Clone)]
pub(crate) struct Project {
    pub location: Location,
    /// The name of the file with the settings, if there is one.
    pub source: Option<String>,
    pub settings: Settings,
    /// The spec's fields. With `agents`, they are the defaults of each.
    pub spec: Map<String, Value>,
    /// The script of `package.json` that this deployment has run.
    pub built_script: Option<&'static str>,
    /// The specs of the project's agents that exist already.
    pub existing: Vec<std::sync::Arc<crate::model::AgentSpec>>,
}

impl Location {
    pub fn of(path: &Path, file: Option<&Path>) -> Result<Self, CliError> {
        let missing = |error| {
            let next = "name a project's directory or a script; a command goes after `--`";
            CliError::usage(format!("cannot read {}: {error}", path.display()), next)
        };
        let is_dir = fs::metadata(path).map_err(missing)?.is_dir();
        let script = path.file_name().filter(|_| !is_dir).map(PathBuf::from);
        let dir = path.parent().filter(|_| !is_dir).unwrap_or(path);
        let root = Path::new(".").join(dir).canonicalize().map_err(missing)?;
        let file = file.map(Path::to_owned);
        Ok(Self { root, script, file })
    }

    /// The text of a file in the project's directory, if it exists.
    fn text(&self, name: impl AsRef<Path>) -> Result<Option<String>, CliError> {
        let path = self.root.join(name);
        path.exists()
            .then(|| input::text(&path, "a project's settings"))
            .transpose()
    }

    /// The name of the file with the project's settings, and their text.
    fn settings(&self) -> Result<Option<(String, String)>, CliError> {
        if let Some(file) = &self.file {
            return Ok(Some((
                input::called(file),
                input::text(file, "a project's settings")?,
            )));
        }
        let (name, text) = match &self.script {
            Some(script) if script.extension().is_some_and(|extension| extension == "py") => {
                let code = fs::read(self.root.join(script)).unwrap_or_default();
                (
                    script.as_path(),
                    Some(inline_metadata(&String::from_utf8_lossy(&code))),
                )
            }
            Some(_) => return Ok(None),
            None => match self.text(PROJECT_FILE)? {
                Some(text) => return Ok(Some((PROJECT_FILE.to_owned(), text))),
                None => (Path::new("pyproject.toml"), self.text("pyproject.toml")?),
            },
        };
        let name = name.display().to_string();
        let whole: toml::Table =
            toml::from_str(&text.unwrap_or_default()).map_err(|why| invalid(&name, &why))?;
        let Some(table) = whole.get("tool").and_then(|tools| tools.get("quorate")) else {
            return Ok(None);
        };
        let text = toml::to_string(table).map_err(|why| invalid(&name, &why))?;
        Ok(Some((format!("[tool.quorate] in {name}"), text)))
    }
}

/// The TOML in a script's `# /// script` block (PEP 723).
fn inline_metadata(code: &str) -> String {
    let block = code
        .lines()
        .skip_while(|line| line.trim_end() != "# /// script")
        .skip(1);
    let lines = block
        .take_while(|line| line.trim_end() != "# ///")
        .map_while(|line| line.strip_prefix('#'));
    let lines: Vec<_> = lines.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect();
    lines.join("\n")
}

/// Splits a `command` such as `./server --port 80`, unless the project has a file of that name.
fn split_command(fields: &mut Map<String, Value>, root: &Path) -> Result<(), String> {
    let line = fields
        .get("command")
        .and_then(Value::as_str)
        .filter(|_| !fields.contains_key("args"));
    let Some((line, (program, rest))) =
        line.and_then(|line| Some((line, line.split_once(char::is_whitespace)?)))
    else {
        return Ok(());
    };
    // The containers' files are unknown, and one of their directories may have a space in its name.
    let next = rest.split_whitespace().next().unwrap_or_default();
    let may_be_one_path =
        program.starts_with('/') && next.contains('/') && !next.starts_with(['-', '.', '/']);
    if program.contains('/') && !may_be_one_path && !root.join(line).exists() {
        let words = forms::words(line)?;
        fields.insert("command".into(), words.into());
    }
    Ok(())
}

fn invalid(source: &str, why: &dyn ToString) -> CliError {
    let what = format!("{source} is invalid: {}", why.to_string().trim_end());
    CliError::usage(what, "fix the file; docs/deploy.md lists its keys")
}

impl Project {
    /// A project without settings.
    pub fn bare(location: Location) -> Self {
        Self {
            location,
            source: None,
            settings: Settings::default(),
            spec: Map::new(),
            built_script: None,
            existing: Vec::new(),
        }
    }

    pub fn read(location: Location) -> Result<Self, CliError> {
        let Some((source, text)) = location.settings()? else {
            return Ok(Self::bare(location));
        };
        let path = location.file.as_deref().unwrap_or(Path::new(PROJECT_FILE));
        let parsed = documents::parse(path, &text).map_err(|why| invalid(&source, &why))?;
        if parsed.len() > 1 {
            return Err(invalid(
                &source,
                &"it has several documents; list the agents under `agents`",
            ));
        }
        let mut spec = parsed
            .first()
            .and_then(Value::as_object)
            .cloned()
            .unwrap_or_default();
        let mut settings: Value = SETTINGS
            .iter()
            .filter_map(|key| spec.remove_entry(*key))
            .collect();
        if let Some(build) = settings.get_mut("build").filter(|build| build.is_string()) {
            *build = Value::from_iter([("command", build.take())]);
        }
        let mut settings: Settings =
            serde_path_to_error::deserialize(settings).map_err(|why| invalid(&source, &why))?;
        if settings.agents.as_ref().is_some_and(Vec::is_empty) {
            return Err(invalid(&source, &"`agents` is empty"));
        }
        let agents = settings.agents.iter_mut().flatten();
        for fields in agents.chain([&mut spec]) {
            split_command(fields, &location.root).map_err(|why| invalid(&source, &why))?;
        }
        Ok(Self {
            location,
            source: Some(source),
            settings,
            spec,
            built_script: None,
            existing: Vec::new(),
        })
    }

    pub fn build_output(&self) -> Option<&Path> {
        self.settings.build.as_ref()?.output.as_deref()
    }

    /// Runs the build command, if there is one. Its output goes to standard error.
    pub async fn build(&self) -> Result<(), CliError> {
        match &self.settings.build {
            Some(Build { command, .. }) => self.run_build(command).await,
            None => Ok(()),
        }
    }

    /// Runs a shell command in the project's directory.
    pub async fn run_build(&self, command: &str) -> Result<(), CliError> {
        eprintln!("building: {}", escaped(command));
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).current_dir(&self.location.root);
        shell
            .stdin(Stdio::null())
            .stdout(std::io::stderr())
            .kill_on_drop(true);
        let why = match shell.status().await {
            Ok(status) if status.success() => return Ok(()),
            Ok(status) => status.to_string(),
            Err(error) => format!("cannot run sh: {error}"),
        };
        let next = "fix the build and deploy again; nothing was changed";
        Err(CliError::local(format!("the build has failed ({why})"), next))
    }

    /// The directory that is bundled.
    pub fn code_dir(&self) -> Result<PathBuf, CliError> {
        let Some(output) = self.build_output() else {
            return Ok(self.location.root.clone());
        };
        let dir = self.location.root.join(output).canonicalize();
        dir.ok().filter(|dir| dir.is_dir()).ok_or_else(|| {
            let what = format!("the build did not create the directory {}", output.display());
            CliError::local(
                what,
                "set `build.output` to the directory that the build writes to",
            )
        })
    }

    /// The files that the user edits. Blocks.
    pub fn sources(&self) -> Result<Listing, CliError> {
        let scope = self
            .location
            .script
            .as_deref()
            .map_or(Scope::Project, Scope::Script);
        let Some(output) = self.build_output() else {
            return files::select(&self.location.root, scope, &self.settings.include);
        };
        let mut listing = files::select(&self.location.root, scope, &[])?;
        let output = output.strip_prefix(".").unwrap_or(output);
        listing
            .entries
            .retain(|entry| output == Path::new("") || !entry.path.starts_with(output));
        Ok(listing)
    }

    /// The files of the code bundle, relative to `dir`, which is [`Self::code_dir`]. Blocks.
    pub fn code(&self, dir: &Path) -> Result<Listing, CliError> {
        let scope = match (self.build_output(), &self.location.script) {
            (Some(_), _) => Scope::BuildOutput,
            (None, Some(script)) => Scope::Script(script),
            (None, None) => Scope::Project,
        };
        let mut include = self.settings.include.clone();
        // Node finds packages only next to the code.
        let has = |name| dir.join(name).exists();
        let is_node = has("package.json") && !has("pyproject.toml") && !has("requirements.txt");
        if matches!(scope, Scope::Project) && is_node && has("node_modules") {
            include.push("node_modules".into());
        }
        let listing = files::select(dir, scope, &include)?;
        if let Some(pattern) = listing.unmatched.first() {
            let what = format!(
                "`include` has the entry `{pattern}`, which matches nothing in {}",
                dir.display()
            );
            return Err(CliError::usage(what, "correct the entry, or remove it"));
        }
        // The program may be one that the containers have.
        let names_program = self.spec.contains_key("command") || self.settings.agents.is_some();
        if listing.files().next().is_none() && !(names_program && matches!(scope, Scope::Project)) {
            let next = "check the path; `include` in quorate.toml adds files that .gitignore excludes";
            return Err(CliError::usage(
                format!("{} has no files to deploy", dir.display()),
                next,
            ));
        }
        Ok(listing)
    }
}
