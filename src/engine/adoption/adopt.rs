//! Bringing a runner into a running container that has none: the static binary is copied in and
//! started there, as the container's own user. Its image stays as it is.
//!
//! Everything goes under `.quorate` in the first place that takes a program and lets it run: the root
//! directory, or where that is read-only a volume or a `tmpfs`. The runner's data directory is named by
//! the engine's id of the container, so that no other container takes its identity for its own. What it
//! keeps there it has again when the container is started again; a `tmpfs` is empty by then, and the runner
//! joins anew, with another key, and is given the same record.
//!
//! In a writable root, the runner keeps its agents' files at the path that they have in every container.
//!
//! The data directory holds the runner's private key. Who can read it can be that runner: the container's
//! own user, whoever is given an image made of the container, and whoever gets its volume later. A volume
//! that another container has already is not used.
//!
//! The join token goes by the environment of the start, never by its arguments, which all can see.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use super::{
    archive::Upload,
    firewall,
    inside::{InsideError, Run, RunningContainer, of_end},
    install_dir::{InstallDir, install_dirs},
    resident::runner_in,
};
use crate::{
    Endpoint, Program,
    connection::{calls::Connection, error::CallError, responses::Inspection},
    model::{KEPT_FILES_ROOT, MAY_ADOPT, Name, Selector, text::sanitize},
    switches,
};

/// Under which directory everything is.
const HOME: &str = ".quorate";

/// Where a runner says why it ended, in its data directory. `runner` writes it.
const LAST_WORDS: &str = "last-words";

/// How long a start is watched for an early end: this often, with such pauses.
const WATCHED: (u32, Duration) = (5, Duration::from_millis(200));

/// A user table is not larger.
const MOST_USERS: usize = 512 << 10;

/// Which runner to bring into which container.
#[derive(Debug, Clone)]
pub struct AdoptionRequest {
    /// The engine's own id of the container.
    pub container: String,
    /// What the runner calls it.
    pub name: Name,
    /// Session addresses of managers, as that container reaches them.
    pub managers: Vec<String>,
    /// Only into a container with these labels.
    pub selector: Selector,
    /// What is brought.
    pub program: Arc<Program>,
}

/// What was found.
#[derive(Debug)]
pub enum Standing {
    /// The container does not run, or is paused: the engine will tell when it goes on.
    Idle,
    /// Its labels keep it out.
    Unmeant,
    /// A runner runs in it already.
    Taken {
        /// Whether it was brought there.
        brought: bool,
    },
    /// The binary is there and runs.
    Prepared(Box<Prepared>),
}

/// Why no runner could be brought in, for a person to act on.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    /// The engine does not do what it is asked for.
    #[error("engine error: {0}")]
    Engine(String),
    /// It can't be done in this container.
    #[error("{0}")]
    Impossible(String),
}

impl From<CallError> for AdoptError {
    fn from(error: CallError) -> Self {
        Self::Engine(error.told())
    }
}

impl From<InsideError> for AdoptError {
    fn from(error: InsideError) -> Self {
        Self::Impossible(error.to_string())
    }
}

/// A container with the binary in it, tried out.
#[derive(Debug)]
pub struct Prepared {
    inside: RunningContainer,
    command: Vec<String>,
    data: String,
    /// Why the runner that was brought in before ended, if one was and said so.
    pub last_words: Option<String>,
}

/// Whether a container may be given a runner, by the labels that its engine tells of it.
pub fn is_meant<'a>(selector: &Selector, label: impl Fn(&str) -> Option<&'a str>) -> bool {
    label(MAY_ADOPT).and_then(switches::parse) != Some(false) && selector.holds(label)
}

/// Looks at the container and, if no runner is in it, copies the binary in and tries it out.
///
/// # Errors
/// [`AdoptError`]; nothing was started then.
pub async fn prepare(engine: &Endpoint, request: &AdoptionRequest) -> Result<Standing, AdoptError> {
    let inside = RunningContainer {
        connection: Connection::open(engine)
            .await
            .map_err(|error| AdoptError::Engine(format!("{}: {}", engine.url, error.told())))?,
        container: request.container.clone(),
    };
    let found = inside.inspect().await?;
    let state = found.state.clone().unwrap_or_default();
    if state.running != Some(true) || state.paused == Some(true) {
        return Ok(Standing::Idle);
    }
    let labels = found.config.as_ref().and_then(|config| config.labels.as_ref());
    let label = |key: &str| labels.and_then(|labels| labels.get(key)).map(String::as_str);
    // All of them: of a container with very many, only some are told while it is watched.
    if !is_meant(&request.selector, label) {
        return Ok(Standing::Unmeant);
    }
    let resident = runner_in(&inside, &found, HOME).await;
    let resident = resident.map_err(|error| {
        AdoptError::Engine(format!("cannot list the processes in the container: {error}"))
    })?;
    if let Some(brought) = resident {
        return Ok(Standing::Taken { brought });
    }
    check_machine(&inside, &found, &request.program).await?;
    let owner = owner(&inside, &found).await?;
    let dirs = install_dirs(&found);
    if dirs.is_empty() {
        return Err(AdoptError::Impossible(
            "the container's root file system is read-only, and it has no volume or tmpfs with `exec` for the binary"
                .into(),
        ));
    }
    let installed = async {
        let Some(table) = firewall::needed(&found, owner) else {
            return Ok(());
        };
        match firewall::install(&inside, &found, &request.program, table).await {
            // The next attempt may succeed, and nothing adds the table once the runner has started.
            Err(InsideError::Call(error)) if error.is_transient() => return Err(error),
            // The runner reports that the table is missing.
            Err(error) => {
                tracing::warn!(container = %request.name, ?table, %error, "cannot install an nftables table")
            }
            Ok(()) => {}
        }
        Ok(())
    };
    let (standing, installed) = tokio::join!(bring(inside.clone(), request, owner, dirs), installed);
    installed?;
    standing
}

/// Copies the binary into the first directory that takes it.
async fn bring(
    inside: RunningContainer,
    request: &AdoptionRequest,
    owner: u32,
    dirs: Vec<InstallDir>,
) -> Result<Standing, AdoptError> {
    let mut failures = Vec::new();
    for dir in dirs {
        if let Some(volume) = &dir.volume
            && !inside.connection.has_alone(&inside.container, volume).await?
        {
            failures.push(format!(
                "in {}: the volume is shared with another container",
                dir.path
            ));
            continue;
        }
        let way = Way::new(request, &dir);
        let last_words = last_words(&inside, &way.data).await;
        match way.bring(&inside, &request.program, owner).await {
            Ok(()) => {
                return Ok(Standing::Prepared(Box::new(Prepared {
                    inside,
                    command: way.command,
                    data: way.data,
                    last_words,
                })));
            }
            // The directory is not at fault.
            Err(InsideError::Call(error @ CallError::TimedOut(_))) => return Err(error.into()),
            Err(InsideError::Call(error)) if error.is_full() => {
                failures.push(format!("in {}: the disk is full", dir.path))
            }
            Err(error) => failures.push(format!("in {}: {error}", dir.path)),
        }
    }
    Err(AdoptError::Impossible(failures.join("; ")))
}

impl Prepared {
    /// Starts the runner, which joins with `token`, and sees whether it goes on. What the engine does not
    /// say is no failure: the runner may be there, and whoever looks next will see.
    ///
    /// # Errors
    /// [`AdoptError`] when it certainly did not start or has ended.
    pub async fn start(self, token: &str) -> Result<(), AdoptError> {
        let env = vec![
            format!("QUORATE_JOIN_TOKEN={token}"),
            // The container's own would exclude it; empty stands for none.
            "QUORATE_JOIN_TOKEN_FILE=".to_owned(),
        ];
        let run = Run {
            command: &self.command,
            env,
        };
        let Some(id) = self.inside.start(run).await? else {
            return Ok(());
        };
        for _ in 0..WATCHED.0 {
            sleep(WATCHED.1).await;
            let Ok(now) = self.inside.look(&id).await else {
                continue;
            };
            if now.running == Some(false) {
                let said = last_words(&self.inside, &self.data).await;
                let how = of_end(now.exit_code, &said.unwrap_or_default());
                return Err(AdoptError::Impossible(format!(
                    "the runner exited immediately: {how}"
                )));
            }
        }
        Ok(())
    }
}

async fn check_machine(
    inside: &RunningContainer,
    found: &Inspection,
    program: &Program,
) -> Result<(), AdoptError> {
    let platform = found.platform.as_deref().unwrap_or_default();
    if !matches!(platform, "" | "linux") {
        return Err(AdoptError::Impossible(format!(
            "the container's platform is {platform}, but the binary is for linux"
        )));
    }
    let Some(image) = &found.image else {
        return Ok(());
    };
    match inside.machine_of(image).await {
        Some(theirs) if theirs != program.machine() => Err(AdoptError::Impossible(format!(
            "the container's image is for {theirs}, but the binary is for {}",
            program.machine()
        ))),
        _ => Ok(()),
    }
}

/// The id of the user that the container runs as.
async fn owner(inside: &RunningContainer, found: &Inspection) -> Result<u32, AdoptError> {
    let user = found.config.as_ref().and_then(|config| config.user.as_deref());
    let user = user.unwrap_or_default();
    let name = user.split(':').next().unwrap_or_default();
    if name.is_empty() {
        return Ok(0);
    }
    if let Ok(id) = name.parse() {
        return Ok(id);
    }
    let users = inside.read_linked("/etc/passwd", MOST_USERS).await;
    let users = users.map_err(|error| {
        AdoptError::Impossible(format!(
            "the container runs as user {name:?}, but its /etc/passwd cannot be read: {error}"
        ))
    })?;
    user_id(&String::from_utf8_lossy(&users), name).ok_or_else(|| {
        AdoptError::Impossible(format!(
            "the container runs as user {name:?}, who is not in its /etc/passwd"
        ))
    })
}

/// A user's id in lines such as `name:x:1000:1000::/home/name:/bin/sh`.
fn user_id(users: &str, name: &str) -> Option<u32> {
    let mut fields = users.lines().map(|line| line.split(':'));
    let mut line = fields.find(|line| line.clone().next() == Some(name))?;
    line.nth(2)?.parse().ok()
}

/// How the runner is brought into one directory.
struct Way {
    dir: InstallDir,
    binary: String,
    data: String,
    command: Vec<String>,
}

impl Way {
    fn new(request: &AdoptionRequest, dir: &InstallDir) -> Self {
        let home = format!("{}/{HOME}", dir.path.trim_end_matches('/'));
        let binary = format!("{home}/quorate");
        let data = format!("{home}/{}", short(&request.container));
        let command = [
            binary.as_str(),
            "runner",
            "--data-dir",
            &data,
            "--name",
            &request.name,
            "--managers",
            &request.managers.join(","),
            "--set",
            &format!("adopted={}", request.container),
        ];
        Self {
            dir: dir.clone(),
            command: command.map(str::to_owned).to_vec(),
            binary,
            data,
        }
    }

    /// Copies the binary in and sees whether it runs there and takes its configuration.
    async fn bring(
        &self,
        inside: &RunningContainer,
        program: &Program,
        owner: u32,
    ) -> Result<(), InsideError> {
        if self.dir.by_shell {
            self.feed(inside, program).await?;
        } else {
            self.upload(inside, program, owner).await?;
        }
        let mut command = self.command.clone();
        command.push("--print-config".into());
        let run = Run {
            command: &command,
            env: Vec::new(),
        };
        inside.run(run).await.map(drop)
    }

    async fn upload(
        &self,
        inside: &RunningContainer,
        program: &Program,
        owner: u32,
    ) -> Result<(), InsideError> {
        let data = self.data.rsplit('/').next().unwrap_or_default();
        let mut upload = Upload::new();
        upload.directory(&format!("{HOME}/"), 0o755, 0)?;
        upload.directory(&format!("{HOME}/{data}/"), 0o700, owner)?;
        if self.dir.takes_kept_files && owner != 0 {
            // The runner moves its agents' directory there, and only root could create it.
            upload.directory(KEPT_FILES_ROOT.trim_end_matches("agents"), 0o711, owner)?;
        }
        let name = format!("{HOME}/quorate");
        inside.upload(&self.dir.path, upload, &name, program.path()).await
    }

    /// With the container's own `sh`. The paths are arguments, so that no name is taken for a command.
    async fn feed(&self, inside: &RunningContainer, program: &Program) -> Result<(), InsideError> {
        const SCRIPT: &str = "umask 077 && mkdir -p \"$2\" && cat > \"$1.new\" && chmod 755 \"$1.new\" && mv -f \"$1.new\" \"$1\"";
        let command = ["sh", "-c", SCRIPT, "sh", &self.binary, &self.data];
        let command = command.map(str::to_owned);
        let run = Run {
            command: &command,
            env: Vec::new(),
        };
        inside.feed(run, program.path()).await.map(drop)
    }
}

async fn last_words(inside: &RunningContainer, data: &str) -> Option<String> {
    let said = inside.read(&format!("{data}/{LAST_WORDS}"), 512).await.ok()?;
    let said = sanitize(&String::from_utf8_lossy(&said), 512);
    Some(said).filter(|said| !said.is_empty())
}

/// Enough of an engine's id to tell its containers apart.
pub(super) fn short(container: &str) -> String {
    container.chars().take(12).collect()
}

#[cfg(test)]
#[path = "adopt_tests.rs"]
mod tests;
