//! The files of a machine: its configuration, its data directories, and the record of what `setup` or `join` made of it.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt, lchown},
    path::{Path, PathBuf},
};

use nix::unistd::Uid;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::{
    CliError,
    config::{Layered, ManagerConfig, RunnerConfig, Sources},
    model::{ContainerId, ManagerId, error_chain},
    security::files::{self, Access},
};

/// The user of the packaged manager.
const MANAGER_USER: &str = "quorate";

const HEADER: &str = "# Written by `quorate setup` or `quorate join`, which keep the keys that you add.\n\
    # `--print-config` shows all keys, and `quorate cluster settings` changes those that all managers share.\n\n";

/// A long-running process of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Service {
    Manager,
    Runner,
}

impl Service {
    pub fn name(self) -> &'static str {
        match self {
            Self::Manager => "manager",
            Self::Runner => "runner",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MachineRole {
    /// The manager that `setup` has started.
    Founder,
    Manager,
    Worker,
}

/// Written before a service starts. It distinguishes a repeated command from one that would take over other data.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub role: MachineRole,
    /// The fingerprint of the cluster's CA at the time of joining. A founder has none until `setup` has finished.
    pub ca: Option<String>,
    #[serde(default)]
    pub restore: Option<RestoreStep>,
    /// Whether a later run may offer a Docker Engine that it finds. Version 0.3 did not record `--no-docker`, so it may not.
    #[serde(default)]
    pub looks_for_docker: bool,
    /// The values of `join --endpoint`.
    #[serde(default)]
    pub endpoints: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RestoreStep {
    /// The manager's data directory is incomplete.
    Started,
    Done,
}

#[derive(Debug)]
pub(super) struct Host {
    prefix: PathBuf,
}

pub(super) fn file_error(doing: &str, path: &Path, error: &dyn std::error::Error) -> CliError {
    CliError::local(
        format!("cannot {doing} {}: {}", path.display(), error_chain(error)),
        "fix that, and run the command again",
    )
}

impl Host {
    pub fn new(prefix: Option<&Path>) -> Result<Self, CliError> {
        let Some(prefix) = prefix else {
            if !Uid::effective().is_root() {
                return Err(CliError::usage(
                    "this command needs root, because it manages system services and /etc/quorate",
                    "run it with `sudo`",
                ));
            }
            return Ok(Self { prefix: "/".into() });
        };
        let prefix = std::path::absolute(prefix).map_err(|error| file_error("use", prefix, &error))?;
        Ok(Self { prefix })
    }

    pub fn etc(&self, file: &str) -> PathBuf {
        self.prefix.join("etc/quorate").join(file)
    }

    pub fn config_file(&self, service: Service) -> PathBuf {
        self.etc(&format!("{}.toml", service.name()))
    }

    pub fn default_data_dir(&self, service: Service) -> PathBuf {
        self.prefix.join("var/lib/quorate").join(service.name())
    }

    /// The values of a service's configuration file that differ from the defaults.
    pub fn own_values(&self, service: Service) -> Result<Table, CliError> {
        let path = self.config_file(service);
        if !path.exists() {
            return Ok(Table::new());
        }
        match service {
            Service::Manager => without_defaults::<ManagerConfig>(&path),
            Service::Runner => without_defaults::<RunnerConfig>(&path),
        }
    }

    pub fn data_dir(&self, service: Service) -> Result<PathBuf, CliError> {
        let values = self.own_values(service)?;
        let configured = get(&values, "data_dir").and_then(Value::as_str);
        Ok(configured.map_or_else(|| self.default_data_dir(service), PathBuf::from))
    }

    /// Whether a service has joined or founded a cluster.
    pub fn has_identity(&self, service: Service) -> Result<bool, CliError> {
        Ok(self.data_dir(service)?.join("identity.json").exists())
    }

    /// Whether a service's directory holds anything. A mount point has `lost+found` from the start.
    pub fn has_data(&self, service: Service) -> Result<bool, CliError> {
        let entries = fs::read_dir(self.data_dir(service)?).into_iter().flatten();
        Ok(entries.flatten().any(|entry| entry.file_name() != "lost+found"))
    }

    /// Renames a service's directory to `NAME.SUFFIX`, unless it is empty. Returns the new path.
    pub fn move_aside(&self, service: Service, suffix: &str) -> Result<Option<PathBuf>, CliError> {
        let dir = self.data_dir(service)?;
        if !self.has_data(service)? {
            return Ok(None);
        }
        let aside = dir.with_extension(suffix);
        fs::rename(&dir, &aside).map_err(|error| {
            let next = "if it is a mount point, move its content elsewhere; then run the command again";
            file_error("move aside", &dir, &error).advised(Some(next.into()))
        })?;
        Ok(Some(aside))
    }

    pub fn manager_id(&self) -> Result<ManagerId, CliError> {
        #[derive(Deserialize)]
        struct Identity {
            manager: ManagerId,
        }
        let path = self.data_dir(Service::Manager)?.join("identity.json");
        Ok(read_json::<Identity>(&path)?.manager)
    }

    pub fn container_id(&self) -> Result<ContainerId, CliError> {
        #[derive(Deserialize)]
        struct Identity {
            container: ContainerId,
        }
        let path = self.data_dir(Service::Runner)?.join("identity.json");
        Ok(read_json::<Identity>(&path)?.container)
    }

    pub fn record(&self) -> Result<Option<Record>, CliError> {
        let path = self.etc("setup.json");
        path.exists().then(|| read_json(&path)).transpose()
    }

    pub fn write_record(&self, record: &Record) -> Result<(), CliError> {
        let text = serde_json::json!(record).to_string();
        let path = self.etc("setup.json");
        // A machine with a full disk must still start.
        if files::read(&path).is_ok_and(|old| old == text) {
            return Ok(());
        }
        write(&path, &text, Access::Public)
    }

    pub fn remove_record(&self) -> Result<(), CliError> {
        remove(&self.etc("setup.json"))
    }

    /// Prevents two commands from changing this machine at once, until the file is dropped.
    pub fn lock(&self) -> Result<File, CliError> {
        let path = self.etc("setup.lock");
        make_parents(&path)?;
        let file = File::create(&path).map_err(|error| file_error("create", &path, &error))?;
        file.try_lock().map_err(|_| {
            CliError::local(
                "another `quorate setup`, `join` or `leave` is running on this machine",
                "wait for it to finish, or stop it if it runs with --foreground",
            )
        })?;
        Ok(file)
    }

    /// Writes a configuration file, and returns whether it changed. The first file that it replaces is kept as `NAME.orig`.
    pub fn write_config(&self, service: Service, values: &Table) -> Result<bool, CliError> {
        let path = self.config_file(service);
        let text = format!("{HEADER}{values}");
        let mut access = Access::Public;
        if let Ok(old) = files::read(&path) {
            if old.parse::<Table>().is_ok_and(|old| old == *values) {
                return Ok(false);
            }
            // A file with passwords must stay as private as it was.
            let is_private = fs::metadata(&path).is_ok_and(|file| file.permissions().mode() & 0o004 == 0);
            access = if is_private { Access::Secret } else { access };
            let original = path.with_extension("toml.orig");
            if !original.exists() {
                write(&original, &old, Access::Secret)?;
            }
        }
        write(&path, &text, access)?;
        Ok(true)
    }
}

/// Reads and validates a configuration file, and leaves out the values that are the defaults.
fn without_defaults<T: Layered>(path: &Path) -> Result<Table, CliError> {
    let loaded = Sources::default().file(Some(path)).load::<T>();
    let loaded = loaded.map_err(|error| file_error("use", path, &error))?;
    let text = files::read(path).map_err(|error| file_error("read", path, &error))?;
    let mut table: Table = text.parse().map_err(|error| file_error("read", path, &error))?;
    // Both are printed in the same way, so `0s` and `0ms` compare equal.
    let printed = |config: T| Value::try_from(config).map_err(|error| file_error("use", path, &error));
    remove_defaults(&mut table, &printed(loaded)?, &printed(T::default())?);
    Ok(table)
}

fn remove_defaults(table: &mut Table, loaded: &Value, defaults: &Value) {
    table.retain(|key, value| match (value, loaded.get(key), defaults.get(key)) {
        (Value::Table(inner), Some(loaded), Some(defaults)) => {
            remove_defaults(inner, loaded, defaults);
            !inner.is_empty()
        }
        // The default name follows the host's, so one that is written out stays.
        (_, loaded, default) => default.is_none() || loaded != default || key == "name",
    });
}

/// The value of a key that has at most one dot.
pub(super) fn get<'a>(table: &'a Table, key: &str) -> Option<&'a Value> {
    match key.split_once('.') {
        Some((section, key)) => table.get(section)?.get(key),
        None => table.get(key),
    }
}

/// Sets or removes a key that has at most one dot.
pub(super) fn put(table: &mut Table, key: &str, value: Option<Value>) {
    match (key.split_once('.'), value) {
        (Some((section, key)), value) => {
            let mut inner = match table.remove(section) {
                Some(Value::Table(inner)) => inner,
                _ => Table::new(),
            };
            put(&mut inner, key, value);
            put(table, section, (!inner.is_empty()).then_some(Value::Table(inner)));
        }
        (None, Some(value)) => drop(table.insert(key.to_owned(), value)),
        (None, None) => drop(table.remove(key)),
    }
}

pub(super) fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, CliError> {
    let text = files::read(path).map_err(|error| file_error("read", path, &error))?;
    serde_json::from_str(&text).map_err(|error| file_error("read", path, &error))
}

/// Creates the directories above a path. Unlike this process's umask, they let the manager's user and agents through.
pub(super) fn make_parents(path: &Path) -> Result<(), CliError> {
    let missing: Vec<_> = path.ancestors().skip(1).take_while(|dir| !dir.exists()).collect();
    for dir in missing.into_iter().rev() {
        let made = fs::DirBuilder::new().mode(0o755).create(dir);
        made.and_then(|()| fs::set_permissions(dir, fs::Permissions::from_mode(0o755)))
            .map_err(|error| file_error("create", dir, &error))?;
    }
    Ok(())
}

pub(super) fn write(path: &Path, text: &str, access: Access) -> Result<(), CliError> {
    make_parents(path)?;
    files::write(path, text.as_bytes(), access).map_err(|error| file_error("write", path, &error))
}

pub(super) fn remove(path: &Path) -> Result<(), CliError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_error("remove", path, &error)),
        _ => Ok(()),
    }
}

/// The ids of the packaged manager's user and group. A static binary must not ask NSS for them.
pub(super) fn manager_user() -> Option<(u32, u32)> {
    let users = fs::read_to_string("/etc/passwd").ok()?;
    let line = users
        .lines()
        .find(|line| line.split(':').next() == Some(MANAGER_USER))?;
    let mut ids = line.split(':').skip(2).map(|id| id.parse().ok());
    ids.next()?.zip(ids.next()?)
}

/// Lets a group read a file that is not public.
pub(super) fn share(path: &Path, group: u32) -> Result<(), CliError> {
    let shared = fs::metadata(path).and_then(|file| {
        lchown(path, None, Some(group))?;
        fs::set_permissions(
            path,
            fs::Permissions::from_mode(file.permissions().mode() | 0o040),
        )
    });
    shared.map_err(|error| file_error("change the group of", path, &error))
}

/// Gives a file, or a directory with its content, to a user and a group. Links are not followed.
pub(super) fn give(path: &Path, owner: (u32, u32)) -> Result<(), CliError> {
    let failed = |error: io::Error| file_error("change the owner of", path, &error);
    if fs::symlink_metadata(path).map_err(failed)?.is_dir() {
        for entry in fs::read_dir(path).map_err(failed)? {
            give(&entry.map_err(failed)?.path(), owner)?;
        }
    }
    lchown(path, Some(owner.0), Some(owner.1)).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_packaged_files_have_no_value_of_their_own_and_edits_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let host = Host::new(Some(dir.path())).unwrap();
        let packaged = [
            (Service::Manager, include_str!("../../../../config/manager.toml")),
            (Service::Runner, include_str!("../../../../config/runner.toml")),
        ];
        for (service, text) in packaged {
            write(&host.config_file(service), text, Access::Public).unwrap();
            assert_eq!(host.own_values(service).unwrap(), Table::new());
            let edited = text.replace("level = \"info\"", "level = \"debug\"");
            write(&host.config_file(service), &edited, Access::Public).unwrap();
            let values = host.own_values(service).unwrap();
            assert_eq!(values.to_string(), "[logs]\nlevel = \"debug\"\n");
            assert!(host.write_config(service, &values).unwrap());
            assert!(!host.write_config(service, &values).unwrap());
            let original = host.config_file(service).with_extension("toml.orig");
            assert_eq!(fs::read_to_string(original).unwrap(), edited);
        }
    }
}
