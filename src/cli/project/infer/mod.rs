//! Infers an agent's name and main program from a project's files, without running any of them.
//!
//! [`commands`] looks for a `Procfile` and a framework first. The rules here apply if it finds neither.
//!
//! Where there are several candidates, the error names them, and nothing is guessed.

pub(crate) mod commands;

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use super::directory::{Location, files::Listing};
use crate::{model::Name, terminal::error::CliError};

/// Names of files and directories that say nothing about a project.
const GENERIC_NAMES: [&str; 9] = [
    "main", "app", "index", "src", "dist", "build", "out", "bin", "release",
];

/// The modules that are searched for a web application, in the code's directory or up to two levels below it.
const APP_MODULES: [&str; 5] = ["main.py", "app.py", "api.py", "server.py", "asgi.py"];

const PYTHON_MANIFESTS: [&str; 8] = [
    "pyproject.toml",
    "requirements.txt",
    "uv.lock",
    "poetry.lock",
    "Pipfile",
    "Pipfile.lock",
    "setup.py",
    "setup.cfg",
];

const PYTHON_MAINS: [&str; 4] = ["main.py", "__main__.py", "app.py", "agent.py"];
const NODE_MAINS: [&str; 6] = [
    "index.js",
    "index.mjs",
    "server.js",
    "server.mjs",
    "main.js",
    "app.js",
];

const COMPOSE_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yaml",
    "docker-compose.yml",
];

/// How much of a file is read.
const MAX_SOURCE_BYTES: u64 = 1 << 20;

/// The command that runs a project.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Program {
    /// An ASGI application, as `module:variable`.
    Asgi(String),
    Command(Vec<String>),
}

impl Program {
    fn of(words: &[&str]) -> Self {
        Self::Command(words.iter().map(|word| (*word).to_owned()).collect())
    }

    /// The command line. Only a web application uses `port`.
    pub fn words(self, port: u16) -> Vec<String> {
        match self {
            Self::Command(words) => words,
            Self::Asgi(app) => {
                let serve = format!(
                    r#"exec uvicorn "$0" --host "${{QUORATE_LISTEN_HOST:-127.0.0.1}}" --port {port} "$@""#
                );
                ["sh", "-c", &serve, &app].map(str::to_owned).into()
            }
        }
    }

    /// The command line with which a web application listens on the agent's socket. Only the runner can connect to that, so its
    /// `X-Forwarded-*` headers are trusted.
    pub fn words_for_socket(self) -> Vec<String> {
        const SERVE: &str =
            r#"exec uvicorn "$0" --uds "$QUORATE_LISTEN_SOCKET" --forwarded-allow-ips "*" "$@""#;
        match self {
            Self::Command(words) => words,
            Self::Asgi(app) => ["sh", "-c", SERVE, &app].map(str::to_owned).into(),
        }
    }
}

/// The files of a code bundle.
pub(crate) struct Sources<'a> {
    pub location: &'a Location,
    pub dir: &'a Path,
    pub listing: &'a Listing,
}

pub(super) fn read(path: &Path) -> String {
    let mut bytes = Vec::new();
    // A file that cannot be read gives no hints.
    let _ = File::open(path).and_then(|file| file.take(MAX_SOURCE_BYTES).read_to_end(&mut bytes));
    String::from_utf8_lossy(&bytes).into_owned()
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension()
        .is_some_and(|own| extensions.iter().any(|extension| own == *extension))
}

fn undecided(why: &str) -> CliError {
    CliError::usage(
        format!("cannot infer the command: {why}"),
        "give it after `--`, or set `command` in quorate.toml, which `quorate init` creates",
    )
}

pub(crate) fn no_program() -> CliError {
    undecided("there is no Procfile, known framework, main.py, package.json or single script")
}

/// The only candidate, if there is any.
pub(crate) fn only<T>(mut found: Vec<(String, T)>, what: &str) -> Result<Option<T>, CliError> {
    if found.len() > 1 {
        let names: Vec<_> = found.iter().take(5).map(|(name, _)| name.as_str()).collect();
        return Err(undecided(&format!(
            "there are several {what} ({})",
            names.join(", ")
        )));
    }
    Ok(found.pop().map(|(_, one)| one))
}

/// Turns any text into an agent's name.
fn as_name(text: &str) -> Option<Name> {
    let words = text.split(|character: char| !character.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    words.join("-").to_ascii_lowercase().parse().ok()
}

/// The top-level variable that is assigned the result of one of these calls.
pub(crate) fn variable<'a>(code: &'a str, calls: &[&str]) -> Option<&'a str> {
    let found = code.lines().filter_map(|line| {
        let (target, value) = line.split_once('=')?;
        let name = target.split(':').next()?.trim_end();
        let call = value.trim_start().split_once('(')?.0.rsplit('.').next()?;
        let is_name = !name.is_empty() && name.chars().all(|one| one.is_alphanumeric() || one == '_');
        (is_name && calls.contains(&call)).then_some(name)
    });
    found.min_by_key(|name| *name != "app")
}

impl Sources<'_> {
    /// The `[project]` table of `pyproject.toml`.
    fn python_manifest(&self) -> Value {
        let whole = toml::from_str::<toml::Table>(&self.manifest("pyproject.toml"));
        whole.map_or(Value::Null, |whole| json!(whole.get("project")))
    }

    pub fn node_manifest(&self) -> Value {
        serde_json::from_str(&self.manifest("package.json")).unwrap_or_default()
    }

    /// A script is independent of the project around it.
    pub fn manifest(&self, name: &str) -> String {
        match self.location.script {
            Some(_) => String::new(),
            None => read(&self.dir.join(name)),
        }
    }

    pub fn name(&self) -> Result<Name, CliError> {
        let Location { root, script, .. } = self.location;
        let manifests = [self.python_manifest(), self.node_manifest()];
        let declared = manifests.iter().find_map(|manifest| manifest["name"].as_str());
        let stem = script.as_deref().and_then(Path::file_stem);
        let mut names = stem
            .into_iter()
            .chain(root.iter().rev().take(3))
            .map(|name| name.to_string_lossy());
        let named = names.find(|name| !GENERIC_NAMES.contains(&name.as_ref()));
        declared.or(named.as_deref()).and_then(as_name).ok_or_else(|| {
            let next = "pass --name, or set `name` in quorate.toml";
            CliError::usage("cannot infer a valid name for the agent", next)
        })
    }

    /// Names the command for the project's Compose file, if it has one.
    pub fn suggest_apply(&self) {
        if let Some(file) = COMPOSE_FILES
            .into_iter()
            .find(|file| !self.manifest(file).is_empty())
        {
            eprintln!(
                "the project has a Compose file; to deploy its services, run `quorate apply -f {file}` in its directory"
            );
        }
    }

    pub fn has_python(&self) -> bool {
        self.own_files().any(|path| has_extension(path, &["py"]))
    }

    /// Whether Python's packages are in `src`, which must then be on the search path.
    pub fn has_src_layout(&self) -> bool {
        let in_src = |path: &Path| path.starts_with("src") && has_extension(path, &["py"]);
        !self.listing.has("src/__init__.py") && self.own_files().any(in_src)
    }

    pub fn own_files(&self) -> impl Iterator<Item = &Path> {
        self.listing
            .files()
            .filter(|path| !path.starts_with("node_modules"))
    }

    /// The text of a bundled file.
    pub fn text(&self, path: &str) -> Option<String> {
        self.listing.has(path).then(|| read(&self.dir.join(path)))
    }

    /// Whether a file that declares Python dependencies has this lowercase text.
    pub fn mentions(&self, text: &str) -> bool {
        let manifests = PYTHON_MANIFESTS.map(PathBuf::from);
        let mut files = manifests.iter().chain(&self.location.script);
        files.any(|file| {
            // Without its zero bytes, UTF-16 reads as ASCII.
            let content = read(&self.dir.join(file)).replace('\0', "");
            content.to_ascii_lowercase().contains(text)
        })
    }

    pub fn python_main(&self) -> Option<&'static str> {
        PYTHON_MAINS.into_iter().find(|main| self.listing.has(main))
    }

    /// The entry of `[project.scripts]`, if there is exactly one.
    pub fn only_script(&self) -> Option<String> {
        let manifest = self.python_manifest();
        let scripts = manifest["scripts"].as_object().filter(|all| all.len() == 1)?;
        scripts.keys().next().cloned()
    }

    /// The name with which a Python file is imported.
    pub fn module(&self, path: &Path) -> Option<String> {
        let inner = path.strip_prefix("src").ok().filter(|_| self.has_src_layout());
        let file = inner.unwrap_or(path).to_str()?.strip_suffix(".py")?;
        Some(file.strip_suffix("/__init__").unwrap_or(file).replace('/', "."))
    }

    /// `None` if there is no candidate at all.
    pub fn find_program(&self) -> Result<Option<Program>, CliError> {
        if let Some(script) = &self.location.script {
            return self.run_file(script).map(Some);
        }
        if let Some(app) = self.web_application()? {
            return Ok(Some(app));
        }
        let manifest = self.python_manifest();
        let scripts = manifest["scripts"].as_object().into_iter().flatten();
        let scripts = scripts.map(|(name, _)| (name.clone(), name)).collect();
        if let Some(script) = only(scripts, "entries in [project.scripts]")? {
            return Ok(Some(Program::of(&[script])));
        }
        if let Some(main) = self.python_main() {
            return self.run_file(Path::new(main)).map(Some);
        }
        if let Some(program) = self.node_program()? {
            return Ok(Some(program));
        }
        let is_program = |path: &&Path| {
            path.parent() == Some(Path::new("")) && has_extension(path, &["py", "js", "mjs", "cjs", "sh"])
        };
        let programs = self.own_files().filter(is_program);
        let programs = programs.map(|path| (path.display().to_string(), path)).collect();
        only(programs, "scripts")?
            .map(|script| self.run_file(script))
            .transpose()
    }

    fn web_application(&self) -> Result<Option<Program>, CliError> {
        let is_candidate = |path: &&Path| {
            let is_aside = ["tests", "test", "examples", "docs"]
                .iter()
                .any(|dir| path.starts_with(dir));
            !is_aside && path.iter().count() <= 3 && APP_MODULES.iter().any(|name| path.ends_with(name))
        };
        let apps = self
            .own_files()
            .filter(is_candidate)
            .filter_map(|path| self.asgi(path));
        Ok(only(apps.map(|app| (app.clone(), app)).collect(), "web applications")?.map(Program::Asgi))
    }

    fn asgi(&self, path: &Path) -> Option<String> {
        let (module, code) = (self.module(path)?, read(&self.dir.join(path)));
        let variable = variable(&code, &["FastAPI", "Starlette", "streamable_http_app"])?;
        Some(format!("{module}:{variable}"))
    }

    pub fn check_node_modules(&self) -> Result<(), CliError> {
        let has_dependencies = self.node_manifest()["dependencies"]
            .as_object()
            .is_some_and(|all| !all.is_empty());
        if has_dependencies && !self.listing.has("node_modules") {
            return Err(CliError::usage(
                "package.json lists dependencies, but there is no node_modules to bundle",
                "run `npm install`, or set `build = \"npm ci --omit=dev\"` in quorate.toml",
            ));
        }
        Ok(())
    }

    fn node_program(&self) -> Result<Option<Program>, CliError> {
        self.check_node_modules()?;
        let manifest = self.node_manifest();
        if let Some(line) = manifest["scripts"]["start"].as_str() {
            let is_plain = line.starts_with("node ") && !line.contains(['&', '|', ';', '<', '>', '$']);
            let words = shlex::split(line).filter(|_| is_plain);
            let why = "the `start` script in package.json is not a plain `node` command";
            return words
                .map(|words| Some(Program::Command(words)))
                .ok_or_else(|| undecided(why));
        }
        let declared = manifest["main"]
            .as_str()
            .map(|main| main.trim_start_matches("./"));
        let main = declared
            .into_iter()
            .chain(NODE_MAINS)
            .find(|main| self.listing.has(main));
        Ok(main.map(|main| Program::of(&["node", main])))
    }

    fn run_file(&self, path: &Path) -> Result<Program, CliError> {
        let name = path
            .to_str()
            .ok_or_else(|| undecided("the script's name is not UTF-8"))?;
        let start = read(&self.dir.join(path));
        let is_executable = rustix::fs::access(self.dir.join(path), rustix::fs::Access::EXEC_OK).is_ok();
        Ok(if has_extension(path, &["py"]) {
            self.asgi(path)
                .map_or_else(|| Program::of(&["python3", name]), Program::Asgi)
        } else if has_extension(path, &["js", "mjs", "cjs"]) {
            Program::of(&["node", name])
        } else if is_executable && (start.starts_with("#!") || start.starts_with("\x7fELF")) {
            Program::of(&[&format!("./{name}")])
        } else if has_extension(path, &["sh"]) {
            Program::of(&["sh", name])
        } else {
            return Err(undecided(&format!("{name} is not an executable program")));
        })
    }
}
