//! From a spec to a process: which file, which environment; with reasons a person can act on.

use std::{
    env,
    ffi::OsString,
    fs, io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use super::{
    exec::Options,
    handle::{Launch, Process, Spawner, Wiring},
    stray::Mark,
};
use crate::{
    blocking, bridge,
    isolation::{level::Workplace, user_db::user_name},
    model::{AgentSpec, ContainerId, ENTRY_POINT_FILE, EntryPoint, PlacementId, ReplicaId, Revision},
};

pub(crate) const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The container, placement, replica and epoch of an agent's process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AgentIdentity {
    pub container: ContainerId,
    pub placement: PlacementId,
    pub replica: ReplicaId,
    pub epoch: Revision,
}

/// The variables with the name of an agent's user.
const USER_VARIABLES: [&str; 2] = ["USER", "LOGNAME"];

/// The variables that replace directories below `$HOME`: <https://specifications.freedesktop.org/basedir-spec/latest/>.
const XDG_HOMES: [&str; 4] = [
    "XDG_CACHE_HOME",
    "XDG_CONFIG_HOME",
    "XDG_DATA_HOME",
    "XDG_STATE_HOME",
];

/// What a container gives its agents, as its runner has it.
pub(crate) struct Inherited {
    env: Vec<(String, OsString)>,
    dir: Option<PathBuf>,
}

impl Inherited {
    /// The runner's environment without its own settings. Its working directory counts where that is the container's.
    pub(crate) fn of_runner(started_by_engine: bool) -> Self {
        let named = env::vars_os().filter_map(|(key, value)| Some((key.into_string().ok()?, value)));
        // These two name directories of the runner's shell.
        let is_own = |key: &str| key.starts_with("QUORATE_") || matches!(key, "PWD" | "OLDPWD");
        Self {
            env: named.filter(|(key, _)| !is_own(key)).collect(),
            dir: env::current_dir()
                .ok()
                .filter(|dir| started_by_engine && dir != Path::new("/")),
        }
    }

    /// The image's `WORKDIR`, if a spec runs the image's default command. That command was written for it, and not for a bundle.
    /// A Compose service that runs as the image's user starts there with any command.
    pub(crate) fn dir_of_default_command(&self, spec: &AgentSpec) -> Option<PathBuf> {
        // As in Docker. A program that changes its user could not enter the agent's own directory.
        if spec.working_dir.is_none()
            && spec.bundles.is_none()
            && spec.container.as_ref().is_some_and(|one| one.as_image_user)
        {
            return Some(self.dir.clone().unwrap_or_else(|| "/".into()));
        }
        let is_default = spec.command.is_empty() && spec.args.is_empty() && spec.working_dir.is_none();
        // A generation from before version 0.3 has no digest, and keeps running in its bundle.
        self.dir
            .clone()
            .filter(|_| is_default && spec.image_digest.is_some())
    }

    /// How a command runs in the container, outside any agent. The program is still to be named.
    pub(crate) fn launch(&self, mark: Mark, options: Options) -> Launch {
        let path = ("PATH".to_owned(), DEFAULT_PATH.into());
        Launch {
            program: PathBuf::new(),
            args: Vec::new(),
            env: [path].into_iter().chain(self.env.iter().cloned()).collect(),
            dir: self.dir.clone().unwrap_or_else(|| "/".into()),
            mark,
            options,
            fence: None,
            shims: Default::default(),
        }
    }

    /// How an agent runs, and whatever runs beside it; not under a fence yet. Of two variables the later one counts: the
    /// container's, the spec's, `more`, and then who the agent is.
    pub(crate) fn launch_of(
        &self,
        spec: &AgentSpec,
        who: AgentIdentity,
        place: Workplace,
        more: Vec<(String, OsString)>,
    ) -> Launch {
        let mark = Mark::of_placement(who.container, who.placement).with_users(place.own_user);
        let options = Options {
            confinement: place.confinement,
            output: spec.output,
            // Other agents share /tmp with it. In a container of its own, other users are its own programs.
            is_private: place.own_user.is_some() && !spec.has_own_containers(),
            ..Options::default()
        };
        let mut launch = self.launch(mark, options);
        let dir = spec.working_dir.as_ref().map(PathBuf::from).or(self.dir.clone());
        launch.dir = dir.unwrap_or_else(|| place.dir.clone());
        launch.env.retain(|(key, _)| !spec.clean_env || key == "PATH");
        let has_private_home = spec.has_private_home();
        if has_private_home {
            // A program would write to these directories of the runner's user, where nothing is saved.
            launch.env.retain(|(key, _)| !XDG_HOMES.contains(&key.as_str()));
        }
        if has_private_home || place.confinement.user.is_some() || launch.variable("HOME").is_none() {
            launch.env.push(("HOME".into(), place.dir.into()));
        }
        if place.confinement.user.is_some() {
            // The container's values name the runner's user. Programs look a numeric `user` up in /etc/passwd themselves.
            launch
                .env
                .retain(|(key, _)| !USER_VARIABLES.contains(&key.as_str()));
            // A spec that sets one of them decides both, because programs differ in which one they read first.
            let given = USER_VARIABLES.iter().find_map(|key| spec.env.get(*key));
            let name = given
                .or(spec.user.as_ref())
                .cloned()
                .unwrap_or_else(|| user_name(who.replica));
            if name.parse::<u32>().is_err() {
                launch
                    .env
                    .extend(USER_VARIABLES.map(|key| (key.to_owned(), name.as_str().into())));
            }
        }
        launch
            .env
            .extend(spec.env.iter().map(|(key, value)| (key.clone(), value.into())));
        launch.env.extend(more);
        let told = [
            ("QUORATE_AGENT", spec.name.to_string()),
            ("QUORATE_AGENT_ID", who.replica.agent.to_string()),
            ("QUORATE_REPLICA", who.replica.ordinal.to_string()),
            ("QUORATE_PLACEMENT", who.placement.to_string()),
            ("QUORATE_EPOCH", who.epoch.to_string()),
            ("QUORATE_CONTAINER", who.container.to_string()),
        ];
        launch
            .env
            .extend(told.map(|(key, value)| (key.to_owned(), value.into())));
        launch
    }
}

impl Launch {
    pub(crate) fn variable(&self, name: &str) -> Option<&OsString> {
        self.env
            .iter()
            .rfind(|(key, _)| key == name)
            .map(|(_, value)| value)
    }

    /// A hint for the reason of a failure, if the mode of the working directory keeps the user from writing there. Blocks.
    pub(crate) fn unwritable_dir(&self) -> Option<String> {
        let account = self
            .options
            .confinement
            .user
            .filter(|account| account.user != 0)?;
        let found = fs::metadata(&self.dir).ok()?;
        let write = match (found.uid() == account.user, found.gid() == account.group) {
            (true, _) => 0o200,
            (false, true) => 0o020,
            (false, false) => 0o002,
        };
        let dir = self.dir.display();
        (found.mode() & write == 0).then(|| {
            format!(
                "its user cannot write to {dir}: if it needs to, set `working_dir` or `user`, or use $QUORATE_WORK_DIR"
            )
        })
    }

    /// The same, of a spec's command or else of its image's entry point. Blocks.
    ///
    /// # Errors
    /// Why it can't be started, for a person to act on.
    pub(crate) fn of_spec(&self, spec: &AgentSpec) -> Result<Self, String> {
        let launch = self.of_program(spec)?;
        if !spec.is_bridged() {
            return Ok(launch);
        }
        let bridge = [
            bridge::SUBCOMMAND.to_owned(),
            launch.program.to_string_lossy().into_owned(),
        ];
        Ok(Self {
            // The process that executes it is this binary already.
            program: "/proc/self/exe".into(),
            args: bridge.into_iter().chain(launch.args).collect(),
            ..launch
        })
    }

    fn of_program(&self, spec: &AgentSpec) -> Result<Self, String> {
        let Some(image) = spec.image.as_ref().filter(|_| spec.command.is_empty()) else {
            return self.of_command(&spec.command, &spec.args);
        };
        let saved = fs::read(ENTRY_POINT_FILE).and_then(|json| Ok(serde_json::from_slice(&json)?));
        let entry_point: EntryPoint = saved.map_err(|e| {
            format!(
                "cannot read the image's entry point from {ENTRY_POINT_FILE}: {}",
                plain(&e)
            )
        })?;
        match entry_point.command(&spec.args).split_first() {
            Some((program, args)) => self.of_command(program, args),
            None => Err(format!(
                "image `{image}` has no entry point or default command: set `command`"
            )),
        }
    }

    /// The same, of this command. Blocks.
    ///
    /// # Errors
    /// Why it can't be started, for a person to act on.
    pub(crate) fn of_command(&self, command: &str, args: &[String]) -> Result<Self, String> {
        let dir = self.dir.display();
        let found = fs::metadata(&self.dir)
            .map_err(|e| format!("cannot use the working directory {dir}: {}", plain(&e)))?;
        if !found.is_dir() {
            return Err(format!("the working directory {dir} is not a directory"));
        }
        let path = self.variable("PATH").cloned().unwrap_or_default();
        Ok(Self {
            program: find_program(command, &self.dir, &path)?,
            args: args.to_vec(),
            ..self.clone()
        })
    }

    /// Starts a command beside what this launches: as the same user, in the same environment, under the same fence.
    ///
    /// # Errors
    /// Why it can't be started, for a person to act on.
    pub(crate) async fn beside(
        &self,
        spawner: &Spawner,
        command: Vec<String>,
        wiring: Wiring,
    ) -> Result<Process, String> {
        let part = Self {
            mark: self.mark.of_part(),
            ..self.clone()
        };
        let launch = blocking(move || {
            let (program, args) = command.split_first().ok_or("no command was given")?;
            part.of_command(program, args)
        });
        spawner
            .spawn(launch.await?, wiring)
            .await
            .map_err(|e| format!("cannot start a process: {e}"))
    }
}

/// The file of a command: a path (relative ones from the working directory), or a name on `PATH`.
pub(crate) fn find_program(command: &str, dir: &Path, path: &OsString) -> Result<PathBuf, String> {
    search(command, dir, path).map_err(|why| {
        if command.contains(' ') && !dir.join(command).exists() {
            format!("{why}; a command is not split at spaces, so list its arguments separately, as in `args`")
        } else {
            why
        }
    })
}

fn search(command: &str, dir: &Path, path: &OsString) -> Result<PathBuf, String> {
    if command.contains('/') {
        let file = dir.join(command);
        return check_program(&file).map(|()| file);
    }
    let mut refused = None;
    for place in env::split_paths(path) {
        let file = dir.join(place).join(command);
        match check_program(&file) {
            Ok(()) => return Ok(file),
            Err(why) if file.exists() => refused = refused.or(Some(why)),
            Err(_) => {}
        }
    }
    Err(refused.unwrap_or_else(|| format!("no such program on PATH ({}): {command}", path.display())))
}

fn check_program(file: &Path) -> Result<(), String> {
    let found = fs::metadata(file).map_err(|e| format!("{}: {}", plain(&e), file.display()))?;
    if found.is_dir() {
        return Err(format!("a directory, not a program: {}", file.display()));
    }
    if found.permissions().mode() & 0o111 == 0 {
        return Err(format!("not executable (chmod +x it): {}", file.display()));
    }
    Ok(())
}

fn plain(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::NotFound => "no such file".into(),
        io::ErrorKind::PermissionDenied => "permission denied".into(),
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{isolation::confinement::Confinement, model::AgentId};

    fn spec(command: &str) -> AgentSpec {
        serde_json::from_value(serde_json::json!({
            "name": "worker",
            "command": command,
            "args": ["-c", "true"],
            "env": {"MODE": "test", "QUORATE_EPOCH": "999"},
        }))
        .unwrap()
    }

    fn try_launch(spec: &AgentSpec, home: &Path) -> Result<Launch, String> {
        let who = AgentIdentity {
            container: ContainerId(2),
            placement: PlacementId(3),
            replica: ReplicaId {
                agent: AgentId(1),
                ordinal: 1,
            },
            epoch: 7,
        };
        let place = Workplace {
            dir: home.to_owned(),
            confinement: Confinement::default(),
            own_user: None,
        };
        let inherited = Inherited {
            env: vec![
                ("KEY".into(), "the container's".into()),
                ("HOME".into(), "/home/runner".into()),
                ("XDG_DATA_HOME".into(), "/home/runner/data".into()),
            ],
            dir: None,
        };
        inherited
            .launch_of(spec, who, place, Vec::new())
            .of_command(&spec.command, &spec.args)
    }

    #[test]
    fn the_environment_is_the_containers_and_the_identity_is_not_the_specs() {
        let home = tempfile::tempdir().unwrap();
        let launch = try_launch(&spec("sh"), home.path()).unwrap();
        assert!(launch.program.is_absolute() && launch.program.ends_with("sh"));
        assert_eq!(launch.dir, home.path());
        let last = |key: &str| {
            let all = launch.env.iter().rev();
            all.clone()
                .find(|(k, _)| k == key)
                .map(|(_, v)| v.to_str().unwrap().to_owned())
        };
        assert_eq!(last("MODE").as_deref(), Some("test"));
        assert_eq!(last("QUORATE_EPOCH").as_deref(), Some("7"));
        assert_eq!(last("QUORATE_AGENT").as_deref(), Some("worker"));
        assert_eq!(last("QUORATE_AGENT_ID"), Some(AgentId(1).to_string()));
        assert_eq!(last("QUORATE_REPLICA").as_deref(), Some("1"));
        assert_eq!(last("QUORATE_PLACEMENT"), Some(PlacementId(3).to_string()));
        assert_eq!(last("HOME").as_deref(), Some("/home/runner"));
        assert_eq!(last("KEY").as_deref(), Some("the container's"));
        let clean = AgentSpec {
            clean_env: true,
            ..spec("sh")
        };
        let clean = try_launch(&clean, home.path()).unwrap();
        assert_eq!(clean.variable("KEY"), None);
        assert_eq!(clean.variable("HOME").unwrap(), home.path());
    }

    #[test]
    fn an_agent_that_keeps_files_has_its_own_home_without_a_user_of_its_own() {
        let home = tempfile::tempdir().unwrap();
        let mut kept = AgentSpec {
            files: Some(Box::default()),
            ..spec("sh")
        };
        // An agent of an earlier release may have its data there.
        let launch = try_launch(&kept, home.path()).unwrap();
        assert_eq!(launch.variable("HOME").unwrap(), "/home/runner");
        kept.add_defaults(5);
        let launch = try_launch(&kept, home.path()).unwrap();
        assert_eq!(launch.variable("HOME").unwrap(), home.path());
        assert_eq!(launch.variable("XDG_DATA_HOME"), None);
    }

    #[test]
    fn what_is_missing_is_named() {
        let home = tempfile::tempdir().unwrap();
        std::fs::write(home.path().join("data"), "x").unwrap();
        for (command, reason) in [
            ("/no/such/file", "no such file: /no/such/file"),
            ("no-such-program", "no such program on PATH"),
            ("./data", "not executable"),
            ("/tmp/", "a directory, not a program"),
        ] {
            let error = try_launch(&spec(command), home.path()).unwrap_err();
            assert!(error.contains(reason), "{command}: {error}");
        }
        let mut lost = spec("sh");
        lost.working_dir = Some("/no/such/dir".into());
        let error = try_launch(&lost, home.path()).unwrap_err();
        assert_eq!(
            error,
            "cannot use the working directory /no/such/dir: no such file"
        );
    }
}
