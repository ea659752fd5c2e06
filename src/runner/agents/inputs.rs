//! Configs and secrets, as an agent finds them: variables, and files in memory that only it can read.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Write},
    os::unix::{
        ffi::OsStrExt,
        fs::{OpenOptionsExt, PermissionsExt, fchown, symlink},
    },
    path::PathBuf,
};

use super::dirs::passable;
use crate::{
    isolation::account::Account,
    model::{AgentSpec, InputKey, InputValue, SECRETS_LINK},
};

const CONFIGS: &str = "configs";
const SECRETS: &str = "secrets";

/// The values of what a spec names, as far as they exist.
pub(crate) type Inputs = BTreeMap<InputKey, InputValue>;

/// Where one placement's files are, and whose they are.
#[derive(Debug, Clone)]
pub(crate) struct InputFiles {
    pub dir: PathBuf,
    pub in_memory: bool,
    pub owner: Option<Account>,
    /// Whether the agent has the container to itself, and all users there may read its secrets.
    pub is_world_readable: bool,
}

impl InputFiles {
    /// The variables that hold inputs, and those that say where the files are.
    pub(super) fn variables(&self, spec: &AgentSpec, inputs: &Inputs) -> Vec<(String, OsString)> {
        let values = spec
            .inputs()
            .filter_map(|(key, how)| Some((how.env.clone()?, inputs.get(&key)?)));
        let values = values.map(|(name, value)| (name, OsStr::from_bytes(&value.bytes).to_owned()));
        let dirs = [("QUORATE_CONFIGS", CONFIGS), ("QUORATE_SECRETS", SECRETS)];
        values
            .chain(dirs.map(|(name, dir)| (name.to_owned(), self.dir.join(dir).into())))
            .collect()
    }

    /// Makes everything ready for a process that is to start. Blocks.
    ///
    /// # Errors
    /// Why an input can't be given, for a person to act on.
    pub(crate) fn provide(&self, spec: &AgentSpec, inputs: &Inputs) -> Result<(), String> {
        for (key, how) in spec.inputs() {
            let value = inputs.get(&key).ok_or_else(|| format!("{key} does not exist"))?;
            if how.env.is_none() {
                self.write(&key, value)
                    .and_then(|()| self.link_short_name(spec, &key))
                    .map_err(|error| format!("cannot write {key} to a file: {error}"))?;
            } else if value.bytes.contains(&0) {
                return Err(format!(
                    "{key} contains a NUL byte, which an environment variable cannot hold: omit `env`"
                ));
            }
        }
        if self.is_world_readable {
            // The link of an earlier placement is replaced. Creating the new one reports any real problem.
            let _ = fs::remove_file(SECRETS_LINK);
            symlink(self.dir.join(SECRETS), SECRETS_LINK)
                .map_err(|error| format!("cannot create {SECRETS_LINK}: {error}"))?;
        }
        Ok(())
    }

    /// Provides a file also under its name without the namespace's prefix, unless another input has that name.
    fn link_short_name(&self, spec: &AgentSpec, key: &InputKey) -> io::Result<()> {
        let (dir, name, siblings) = match key {
            InputKey::Config(name) => (CONFIGS, name, &spec.configs),
            InputKey::Secret(name) => (SECRETS, name, &spec.secrets),
        };
        let prefix = spec.env.get(crate::model::INPUT_PREFIX);
        let short = prefix.and_then(|prefix| name.as_str().strip_prefix(prefix.as_str()));
        // The variable is the user's, so the rest of the name could be empty or `..`.
        let short = short.filter(|short| short.parse::<crate::model::Name>().is_ok());
        let Some(short) = short.filter(|short| siblings.iter().all(|one| one.name.as_str() != *short)) else {
            return Ok(());
        };
        let link = self.dir.join(dir).join(short);
        // The link of an earlier start is replaced. Creating the new one reports any real problem.
        let _ = fs::remove_file(&link);
        symlink(name.as_str(), link)
    }

    /// Replaces a file at once: a reader gets the old value or the new one. Blocks.
    pub(crate) fn write(&self, key: &InputKey, value: &InputValue) -> io::Result<()> {
        let (dir, name) = match key {
            InputKey::Config(name) => (self.dir.join(CONFIGS), name),
            InputKey::Secret(name) if self.in_memory => (self.dir.join(SECRETS), name),
            InputKey::Secret(_) => {
                return Err(io::Error::other(
                    "the container has no /dev/shm, and secrets are never written to disk",
                ));
            }
        };
        passable(&dir)?;
        let new = self.dir.join("input.new");
        // A runner may have died in the middle of this.
        let _ = fs::remove_file(&new);
        let mut file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o400)
            .open(&new)?;
        file.write_all(&value.bytes)?;
        if self.is_world_readable {
            file.set_permissions(fs::Permissions::from_mode(0o444))?;
        }
        fchown(
            &file,
            self.owner.map(|owner| owner.user),
            self.owner.map(|owner| owner.group),
        )?;
        fs::rename(new, dir.join(name.as_str()))
    }
}
