//! Whether a runner is in the container that it says.
//!
//! A runner learns its container's id from files that anybody could make up, and one that lies would take the place of
//! another container: its labels, its networks, its end. So the runner leaves a secret number in its data directory
//! ([`EngineProof`]), and a manager reads it there through the engine. Nothing needs to run in the container for that, but
//! where the directory is in memory, which engines don't read: there its own `cat` does.
//!
//! What it proves: somebody who holds the runner's session can write a file of this name, with these bytes, into that
//! container. A directory that another container can write to as well proves nothing, nor does one behind a link, which may
//! lead to such a one. It leaves out an engine that lies: whoever adds one is an admin.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt as _;
use tokio::{sync::Semaphore, time::timeout};

use super::{
    inside::{InsideError, Run, RunningContainer},
    pending_proofs::Claim,
};
use crate::{
    Endpoint, EngineAccess,
    connection::{
        calls::Connection,
        error::CallError,
        responses::{Inspection, Mount},
    },
    model::session::EngineProof,
};

/// The time limit of a whole verification on an engine that responds.
pub(super) const PROOF_LIMIT: Duration = Duration::from_secs(120);

/// After this time a verification frees its slot, so that a slow engine does not hold up the others.
const TURN: Duration = Duration::from_secs(10);

/// Directories above a file, each of which the engine is asked about.
const MOST_STEPS: usize = 32;

/// The longest path that Linux takes, in bytes.
const LONGEST: usize = 4_096;

/// Why it is not proven that a runner is in a container.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// Nobody knows: the engine was not reached, or does not say.
    #[error("cannot query the container's engine: {0}")]
    Unknown(String),
    /// The engine has said what is there, and it is not the proof.
    #[error("the engine cannot find this runner's data directory in that container: {0}")]
    Missing(&'static str),
}

impl From<CallError> for ProofError {
    fn from(error: CallError) -> Self {
        Self::Unknown(error.told())
    }
}

impl EngineAccess {
    /// Looks whether the runner that shows `proof` is in a container, by the engine's id of that.
    ///
    /// # Errors
    /// [`ProofError`].
    pub async fn prove(
        &self,
        endpoint: &Endpoint,
        container: &str,
        proof: &EngineProof,
    ) -> Result<(), ProofError> {
        let claim = Claim {
            endpoint: endpoint.clone(),
            container: container.to_owned(),
            proof: proof.clone(),
        };
        let verification = verify(claim.clone(), self.proofs.clone()).boxed();
        self.pending_proofs.run(&claim, verification).await
    }
}

async fn verify(claim: Claim, slots: Arc<Semaphore>) -> Result<(), ProofError> {
    let verification = async {
        // It is never closed.
        let slot = slots.acquire().await;
        let mut finding = Box::pin(find(&claim.endpoint, &claim.container, &claim.proof));
        if let Ok(verdict) = timeout(TURN, &mut finding).await {
            return verdict;
        }
        drop(slot);
        finding.await
    };
    let late = |_| ProofError::Unknown(format!("the runner's proof was not read within {PROOF_LIMIT:?}"));
    timeout(PROOF_LIMIT, verification).await.map_err(late)?
}

async fn find(endpoint: &Endpoint, container: &str, proof: &EngineProof) -> Result<(), ProofError> {
    if !is_straight(&proof.dir) {
        return Err(ProofError::Missing("the runner did not report a canonical path"));
    }
    let inside = RunningContainer {
        connection: Connection::open(endpoint).await?,
        container: container.to_owned(),
    };
    let found = inside.inspect().await?;
    let path = format!("{}/{}", proof.dir, EngineProof::FILE);
    let there = match location_of(&found, &path) {
        FileLocation::Memory => {
            let command = ["cat".to_owned(), path];
            let env = Vec::new();
            let command = &command[..];
            inside.run(Run { command, env }).await.map(String::into_bytes)
        }
        location => match doubt(&inside, &found, location, &path).await {
            // The proof is shorter: what is longer is another.
            Ok(None) => inside.read(&path, 128).await,
            Ok(Some(why)) => return Err(ProofError::Missing(why)),
            Err(error) => Err(error.into()),
        },
    };
    match there {
        Ok(text) if text == proof.text().as_bytes() => Ok(()),
        Ok(_) => Err(ProofError::Missing("the directory belongs to another runner")),
        Err(InsideError::Call(error)) if !error.is_not_found() => Err(error.into()),
        Err(_) => Err(ProofError::Missing("the directory is missing or unreadable")),
    }
}

/// Whether a path is whole and leads down at each step.
fn is_straight(dir: &str) -> bool {
    let short = Some(dir).filter(|dir| dir.len() < LONGEST);
    let steps = short.and_then(|dir| dir.strip_prefix('/'));
    let steps = steps.map(|rest| rest.split('/'));
    steps.is_some_and(|mut steps| {
        steps.clone().count() <= MOST_STEPS && steps.all(|step| !matches!(step, "" | "." | ".."))
    })
}

/// Why somebody in another container may have put a file there, if that may be.
async fn doubt(
    inside: &RunningContainer,
    found: &Inspection,
    location: FileLocation<'_>,
    path: &str,
) -> Result<Option<&'static str>, CallError> {
    if let FileLocation::Mounted(mount) = location
        && !is_alone(inside, mount, path).await?
    {
        return Ok(Some("the directory may be shared with another container"));
    }
    // Without anything mounted every link leads to what is its own.
    if found.mounts.iter().flatten().next().is_none() {
        return Ok(None);
    }
    for (end, _) in path.match_indices('/').skip(1) {
        let (connection, above) = (&inside.connection, &path[..end]);
        if !connection.is_directory(&inside.container, above).await? {
            return Ok(Some("the path contains a symbolic link"));
        }
    }
    Ok(None)
}

/// Whether no other container can write to a path that is in a mount.
async fn is_alone(inside: &RunningContainer, mount: &Mount, path: &str) -> Result<bool, CallError> {
    let (connection, container) = (&inside.connection, &inside.container);
    let name = mount.name.as_deref().filter(|name| !name.is_empty());
    if let Some(name) = name {
        return connection.has_alone(container, name).await;
    }
    // Another container may have a directory above it.
    match on_machine(mount, path) {
        Some(path) => connection.writes_alone(container, &path).await,
        None => Ok(false),
    }
}

/// Where on the engine's machine a path is that is in a mount.
fn on_machine(mount: &Mount, path: &str) -> Option<PathBuf> {
    let (source, at) = (mount.source.as_deref()?, mount.destination.as_deref()?);
    let rest = Path::new(path).strip_prefix(at).ok()?;
    Some(Path::new(source).join(rest))
}

/// Where in a container a file is.
#[derive(Debug)]
enum FileLocation<'a> {
    /// In what is its own.
    Own,
    /// In a volume, or in a directory of the engine's machine.
    Mounted(&'a Mount),
    /// In memory.
    Memory,
}

fn location_of<'a>(found: &'a Inspection, path: &str) -> FileLocation<'a> {
    let mounts = found.mounts.iter().flatten().filter_map(|mount| {
        let location = match mount.kind.as_deref() {
            Some("tmpfs") => FileLocation::Memory,
            _ => FileLocation::Mounted(mount),
        };
        Some((mount.destination.as_deref()?, location))
    });
    let memory = found
        .host_config
        .iter()
        .flat_map(|host| host.tmpfs.iter().flatten());
    let memory = memory.map(|(at, _)| (at.as_str(), FileLocation::Memory));
    // What is mounted deepest is what is seen.
    let holding = mounts
        .chain(memory)
        .filter(|(at, _)| Path::new(path).starts_with(at));
    let deepest = holding.max_by_key(|(at, _)| at.trim_end_matches('/').len());
    deepest.map_or(FileLocation::Own, |(_, location)| location)
}

#[cfg(test)]
#[path = "proof_tests.rs"]
mod tests;
