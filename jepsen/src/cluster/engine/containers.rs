//! The containers of the engine, and what is done to them. What may end something in one is written into the history
//! first: it is the cause of whatever ends there from then on.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::{DOES_WITHIN, Engine, Guise};
use crate::history::HARM;

/// The containers that are always there, by name.
const SLOTS: [&str; 3] = ["docked-1", "docked-2", "docked-3"];

/// Says which of them one is, whatever its name is at the time.
const SLOT: &str = "jepsen.slot";

/// Counts containers, so that each has its own.
pub(super) const TURN: &str = "turn";

/// Holds nothing: programs and libraries are this machine's.
const IMAGE: &str = "nothing";
const SYSTEM: [&str; 4] = ["/usr", "/bin", "/lib", "/lib64"];

/// Begins a program with what it prints appended to a file.
const LOGGED: &str = r#"exec "$@" >>"$0" 2>&1"#;

/// A container, as its engine tells of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineContainer {
    /// The engine's own id of it.
    pub id: String,
    pub name: String,
    /// `running`, `paused`, `exited` and so on.
    pub state: String,
    /// The name it had at first, if it is one of those that are always there.
    pub slot: String,
    /// Its label of that name.
    pub turn: String,
}

fn told(line: &str) -> Option<EngineContainer> {
    let mut columns = line.split('|').map(str::to_owned);
    Some(EngineContainer {
        id: columns.next()?,
        name: columns.next()?,
        state: columns.next()?,
        slot: columns.next()?,
        turn: columns.next()?,
    })
}

impl Engine {
    pub(super) async fn make_image(&self, guise: Guise) -> Result<()> {
        let archive = self.dir.join("nothing.tar");
        fs::write(&archive, [0; 1024]).context("an archive can't be written")?;
        let archive = archive.to_str().context("a directory's name is no text")?;
        self.docker_of(guise, &["import", archive, IMAGE]).await.map(drop)
    }

    /// All containers, by name.
    ///
    /// # Errors
    /// The engine does not tell.
    pub async fn containers(&self) -> Result<Vec<EngineContainer>> {
        let columns = ["{{.ID}}", "{{.Names}}", "{{.State}}"].map(str::to_owned);
        let labels = [SLOT, TURN].map(|label| format!("{{{{.Label \"{label}\"}}}}"));
        let format = [&columns[..], &labels].concat().join("|");
        let list = ["ps", "--all", "--no-trunc", "--format", &format];
        let mut all: Vec<_> = self.docker(&list).await?.lines().filter_map(told).collect();
        all.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    /// Runs a container with a runner in it.
    ///
    /// # Errors
    /// The engine does not.
    pub async fn run_runner(&self, name: &str) -> Result<()> {
        let text = |path: &Path| path.to_str().map(str::to_owned).context("a path is no text");
        let node = &self.setup.node;
        let log = text(&self.dir.join("logs").join(format!("{name}.log")))?;
        let (binary, token) = (text(&node.binary)?, text(&node.bundle.join("join.token"))?);
        let managers = self.setup.sessions.as_str();
        let program = ["/bin/sh", "-c", LOGGED, &log, &binary, "runner"];
        let options = ["--name", name, "--managers", managers, "--data-dir", "/data"];
        let joining = ["--join-token-file", &token];
        let command = [&program[..], &options, &joining].concat();
        self.run_container(Guise::Itself, name, &command).await.map(drop)
    }

    /// Runs a container that has no runner, for managers to bring one in; gives its id.
    ///
    /// # Errors
    /// The engine does not.
    pub async fn run_candidate(&self, name: &str) -> Result<String> {
        self.run_container(Guise::Itself, name, &["/bin/sleep", "infinity"])
            .await
    }

    /// Has the engine without its containers run another one, without a runner, under a name that one of them has; gives
    /// its id.
    ///
    /// # Errors
    /// It is not this engine that answers, or it does not.
    pub async fn run_namesake(&self) -> Result<String> {
        self.make_image(Guise::Emptied).await?;
        self.run_container(Guise::Emptied, SLOTS[0], &["/bin/sleep", "infinity"])
            .await
    }

    /// Removes that one.
    ///
    /// # Errors
    /// The engine does not.
    pub async fn remove_namesake(&self, id: &str) -> Result<()> {
        self.docker_of(Guise::Emptied, &["rm", "--force", "--volumes", id])
            .await
            .map(drop)
    }

    async fn run_container(&self, guise: Guise, name: &str, command: &[&str]) -> Result<String> {
        let node = &self.setup.node;
        let (files, token) = (&self.setup.agent_files, node.bundle.join("join.token"));
        let turn = self.made.fetch_add(1, Ordering::Relaxed);
        let mut options = vec![
            format!("--name={name}"),
            "--label=quorate.enable=true".to_owned(),
            format!("--label={TURN}={turn}"),
        ];
        if SLOTS.contains(&name) {
            options.push(format!("--label={SLOT}={name}"));
        }
        // Another engine gives out addresses that are taken.
        if guise != Guise::Itself {
            options.push("--network=none".to_owned());
        }
        let system = SYSTEM.map(Path::new).into_iter().filter(|path| path.exists());
        let read = system.chain([&*node.binary, &files.program, &token]);
        let written = [&*files.lives, &self.dir.join("logs")];
        // Under the names that they have here, which is what agents are told.
        let mount = |path: &Path| format!("--mount=type=bind,source={0},target={0}", path.display());
        options.extend(read.map(|path| mount(path) + ",readonly"));
        options.extend(written.map(mount));
        let environment = node.environment.iter();
        options.extend(environment.map(|(name, value)| format!("--env={name}={value}")));
        let mut arguments = vec!["run", "--detach"];
        arguments.extend(options.iter().map(String::as_str));
        arguments.push(IMAGE);
        arguments.extend(command);
        self.docker_of(guise, &arguments).await
    }

    fn harm(&self, id: &str) {
        self.setup.recorder.nemesis(HARM, json!({"container": id}));
    }

    /// Removes a container with all that runs in it.
    ///
    /// # Errors
    /// The engine does not.
    pub async fn remove(&self, id: &str) -> Result<()> {
        self.harm(id);
        self.docker(&["rm", "--force", "--volumes", id]).await.map(drop)
    }

    /// Has everything in a container stand still, sooner than the engine's own program could ask for it.
    ///
    /// # Errors
    /// The engine does not.
    pub async fn pause(&self, id: &str) -> Result<()> {
        self.harm(id);
        let asked = async {
            let mut engine = UnixStream::connect(self.socket(Guise::Itself)).await?;
            let request = format!("POST /containers/{id}/pause HTTP/1.0\r\n\r\n");
            engine.write_all(request.as_bytes()).await?;
            let mut answer = String::new();
            engine.read_to_string(&mut answer).await?;
            std::io::Result::Ok(answer)
        };
        let answer = timeout(DOES_WITHIN, asked)
            .await
            .context("an engine does not pause a container")?
            .context("an engine can't be asked")?;
        let done = answer.split_whitespace().nth(1) == Some("204");
        ensure!(done, "an engine does not pause a container: {answer}");
        Ok(())
    }

    /// Lets it go on.
    ///
    /// # Errors
    /// The engine does not.
    pub async fn unpause(&self, id: &str) -> Result<()> {
        self.docker(&["unpause", id]).await.map(drop)
    }

    /// Gives a container another name.
    ///
    /// # Errors
    /// The engine does not.
    pub async fn rename(&self, id: &str, name: &str) -> Result<()> {
        self.docker(&["rename", id, name]).await.map(drop)
    }

    /// Where the files of a container that runs are to be seen. An engine that unpacks something there does not tell of
    /// it before it has done so.
    ///
    /// # Errors
    /// The engine does not tell.
    pub async fn root_of(&self, id: &str) -> Result<PathBuf> {
        let process = self
            .docker(&["inspect", "--format", "{{.State.Pid}}", id])
            .await?;
        let machine = self.first.pid;
        Ok(format!("/proc/{machine}/root/proc/{process}/root").into())
    }

    /// The command lines of what runs in a container.
    ///
    /// # Errors
    /// The engine does not tell.
    pub async fn processes(&self, id: &str) -> Result<Vec<String>> {
        let table = self.docker(&["top", id, "-eo", "pid,args"]).await?;
        let lines = table.lines().skip(1).map(str::trim_start);
        Ok(lines
            .filter_map(|line| Some(line.split_once(' ')?.1.trim().to_owned()))
            .collect())
    }

    /// Puts everything back as it was at first: the engine itself answers, and has one container with a runner for each
    /// slot, under that name, and no others.
    ///
    /// # Errors
    /// Something of it can't be done.
    pub async fn put_in_order(&self) -> Result<()> {
        self.answer_as(Guise::Itself).await?;
        let all = self.containers().await?;
        let (ours, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| !one.slot.is_empty());
        for other in &others {
            self.remove(&other.id).await?;
        }
        let strayed: Vec<_> = ours.iter().filter(|one| one.name != one.slot).collect();
        // All of them first: the name of one may be another one's.
        for one in &strayed {
            self.rename(&one.id, &format!("{}-aside", one.slot)).await?;
        }
        for one in &strayed {
            self.rename(&one.id, &one.slot).await?;
        }
        for one in &ours {
            match one.state.as_str() {
                "running" => {}
                "paused" => self.unpause(&one.id).await?,
                _ => drop(self.docker(&["start", &one.id]).await?),
            }
        }
        let taken: BTreeSet<_> = ours.iter().map(|one| one.slot.as_str()).collect();
        ensure!(
            taken.len() == ours.len(),
            "two containers have one slot: {ours:?}"
        );
        for slot in SLOTS.into_iter().filter(|slot| !taken.contains(slot)) {
            self.run_runner(slot).await?;
        }
        for other in &others {
            self.forget(&other.id).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_without_a_slot_is_told_of_too() {
        let third = told("ab12|aside|running||4").unwrap();
        assert_eq!((third.slot.as_str(), third.turn.as_str()), ("", "4"));
        assert_eq!(told("ab12|docked-1|paused|docked-1|0").unwrap().state, "paused");
        assert_eq!(told(""), None);
    }
}
