//! Recognises a Python project, and reads its dependencies. No code of the project is run.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use serde::Deserialize;

use super::{
    embedded,
    files::preferred_python,
    indexes::OwnIndexes,
    locks::{Locked, poetry, uv},
    requirements::{name_of, normalized, parse_toml, read_text},
    version::{Range, Version},
};
use crate::terminal::error::CliError;

/// The most directory entries that are searched for an import of `quorate`.
const MAX_SEARCHED: usize = 200_000;

/// A directory or a script in Python.
#[derive(Debug)]
pub(crate) struct PythonProject {
    pub(super) root: PathBuf,
    /// The file that is deployed, if it is a single one.
    script: Option<PathBuf>,
    pub(super) source: Source,
    /// The direct dependencies, and the options of a requirements file.
    pub(super) requirements: Vec<String>,
    /// The local files and directories that those options refer to.
    pub(super) referenced: Vec<PathBuf>,
    pub(super) indexes: OwnIndexes,
    pub(super) requires_python: Range,
    /// The Python version that the project was developed with, and the file that says so.
    pub(super) preferred: Option<(Version, &'static str)>,
    /// The parts of `pyproject.toml` that can affect the dependencies.
    pub(super) manifest: String,
    /// A sentence for each file that declares dependencies and is not used.
    pub(super) unread: Vec<String>,
    /// The quoted words in `setup.py` and the lines of `setup.cfg`, among which are the requirements.
    pub(super) mentioned: Vec<String>,
    /// The table `tool.uv`.
    pub(super) uv: toml::Table,
    /// The project itself, if `pyproject.toml` describes it as a package.
    pub(super) package: Option<Package>,
    /// Whether there is a `src` directory to import from.
    pub(super) has_src: bool,
}

/// Where the dependencies are declared.
#[derive(Debug)]
pub(super) enum Source {
    Nowhere,
    Uv(uv::Lock),
    Locked(Locked),
    Pyproject,
    /// The requirements were read, or converted, from the file with this name.
    Listed(&'static str),
    /// The inline metadata (PEP 723) of this script.
    Script(PathBuf),
}

/// The table `project`, or the inline metadata of a script.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Package {
    pub name: String,
    pub version: Option<String>,
    pub scripts: BTreeMap<String, String>,
    pub dependencies: Vec<String>,
    pub requires_python: String,
    pub dynamic: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Manifest {
    pub project: Option<Package>,
    pub build_system: Option<toml::Table>,
    pub tool: Tool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Tool {
    pub uv: toml::Table,
    pub poetry: poetry::Settings,
}

impl PythonProject {
    /// Reads the project in `root`, or the single file `script`. Returns `None` if it is not written in Python.
    pub(crate) fn detect(root: &Path, script: Option<&Path>) -> Result<Option<Self>, CliError> {
        let absolute = |path: &Path| {
            fs::canonicalize(path).map_err(|error| {
                CliError::usage(
                    format!("cannot read {}: {error}", path.display()),
                    "check the path",
                )
            })
        };
        let root = absolute(root)?;
        let script = script.map(|script| absolute(&root.join(script)).or_else(|_| absolute(script)));
        let mut project = Self {
            root,
            script: script.transpose()?,
            source: Source::Nowhere,
            requirements: Vec::new(),
            referenced: Vec::new(),
            indexes: OwnIndexes::default(),
            requires_python: Range::default(),
            preferred: None,
            manifest: String::new(),
            unread: Vec::new(),
            mentioned: Vec::new(),
            uv: toml::Table::new(),
            package: None,
            has_src: false,
        };
        project.preferred = preferred_python(&project.root);
        if let Some(script) = project.script.clone() {
            if project.read_inline(std::slice::from_ref(&script))? {
                return Ok(Some(project));
            }
            if !is_python(&script) {
                return Ok(None);
            }
            // As with `uv run`, a script without metadata gets the dependencies of the project around it.
            project.read_files()?;
            project.package = None;
            return Ok(Some(project));
        }
        let modules = fs::read_dir(&project.root).into_iter().flatten().flatten();
        let modules: Vec<_> = modules
            .map(|entry| entry.path())
            .filter(|path| is_python(path))
            .collect();
        let is_declared = project.read_files()? || project.read_inline(&modules)?;
        project.has_src = is_declared && project.root.join("src").is_dir();
        Ok((is_declared || !modules.is_empty()).then_some(project))
    }

    /// Whether `package` is a direct dependency.
    pub(crate) fn requires(&self, package: &str) -> bool {
        let mut names = self
            .requirements
            .iter()
            .chain(&self.mentioned)
            .filter_map(|line| name_of(line));
        names.any(|name| name == normalized(package))
    }

    /// Reads the inline metadata if exactly one of `scripts` has any, and returns whether it did.
    fn read_inline(&mut self, scripts: &[PathBuf]) -> Result<bool, CliError> {
        let blocks = scripts
            .iter()
            .filter_map(|path| Some((path, inline_metadata(&read_text(path).ok()?)?)));
        let blocks: Vec<_> = blocks.collect();
        let [(path, block)] = &blocks[..] else {
            return Ok(false);
        };
        let (package, manifest): (Package, Manifest) = (parse_toml(block, path)?, parse_toml(block, path)?);
        self.source = Source::Script((*path).clone());
        (self.requirements, self.uv) = (package.dependencies, manifest.tool.uv);
        self.requires_python = Range::parse(&package.requires_python).unwrap_or_default();
        Ok(true)
    }

    /// The requirements and options for the installer, which must not see `quorate`.
    pub(super) fn third_party(&self) -> impl Iterator<Item = &str> {
        let lines = self.requirements.iter().map(String::as_str);
        lines.filter(|line| name_of(line).as_deref() != Some(embedded::NAME))
    }

    /// Whether there is anything for the installer to do.
    pub(super) fn has_packages(&self) -> bool {
        self.third_party().next().is_some()
    }

    pub(super) fn source_name(&self) -> String {
        match &self.source {
            Source::Uv(_) => uv::LOCK.into(),
            Source::Locked(lock) => lock.file().into(),
            Source::Listed(file) => (*file).into(),
            Source::Nowhere | Source::Pyproject => "pyproject.toml".into(),
            Source::Script(path) => path.file_name().unwrap_or_default().to_string_lossy().into(),
        }
    }

    /// Whether the project requires or imports the package `quorate`, and has no copy of its own.
    pub(super) fn uses_quorate(&self) -> bool {
        let imports = |path: &Path| read_text(path).is_ok_and(|text| imports_quorate(&text));
        if let Some(script) = &self.script {
            return self.requires(embedded::NAME) || imports(script);
        }
        let copies = ["quorate/__init__.py", "src/quorate/__init__.py"];
        if copies.iter().any(|copy| self.root.join(copy).exists()) {
            return false;
        }
        let mut walk = ignore::WalkBuilder::new(&self.root);
        walk.require_git(false).parents(false).git_global(false);
        walk.add_custom_ignore_filename(".quorateignore")
            .filter_entry(|entry| {
                let is_dir = entry.file_type().is_some_and(|kind| kind.is_dir());
                !is_dir || entry.file_name() != "node_modules" && !entry.path().join("pyvenv.cfg").exists()
            });
        let mut entries = walk.build().flatten().take(MAX_SEARCHED);
        self.requires(embedded::NAME) || entries.any(|entry| is_python(entry.path()) && imports(entry.path()))
    }
}

impl Package {
    /// The name, the version and the scripts become file names and Python code.
    pub(super) fn check(&self, path: &Path) -> Result<(), CliError> {
        let is_word = |text: &str| text.chars().all(|c| c.is_alphanumeric() || "._-+!".contains(c));
        let is_bad = |(name, entry): &(&String, &String)| {
            !is_word(name) || name.trim_matches('.').is_empty() || entry_point(entry).is_none()
        };
        if let Some((name, _)) = self.scripts.iter().find(is_bad) {
            return Err(CliError::usage(
                format!("the script {name:?} in {} is not valid", path.display()),
                "write it as `name = \"module:function\"`",
            ));
        }
        if !is_word(&self.name) || !self.version.as_deref().is_none_or(is_word) {
            return Err(CliError::usage(
                format!("the project's name or version in {} is not valid", path.display()),
                "use only letters, digits, `.`, `_` and `-`",
            ));
        }
        Ok(())
    }
}

/// Splits `module:function [extras]` into the module and the function.
pub(super) fn entry_point(text: &str) -> Option<(&str, &str)> {
    let (module, function) = text.split('[').next()?.split_once(':')?;
    let is_identifier =
        |part: &str| !part.is_empty() && part.chars().all(|c| c.is_alphanumeric() || c == '_');
    let (module, function) = (module.trim(), function.trim());
    let mut parts = module.split('.').chain(function.split('.'));
    parts.all(is_identifier).then_some((module, function))
}

fn is_python(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "py") && path.is_file()
}

/// The TOML in a script's `# /// script` block. As PEP 723 specifies, the last `# ///` of the comment ends it.
fn inline_metadata(text: &str) -> Option<String> {
    let block = text
        .lines()
        .skip_while(|line| line.trim_end() != "# /// script")
        .skip(1);
    let lines: Vec<_> = block.map_while(|line| line.strip_prefix('#')).collect();
    let end = lines.iter().rposition(|line| line.trim_end() == " ///")?;
    Some(lines[..end].join("\n"))
}

fn imports_quorate(text: &str) -> bool {
    let is_ours = |module: &str| module.trim_start().split([' ', '.']).next() == Some(embedded::NAME);
    let mut statements = text.lines().flat_map(|line| line.split([';', ':']));
    statements.any(|statement| match statement.trim().split_once(' ') {
        Some(("import", modules)) => modules.split(',').any(is_ours),
        Some(("from", module)) => is_ours(module),
        _ => false,
    })
}
