//! Decides which of a project's files its dependencies come from, and names the others.

use std::{fs, path::Path};

use super::{
    locks::{
        Locked,
        pipenv::{self, Pipfile},
        poetry, uv,
    },
    project::{Manifest, Package, PythonProject, Source, entry_point},
    requirements::{Requirements, is_project_itself, normalized, parse_toml, read_text},
    version::{Range, Version},
};
use crate::terminal::error::CliError;

const PYPROJECT: &str = "pyproject.toml";
const REQUIREMENTS: &str = "requirements.txt";
const SETUP_FILES: [&str; 2] = ["setup.py", "setup.cfg"];

/// The files that say by themselves what to install.
const DECLARING: [&str; 10] = [
    uv::LOCK,
    poetry::LOCK,
    REQUIREMENTS,
    pipenv::FILE,
    pipenv::LOCK,
    "pdm.lock",
    "pylock.toml",
    "pixi.lock",
    "environment.yml",
    "environment.yaml",
];

impl PythonProject {
    /// Reads the files that declare dependencies. Returns whether they describe a project.
    pub(super) fn read_files(&mut self) -> Result<bool, CliError> {
        let (path, mut manifest) = (self.root.join(PYPROJECT), Manifest::default());
        if path.exists() {
            let text = read_text(&path)?;
            manifest = parse_toml(&text, &path)?;
            self.manifest = without_other_tools(parse_toml(&text, &path)?);
        }
        self.read_source(&manifest)?;
        self.name_unread(&manifest);

        let (poetry, is_project) = (&manifest.tool.poetry, manifest.project.is_some());
        let mut package = manifest.project.unwrap_or_else(|| Package {
            name: poetry.name.clone(),
            ..Package::default()
        });
        package.version = package.version.or_else(|| poetry.version.clone());
        let scripts = poetry.scripts.iter().filter_map(|(name, entry)| {
            let entry = entry.get("reference").or(entry.get("callable")).unwrap_or(entry);
            let entry = entry.as_str().filter(|entry| entry_point(entry).is_some())?;
            Some((name.clone(), entry.to_owned()))
        });
        package.scripts.extend(scripts);
        if !is_project {
            // Poetry accepts any text as the name of an application.
            package.name = normalized(&package.name.replace(|c: char| !c.is_ascii_alphanumeric(), "-"));
        }
        package.check(&path)?;
        let range = Some(package.requires_python.as_str()).filter(|range| !range.is_empty());
        self.requires_python = range
            .or(poetry.python())
            .and_then(Range::parse)
            .unwrap_or_default();
        let is_package = manifest.build_system.is_some() || !package.scripts.is_empty();
        self.package = ((is_project || !package.name.is_empty()) && is_package).then_some(package);
        self.uv = manifest.tool.uv;
        Ok(!matches!(self.source, Source::Nowhere))
    }

    fn has(&self, file: &str) -> bool {
        self.root.join(file).exists()
    }

    fn read_source(&mut self, manifest: &Manifest) -> Result<(), CliError> {
        let (poetry, project) = (&manifest.tool.poetry, manifest.project.as_ref());
        let is_dynamic = project.is_some_and(|one| one.dynamic.iter().any(|field| field == "dependencies"))
            && poetry.python().is_none();
        let standard = project.map(|one| &one.dependencies[..]).unwrap_or_default();
        let setup = setup_file(&self.root);
        if standard.is_empty() && self.has(REQUIREMENTS) {
            return self.read_requirements(is_dynamic || setup.is_some() || poetry.has_dependencies());
        }
        let is_poetry = standard.is_empty() && poetry.has_dependencies();
        self.requirements = if is_poetry {
            poetry.requirements(&self.root)
        } else {
            standard.to_vec()
        };
        if let Some(project) = project.filter(|_| !is_poetry) {
            let declared = (!is_dynamic).then_some(standard);
            self.source = match uv::Lock::find(&self.root, &normalized(&project.name), declared)? {
                Some(lock) => Source::Uv(lock),
                None => Source::Pyproject,
            };
        }
        if !self.requirements.is_empty() {
            if matches!(self.source, Source::Uv(_)) {
                return Ok(());
            }
            if self.has(poetry::LOCK) {
                self.lock(Locked::Poetry(poetry::Lock::read(&self.root, poetry, standard)?));
                return Ok(());
            }
            poetry.check_unlocked(&self.root, !is_poetry)?;
            if is_poetry {
                self.source = Source::Listed(PYPROJECT);
            }
        } else if self.has(pipenv::FILE) {
            self.read_pipfile()?;
        } else if let Some(file) = is_dynamic
            .then_some(PYPROJECT)
            .or(setup.filter(|_| project.is_none()))
        {
            // Only the project's build knows its dependencies.
            self.requirements = vec![".".to_owned()];
            if !matches!(self.source, Source::Uv(_)) {
                self.source = Source::Listed(file);
            }
            self.follow_build();
        }
        Ok(())
    }

    fn lock(&mut self, lock: Locked) {
        self.indexes = lock.indexes();
        self.source = Source::Locked(lock);
    }

    /// The line `.` is the project, which is in the code bundle. It is built only if that can add dependencies.
    fn read_requirements(&mut self, build_adds: bool) -> Result<(), CliError> {
        let mut read = Requirements::read(&self.root.join(REQUIREMENTS))?;
        read.lines
            .retain(|line| !is_project_itself(line) || build_adds || line.contains('['));
        self.source = Source::Listed(REQUIREMENTS);
        (self.requirements, self.referenced, self.indexes) = (read.lines, read.referenced, read.indexes);
        if self.third_party().any(is_project_itself) {
            self.follow_build();
        }
        Ok(())
    }

    fn read_pipfile(&mut self) -> Result<(), CliError> {
        let pipfile = Pipfile::read(&self.root)?;
        let version = pipfile.python().and_then(|text| Version::parse(text));
        self.preferred = self.preferred.or(version.map(|version| (version, pipenv::FILE)));
        self.requirements = pipfile.requirements(&self.root);
        self.referenced
            .extend(SETUP_FILES.map(|file| self.root.join(file)));
        if self.has(pipenv::LOCK) {
            self.lock(Locked::Pipenv(pipenv::Lock::read(&self.root, pipfile)?));
        } else {
            (self.source, self.indexes) = (Source::Listed(pipenv::FILE), pipfile.unlocked_indexes()?);
        }
        Ok(())
    }

    /// Notes the files that the project's build probably takes its dependencies from.
    fn follow_build(&mut self) {
        let mut files: Vec<_> = SETUP_FILES.map(|file| self.root.join(file)).into();
        let named = |name: &str| name.contains("require") || name == "VERSION";
        files.extend(
            names_in(&self.root)
                .iter()
                .filter(|name| named(name))
                .map(|name| self.root.join(name)),
        );
        for text in files.iter().filter_map(|file| read_text(file).ok()) {
            let words = text.split(['"', '\'', '\n', '=']).map(str::trim);
            self.mentioned.extend(words.map(str::to_owned));
        }
        self.referenced.extend(files);
    }

    fn name_unread(&mut self, manifest: &Manifest) {
        let used = self.source_name();
        let is_used = |file: &str| file == used || file == pipenv::FILE && used == pipenv::LOCK;
        let mut files: Vec<_> = DECLARING
            .into_iter()
            .filter(|file| self.has(file) && !is_used(file))
            .map(str::to_owned)
            .collect();
        if !self.third_party().any(is_project_itself) {
            let lists = |file: &&str| {
                read_text(&self.root.join(file)).is_ok_and(|text| text.contains("install_requires"))
            };
            files.extend(SETUP_FILES.into_iter().filter(lists).map(str::to_owned));
            if used == REQUIREMENTS && manifest.tool.poetry.has_dependencies() && !self.has(poetry::LOCK) {
                files.push(PYPROJECT.to_owned());
            }
        }
        let why = if self.has_packages() {
            format!("the dependencies come from {used}")
        } else {
            let others = names_in(&self.root).into_iter();
            files.extend(others.filter(|name| name.starts_with("requirements") && name != REQUIREMENTS));
            format!(
                "no packages are installed; list them in {REQUIREMENTS}, which can include other lists with `-r FILE`"
            )
        };
        self.unread = files
            .iter()
            .map(|file| format!("{} is not read: {why}", file.escape_debug()))
            .collect();
    }
}

fn names_in(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut names: Vec<_> = entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect();
    names.sort();
    names
}

/// The file that describes the project to setuptools. An application's own `setup.py` must not be run.
fn setup_file(root: &Path) -> Option<&'static str> {
    let has = |file: &str, word: &str| read_text(&root.join(file)).is_ok_and(|text| text.contains(word));
    let [script, config] = SETUP_FILES;
    if has(script, "setuptools") || has(script, "distutils") {
        return Some(script);
    }
    (has(config, "install_requires") && root.join(PYPROJECT).exists()).then_some(config)
}

fn without_other_tools(mut manifest: toml::Table) -> String {
    const BUILDING: [&str; 6] = ["uv", "poetry", "setuptools", "hatch", "pdm", "flit"];
    if let Some(toml::Value::Table(tools)) = manifest.get_mut("tool") {
        tools.retain(|name, _| BUILDING.contains(&name));
    }
    manifest.to_string()
}

/// The version in `.python-version`, which is searched up to the top of the repository, or in Heroku's `runtime.txt`.
pub(super) fn preferred_python(root: &Path) -> Option<(Version, &'static str)> {
    let is_top = |dir: &Path| dir.join(".git").exists() || dir.join(uv::LOCK).exists();
    let levels = root.ancestors().position(is_top).unwrap_or(0);
    let read = |dir: &Path, file: &'static str| {
        let text = read_text(&dir.join(file)).ok()?;
        let line = text
            .lines()
            .map(str::trim)
            .find(|line| !line.is_empty() && !line.starts_with('#'))?;
        // Such as `3.12`, `python-3.12.4` or `cpython@3.12`. pyenv also allows the name of a virtual environment.
        let version = line.split(['-', '@', '/']).find_map(Version::parse)?;
        Some((version, file))
    };
    let mut dirs = root.ancestors().take(levels + 1);
    let own = read(root, ".python-version").or_else(|| read(root, "runtime.txt"));
    own.or_else(|| dirs.find_map(|dir| read(dir, ".python-version")))
}
