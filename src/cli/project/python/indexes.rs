//! Decides which package indexes uv uses for a project that was written for another tool.
//!
//! The project's own indexes come first, then uv's settings, then pip's. uv does not read the last, so they are translated. They are
//! passed in variables, because a URL can hold a password and a command line is public.

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
};

use reqwest::Url;
use tokio::process::Command;

use super::requirements::read_text;

/// pip's settings, and the variables that have the same meaning for uv.
const TRANSLATED: [(&str, &str); 5] = [
    ("cert", "SSL_CERT_FILE"),
    ("client-cert", "SSL_CLIENT_CERT"),
    ("proxy", "ALL_PROXY"),
    ("constraint", "UV_CONSTRAINT"),
    ("trusted-host", "UV_INSECURE_HOST"),
];

const UV_VARIABLES: [&str; 4] = [
    "UV_DEFAULT_INDEX",
    "UV_INDEX",
    "UV_INDEX_URL",
    "UV_EXTRA_INDEX_URL",
];

/// The indexes that a project's files name.
#[derive(Debug, Default, Clone)]
pub(super) struct OwnIndexes {
    /// Replaces PyPI.
    pub default: Option<String>,
    /// Searched before the default.
    pub extra: Vec<String>,
    /// Hosts whose certificates are not verified.
    pub trusted: Vec<String>,
    /// Whether single packages are tied to indexes.
    pub is_pinned: bool,
}

/// What the user has configured outside the project's list of dependencies.
#[derive(Debug, Default)]
pub(super) struct UserSettings {
    /// By the name of the long option.
    pub pip: BTreeMap<String, String>,
    /// uv's settings about indexes, from each file that has any.
    pub uv: Vec<String>,
}

impl UserSettings {
    pub(super) fn read(root: &Path) -> Self {
        let system = env::var_os("XDG_CONFIG_DIRS").unwrap_or_else(|| "/etc/xdg".into());
        let system: Vec<_> = env::split_paths(&system).collect();
        let in_variable = |name: &str, file: &str| Some(PathBuf::from(env::var_os(name)?).join(file));

        // In pip's order: a later file overrides an earlier one.
        let named = env::var_os("PIP_CONFIG_FILE").map(PathBuf::from);
        let mut files: Vec<_> = system.iter().map(|dir| dir.join("pip/pip.conf")).collect();
        files.push("/etc/pip.conf".into());
        let mut user_dir = config_home().map(|dir| dir.join("pip"));
        // <https://pip.pypa.io/en/stable/topics/configuration/#location>
        if cfg!(target_os = "macos") {
            files = vec!["/Library/Application Support/pip/pip.conf".into()];
            let library = in_variable("HOME", "Library/Application Support/pip");
            user_dir = library.filter(|dir| dir.is_dir()).or(user_dir);
        }
        if !named.as_ref().is_some_and(|file| file.exists()) {
            files.extend(in_variable("HOME", ".pip/pip.conf"));
            files.extend(user_dir.map(|dir| dir.join("pip.conf")));
        }
        files.extend(in_variable("VIRTUAL_ENV", "pip.conf").or_else(|| Some(root.join(".venv/pip.conf"))));
        if named.as_deref() == Some(Path::new("/dev/null")) {
            files.clear();
        }
        let texts = files.iter().chain(&named).filter_map(|file| read_text(file).ok());
        let mut pip = pip_settings(&texts.collect::<Vec<_>>());
        for (name, value) in env::vars_os().filter(|(_, value)| !value.is_empty()) {
            if let Some(key) = name.to_string_lossy().strip_prefix("PIP_") {
                pip.insert(option_name(key), value.to_string_lossy().into());
            }
        }

        let mut files: Vec<_> = root
            .ancestors()
            .flat_map(|dir| ["uv.toml", "pyproject.toml"].map(|name| dir.join(name)))
            .collect();
        files.extend(env::var_os("UV_CONFIG_FILE").map(PathBuf::from));
        files.extend(
            config_home()
                .iter()
                .chain(&system)
                .map(|dir| dir.join("uv/uv.toml")),
        );
        files.push("/etc/uv/uv.toml".into());
        let mut uv: Vec<_> = files.iter().filter_map(|file| uv_indexes(file)).collect();
        uv.extend(
            UV_VARIABLES
                .iter()
                .filter_map(|name| env::var(name).ok())
                .filter(|url| !url.is_empty()),
        );
        Self { pip, uv }
    }

    fn words(&self, key: &str) -> impl Iterator<Item = &str> {
        self.pip
            .get(key)
            .into_iter()
            .flat_map(|value| value.split_whitespace())
    }

    /// Whether pip has an index that uv will not use, because uv has indexes of its own.
    pub(super) fn hides_pip_index(&self, own: &OwnIndexes) -> bool {
        let mut urls = self.words("index-url").chain(self.words("extra-index-url"));
        let is_unknown =
            |url: &str| !is_pypi(url) && !self.uv.iter().any(|one| one.contains(url.trim_end_matches('/')));
        own.default.is_none() && !self.uv.is_empty() && urls.any(is_unknown)
    }

    /// Whether pip would ask PyPI for every package, and so also for those of another index.
    pub(super) fn mixes_pypi_with_others(&self, own: &OwnIndexes) -> bool {
        let default = own.default.as_deref().or(self.words("index-url").next());
        let extra = own
            .extra
            .iter()
            .map(String::as_str)
            .chain(self.words("extra-index-url"));
        let are_pypi = Vec::from_iter(extra.map(is_pypi).chain([default.is_none_or(is_pypi)]));
        are_pypi.contains(&true) && are_pypi.contains(&false)
    }

    pub(super) fn configure_uv(&self, own: &OwnIndexes, command: &mut Command) {
        for (key, variable) in TRANSLATED {
            if env::var_os(variable).is_none() && self.pip.contains_key(key) {
                command.env(variable, Vec::from_iter(self.words(key)).join(" "));
            }
        }
        if !own.trusted.is_empty() {
            let hosts = own.trusted.iter().map(String::as_str);
            extend(
                command,
                "UV_INSECURE_HOST",
                hosts.chain(self.words("trusted-host")),
                " ",
            );
        }
        let (mut default, mut extra) = (
            own.default.as_deref(),
            Vec::from_iter(own.extra.iter().map(String::as_str)),
        );
        if self.uv.is_empty() {
            // pip ignores a directory that does not exist, and uv fails.
            let links = self
                .words("find-links")
                .filter(|link| link.contains("://") || Path::new(link).exists());
            extend(command, "UV_FIND_LINKS", links, ",");
            if default.is_none() {
                default = self.words("index-url").next();
                extra.extend(self.words("extra-index-url"));
                let is_on = |word: &str| ["1", "true", "yes", "on"].contains(&word.to_lowercase().as_str());
                if !own.is_pinned && self.words("no-index").any(is_on) {
                    command.arg("--no-index");
                }
            }
        }
        if let Some(url) = default {
            command.env("UV_DEFAULT_INDEX", url).env_remove("UV_INDEX_URL");
        }
        // uv stops at the first index that has a name. So PyPI goes last, even if it is the extra one.
        extra.sort_by_key(|url| is_pypi(url));
        if let (Some(url), Some(last)) = (default, extra.last_mut())
            && is_pypi(last)
        {
            command.env("UV_DEFAULT_INDEX", std::mem::replace(last, url));
        }
        extend(command, "UV_INDEX", extra.into_iter(), " ");
    }
}

/// Puts `values` before those that the list in a variable has.
fn extend<'a>(command: &mut Command, variable: &str, values: impl Iterator<Item = &'a str>, separator: &str) {
    let mut values: Vec<_> = values.map(str::to_owned).collect();
    if !values.is_empty() {
        values.extend(env::var(variable).ok().filter(|value| !value.is_empty()));
        command.env(variable, values.join(separator));
    }
}

/// Merges pip's configuration files. The section `install` of any file overrides `global`.
pub(super) fn pip_settings(files: &[String]) -> BTreeMap<String, String> {
    let mut sections: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
    for text in files {
        let (mut section, mut key) = ("", None::<(String, usize)>);
        for line in text
            .lines()
            .filter(|line| !line.trim_start().starts_with(['#', ';']))
        {
            let (settings, trimmed) = (sections.entry(section).or_default(), line.trim());
            let indent = line.len() - line.trim_start().len();
            if let Some((name, _)) = key.as_ref().filter(|(_, first)| indent > *first) {
                settings
                    .entry(String::clone(name))
                    .or_default()
                    .extend([" ", trimmed]);
            } else if let Some(name) = trimmed.strip_prefix('[') {
                (section, key) = (name.trim_end_matches(']'), None);
            } else if let Some((name, value)) = trimmed.split_once(['=', ':']) {
                settings.insert(option_name(name), value.trim().to_owned());
                key = Some((option_name(name), indent));
            }
        }
    }
    let used = ["global", "install"].map(|name| sections.remove(name).unwrap_or_default());
    used.into_iter()
        .flatten()
        .filter(|(_, value)| !value.trim().is_empty())
        .collect()
}

fn option_name(key: &str) -> String {
    key.trim().to_lowercase().replace('_', "-")
}

fn uv_indexes(file: &Path) -> Option<String> {
    let table: toml::Value = toml::from_str(&read_text(file).ok()?).ok()?;
    let settings = if file.ends_with("pyproject.toml") {
        table.get("tool")?.get("uv")?
    } else {
        &table
    };
    let keys = ["index", "index-url", "extra-index-url", "no-index"];
    let tables = [Some(settings), settings.get("pip")].into_iter().flatten();
    let values = tables.flat_map(|table| keys.into_iter().filter_map(move |key| table.get(key)));
    let values: Vec<_> = values.map(ToString::to_string).collect();
    (!values.is_empty()).then(|| values.join(" "))
}

pub(super) fn config_home() -> Option<PathBuf> {
    let dir = env::var_os("XDG_CONFIG_HOME").filter(|dir| !dir.is_empty());
    dir.map(PathBuf::from)
        .or_else(|| Some(PathBuf::from(env::var_os("HOME")?).join(".config")))
}

pub(super) fn is_pypi(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| matches!(url.host_str(), Some("pypi.org" | "pypi.python.org")))
}

/// Substitutes `${NAME}` and `$NAME`. A variable that is not set stays as it is.
pub(super) fn expand(text: &str) -> String {
    let mut parts = text.split('$');
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let braced = part.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let (name, rest) = braced.unwrap_or_else(|| part.split_at(end.unwrap_or(part.len())));
        match env::var(name) {
            Ok(value) => expanded.extend([value.as_str(), rest]),
            Err(_) => expanded.extend(["$", part]),
        }
    }
    expanded
}

pub(super) fn with_login(url: &str, user: Option<String>, password: Option<String>) -> String {
    let encoded = |text: String| {
        percent_encoding::utf8_percent_encode(&text, percent_encoding::NON_ALPHANUMERIC).to_string()
    };
    match url.split_once("://") {
        Some((scheme, rest)) if (user.is_some() || password.is_some()) && !rest.contains('@') => {
            let password = password.map(|text| format!(":{}", encoded(text)));
            format!(
                "{scheme}://{}{}@{rest}",
                encoded(user.unwrap_or_default()),
                password.unwrap_or_default()
            )
        }
        _ => url.to_owned(),
    }
}
