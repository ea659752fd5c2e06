//! `quorate cluster snapshot restore`: a backup becomes the data directory of the only manager of a new cluster.
//!
//! It is a [recovery](super::recover) by a manager that is new, and as careful about the old ones. The backup is read to its end
//! before anything is written. Then the identity is written first and the keys last: a manager refuses a directory that has the one
//! without the other, so a restore that was interrupted is never taken for a whole one.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use tokio::time::sleep;
use zeroize::Zeroizing;

use super::recover::nobody_listens;
use crate::{
    config::ManagerConfig,
    consensus::{Fatal, RecoveredState, Stores},
    model::{ManagerId, Member, PeerInfo, Timestamp, Token, Versions},
    node::{NodeError, RecoveryError, access::identity, base::BLOBS, ports::Ports},
    security::{
        ADMIN_TOKEN_FILE, ApiToken, Keyring,
        backup::{BackupError, Key, Manifest, Piece},
        encode_id, files,
    },
    state::{SnapshotError, State},
};

/// Why no cluster was made of a backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file.
    #[error("cannot read or decrypt the backup")]
    Backup(#[from] BackupError),
    /// The state in it.
    #[error("cannot read the state in the backup")]
    State(#[from] SnapshotError),
    /// It is of a later version.
    #[error(
        "the backup has cluster version {0}, which this binary does not support: use the release that saved it"
    )]
    Newer(u16),
    /// It is not the one that was expected.
    #[error("the backup is of cluster {0}, which does not match --cluster")]
    Another(String),
    /// There is something in the directory.
    #[error(
        "cannot restore into {0}: the directory is not empty, and a restore never overwrites files; use an empty directory"
    )]
    Occupied(PathBuf),
    /// The addresses of the new manager.
    #[error(transparent)]
    Ports(#[from] NodeError),
    /// An old manager may run.
    #[error(transparent)]
    Lives(#[from] RecoveryError),
    /// The directory.
    #[error("cannot write the data directory of the restored manager: empty it and try again")]
    Written(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// A restore that has changed nothing yet.
pub struct Restore {
    /// What the backup is of.
    pub manifest: Manifest,
    file: PathBuf,
    key: Key,
    dir: PathBuf,
    info: PeerInfo,
    keys: Zeroizing<String>,
    state: State,
    force: bool,
    keep_running: bool,
    new_admin_token: bool,
}

fn written(error: impl std::error::Error + Send + Sync + 'static) -> RestoreError {
    RestoreError::Written(error.into())
}

impl Restore {
    /// Reads a backup for the manager of this configuration. It has to be of `cluster`, if that is given. With `force` it does not
    /// matter who listens where the old managers were. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub async fn prepare(
        config: &ManagerConfig,
        (file, key): (&Path, Key),
        cluster: Option<&str>,
        force: bool,
    ) -> Result<Self, RestoreError> {
        let dir = config.data_dir.clone();
        Self::check_empty(&dir)?;
        let (mut keys, mut state) = (Zeroizing::default(), Vec::new());
        let manifest = key.read(file, |piece| {
            match piece {
                Piece::Keys(text) => keys = Zeroizing::new(text),
                Piece::State(bytes) => state.extend_from_slice(&bytes),
                _ => {}
            }
            Ok(())
        })?;
        if cluster.is_some_and(|expected| expected != manifest.cluster_id) {
            return Err(RestoreError::Another(manifest.cluster_id));
        }
        let version = State::version_of(&*state)?;
        if version > Versions::of_managers().highest() {
            return Err(RestoreError::Newer(version));
        }
        let old = manifest.managers.iter().filter(|_| !force);
        nobody_listens(old.map(|(id, info)| (*id, info))).await?;
        Ok(Self {
            state: State::read_from(&*state)?,
            info: Ports::bind(config).await?.info,
            file: file.to_owned(),
            manifest,
            key,
            dir,
            keys,
            force,
            keep_running: false,
            new_admin_token: false,
        })
    }

    /// Fails unless the data directory is empty or does not exist.
    pub(crate) fn check_empty(dir: &Path) -> Result<(), RestoreError> {
        // A mount point has `lost+found` from the start.
        let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
        if entries.any(|entry| entry.file_name() != "lost+found") {
            return Err(RestoreError::Occupied(dir.to_owned()));
        }
        Ok(())
    }

    /// Whether `at_least_once` agents that have a mailbox keep their processes. By default they restart from their checkpoints.
    #[must_use]
    pub fn keep_running(mut self, keep: bool) -> Self {
        self.keep_running = keep;
        self
    }

    #[must_use]
    pub(crate) fn new_admin_token(mut self, wanted: bool) -> Self {
        self.new_admin_token = wanted;
        self
    }

    /// How long exclusive agents may still act under leases of the old cluster, as far as the backup knows.
    pub fn fence(&self) -> Duration {
        self.state.liveness().in_force().fence
    }

    /// Waits for so long, and makes the new cluster; gives its id and its manager's. Blocks.
    ///
    /// # Errors
    /// [`RestoreError`].
    pub async fn carry_out(
        mut self,
        wait: Duration,
        fatal: Fatal,
    ) -> Result<(String, ManagerId), RestoreError> {
        sleep(wait).await;
        let old = &self.manifest.managers;
        nobody_listens(old.iter().filter(|_| !self.force).map(|(id, info)| (*id, info))).await?;
        let (cluster_id, now) = (encode_id(rand::random()), Timestamp::from(SystemTime::now()));
        let members = old.iter().map(|(id, _)| *id).collect();
        let id = self
            .state
            .restore_at(now, cluster_id.clone(), members, self.keep_running);
        self.state.suspend_at_restore();
        let member = Member {
            incarnation: rand::random(),
            info: self.info.clone(),
        };
        files::claim_dir(&self.dir).map_err(written)?;
        identity::restored(&self.dir, id, &member).map_err(written)?;
        self.write_blobs()?;
        if self.new_admin_token {
            self.add_admin(&cluster_id)?;
        }
        let stores = Stores::open(&self.dir, fatal).await.map_err(written)?;
        RecoveredState::restore(stores, self.state, (id, member))
            .await
            .map_err(written)?;
        Keyring::import(&identity::tls_dir(&self.dir), &self.keys).map_err(written)?;
        Ok((cluster_id, id))
    }

    fn add_admin(&mut self, cluster_id: &str) -> Result<(), RestoreError> {
        let token = ApiToken::generate().map_err(written)?;
        self.state.add_token_at_restore(&Token {
            name: format!("admin-{cluster_id}").parse().map_err(written)?,
            ..identity::stored_admin(token.known())
        });
        let text = Zeroizing::new(format!("{token}\n"));
        let file = self.dir.join(ADMIN_TOKEN_FILE);
        files::write(&file, text.as_bytes(), files::Access::Secret).map_err(written)
    }

    fn write_blobs(&self) -> Result<(), RestoreError> {
        let (dir, mut open) = (self.dir.join(BLOBS), None::<File>);
        fs::create_dir(&dir).map_err(written)?;
        let again = self.key.read(&self.file, |piece| {
            if let (Piece::Bytes(bytes), Some(file)) = (&piece, &mut open) {
                return file.write_all(bytes);
            }
            open.take().map_or(Ok(()), |file| file.sync_all())?;
            if let Piece::Blob(blob) = piece {
                open = Some(File::create(dir.join(blob.id.to_string()))?);
            }
            Ok(())
        })?;
        if again != self.manifest {
            return Err(written(io::Error::other(
                "the backup file was replaced during the restore",
            )));
        }
        File::open(&dir).and_then(|dir| dir.sync_all()).map_err(written)
    }
}
