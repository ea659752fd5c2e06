//! Who this manager is: its id, its incarnation, its CA, and what it does with an empty log.
//!
//! `identity.json` is written before anything else and says so until the log exists. Later starts
//! trust it over the configuration. A data directory whose log is gone while its identity is not is
//! refused: the votes and acknowledgements that the log held are gone with it.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

use super::{
    first_tokens::FirstTokens,
    join::{self, JoinError, Joiner},
};
use crate::{
    command::{ClusterCommand, Precondition},
    config::ManagerConfig,
    consensus::BootstrapMode,
    legacy,
    model::{
        JoinRole, JoinToken, JoinTokenId, Labels, LivenessTimeouts, ManagerId, Member, Name, PeerInfo, Role,
        Timestamp, Token, TokenId,
    },
    security::{
        self, Ca, Founding, KeyRequest, Keyring, KnownToken, MANAGER_KEY_FILE, SecurityError, encode_id,
        files,
    },
};

const FILE: &str = "identity.json";

/// Why a manager does not know who it is.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file.
    #[error("cannot read or write {path}")]
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The log is gone.
    #[error(
        "{0} has a manager identity but no Raft log: the log was removed or lost; put it back, or move the directory \
         aside and join as a new manager; keep the directory if no other manager has the data"
    )]
    LogGone(PathBuf),
    /// The keys are gone.
    #[error(
        "{0} has a manager identity but no keys: the keys were removed or lost; put them back, or move the directory \
         aside and join as a new manager; keep the directory if no other manager has the data"
    )]
    KeysGone(PathBuf),
    /// Keys, certificates, the bundle.
    #[error("cannot load or store the cluster's keys and certificates")]
    Security(#[from] SecurityError),
    /// Joining.
    #[error("this manager could not join the cluster")]
    Join(#[from] JoinError),
    /// The directory has the format of release `0d13ebb`.
    #[error(
        "{0} was written by release 0d13ebb and must be converted; nothing in it was changed. Stop all managers and run \"quorate cluster upgrade-data --data-dir {0} --to NEW_DIR\", with one more --data-dir for each other manager (see docs/upgrading.md)"
    )]
    OldFormat(PathBuf),
}

/// As it is kept.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stored {
    manager: ManagerId,
    incarnation: u64,
    /// Whether the log was made: from then on it must be there.
    begun: bool,
    /// Whether it joined a cluster that was there before: it never forms one of its own.
    #[serde(default)]
    joined: bool,
}

/// Who this manager is.
pub(in crate::node) struct Identity {
    pub id: ManagerId,
    pub incarnation: u64,
    /// The cluster's CA, with its keys.
    pub keyring: Arc<Keyring>,
    first: BootstrapMode,
    /// The tokens made here; `None` when they come from a bundle or there is a cluster already.
    pub tokens: Option<FirstTokens>,
    founding: Option<(Token, JoinToken, ManagerId)>,
    /// How long runners may be silent in a cluster that it founds.
    windows: LivenessTimeouts,
    dir: PathBuf,
    begun: bool,
    joined: bool,
}

impl Identity {
    /// Reads the identity, or makes one as the configuration says.
    pub async fn find(config: &ManagerConfig) -> Result<Self, IdentityError> {
        let dir = config.data_dir.clone();
        files::claim_dir(&dir)?;
        match read(&dir)? {
            Some(stored) => Self::known(config, dir, stored),
            None if config.bootstrap.join.is_empty() => Self::founder(config, dir),
            None => Self::joiner(config, dir).await,
        }
    }

    fn known(config: &ManagerConfig, dir: PathBuf, stored: Stored) -> Result<Self, IdentityError> {
        let keyring = keys(&dir, &stored)?;
        // As at the first start: what it began may not have come to its end. Consensus knows whether
        // there is anything left to do.
        let joined = stored.joined;
        let mut identity = Self::new(dir, stored, keyring, form(config));
        if joined {
            identity.first = BootstrapMode::Join(join::read_known(&identity.dir)?);
        } else if let Err(error) = identity.prepare_founding(config) {
            if !identity.begun {
                return Err(error);
            }
            tracing::debug!(%error, "the bundle is no longer available; an initialized cluster does not need it");
        }
        Ok(identity)
    }

    fn founder(config: &ManagerConfig, dir: PathBuf) -> Result<Self, IdentityError> {
        // A start that ended between the keys and the identity left some that nobody trusts yet.
        let keyring = match (&config.bootstrap.dir, Keyring::load(&tls_dir(&dir))?) {
            (None, Some(left)) => left,
            (None, None) => Keyring::create(&tls_dir(&dir), &Ca::generate(&encode_id(rand::random())[..6])?)?,
            (Some(bundle), _) => Keyring::create(&tls_dir(&dir), &Founding::load(bundle)?.ca)?,
        };
        let stored = Stored {
            manager: config.bootstrap.id.unwrap_or(1),
            // Random, so that a manager that lost its data is not taken for itself.
            incarnation: if planted!(WipedManagerReadmitted) {
                1
            } else {
                rand::random()
            },
            begun: false,
            joined: false,
        };
        write(&dir, &stored)?;
        let mut identity = Self::new(dir, stored, keyring, form(config));
        identity.prepare_founding(config)?;
        Ok(identity)
    }

    async fn joiner(config: &ManagerConfig, dir: PathBuf) -> Result<Self, IdentityError> {
        let incarnation = rand::random();
        // The cluster knows it by this key from here on; a certificate for it is made at each start that needs one.
        let request = KeyRequest::generate()?;
        let key = security::requested_key(&request.csr_pem)?;
        let admitted = join::ask(&config.bootstrap, Joiner { incarnation, key }).await?;
        let keyring = Keyring::receive(&tls_dir(&dir), &admitted.ca)?;
        files::write(
            &tls_dir(&dir).join(MANAGER_KEY_FILE),
            request.key_pem.as_bytes(),
            files::Access::Secret,
        )?;
        join::write_known(&dir, &admitted.managers)?;
        let stored = Stored {
            manager: admitted.id,
            incarnation,
            begun: false,
            joined: true,
        };
        write(&dir, &stored)?;
        Ok(Self::new(
            dir,
            stored,
            keyring,
            BootstrapMode::Join(admitted.managers),
        ))
    }

    fn new(dir: PathBuf, stored: Stored, keyring: Arc<Keyring>, first: BootstrapMode) -> Self {
        let Stored {
            manager,
            incarnation,
            begun,
            joined,
        } = stored;
        Self {
            id: manager,
            incarnation,
            keyring,
            first,
            tokens: None,
            founding: None,
            windows: LivenessTimeouts::default(),
            dir,
            begun,
            joined,
        }
    }

    /// The first command of a cluster that this manager may found.
    fn prepare_founding(&mut self, config: &ManagerConfig) -> Result<(), IdentityError> {
        let BootstrapMode::Form(peers) = &self.first else {
            return Ok(());
        };
        let next = peers.keys().max().map_or(2, |highest| highest + 1);
        let (admin, join) = match &config.bootstrap.dir {
            Some(bundle) => {
                let Founding { admin, join, .. } = Founding::load(bundle)?;
                (admin, join)
            }
            None => {
                let made = FirstTokens::find(&self.dir, &self.keyring.ca(), self.begun)?;
                let made = self.tokens.insert(made);
                (made.admin.known(), made.join.known())
            }
        };
        let join = stored_join(join, config.bootstrap.join_token_life);
        self.founding = Some((stored_admin(admin), join, next));
        self.windows = config.liveness.windows();
        Ok(())
    }

    /// The first commands of a cluster that this manager may found; its id is random.
    pub fn bootstrap(&self) -> Vec<ClusterCommand> {
        let Some((admin, join, next_manager)) = self.founding.clone() else {
            return Vec::new();
        };
        let windows = ClusterCommand::SetWindows {
            windows: self.windows,
            // Those of another founder, which fell before it was done, stand.
            condition: Precondition::Version(vec![0]),
        };
        let cluster = ClusterCommand::Bootstrap {
            cluster_id: encode_id(rand::random()),
            admin,
            join,
            next_manager,
        };
        let ca = ClusterCommand::TrustCa {
            fingerprint: self.keyring.ca().fingerprint().bytes(),
            // That of another founder is the same.
            version: 0,
        };
        vec![windows, ca, cluster]
    }

    /// What to do with an empty log; a manager without configured peers forms a cluster of its own.
    pub fn first(&self, me: &PeerInfo) -> BootstrapMode {
        match &self.first {
            BootstrapMode::Form(peers) if peers.is_empty() => {
                BootstrapMode::Form([(self.id, me.clone())].into())
            }
            first => first.clone(),
        }
    }

    /// Notes that the log exists.
    pub fn begun(&mut self) -> Result<(), IdentityError> {
        if !self.begun {
            self.begun = true;
            write(
                &self.dir,
                &Stored {
                    manager: self.id,
                    incarnation: self.incarnation,
                    begun: true,
                    joined: self.joined,
                },
            )?;
        }
        Ok(())
    }

    pub fn tls_dir(&self) -> PathBuf {
        tls_dir(&self.dir)
    }
}

pub(in crate::node) fn stored_admin(token: KnownToken) -> Token {
    Token {
        id: TokenId(token.id),
        name: name("admin"),
        role: Role::Admin,
        hash: token.hash,
        expires_at: None,
        version: 0,
        scope: None,
        namespaces: Default::default(),
        logs: false,
        identity: None,
    }
}

fn stored_join(token: KnownToken, life: Duration) -> JoinToken {
    let end = || Timestamp::from(SystemTime::now()).after(life);
    JoinToken {
        id: JoinTokenId(token.id),
        role: JoinRole::Runner,
        hash: token.hash,
        expires_at: (!life.is_zero()).then(end),
        uses_left: None,
        labels: Labels::default(),
        bounds: Default::default(),
        version: 0,
    }
}

fn name(text: &'static str) -> Name {
    // A constant within the rule for names; every start uses it.
    text.parse().expect("a name")
}

/// The managers that form the cluster: those of the configuration, or this one alone.
fn form(config: &ManagerConfig) -> BootstrapMode {
    let peers: BTreeMap<_, _> = config
        .bootstrap
        .peers
        .iter()
        .map(|peer| {
            let info = PeerInfo {
                peer: peer.peer.to_string(),
                api: peer.api.to_string(),
                session: peer.session.to_string(),
            };
            (peer.id, info)
        })
        .collect();
    BootstrapMode::Form(peers)
}

/// Refuses a directory of release `0d13ebb` without opening anything in it.
pub(in crate::node) fn refuse_old_format(dir: &Path) -> Result<(), IdentityError> {
    if legacy::is_manager_dir(dir) {
        return Err(IdentityError::OldFormat(dir.to_owned()));
    }
    Ok(())
}

/// The manager whose log is in a directory, and its keys.
pub(in crate::node) fn manager_of(dir: &Path) -> Result<(ManagerId, Arc<Keyring>), IdentityError> {
    let stored = read(dir)?.ok_or_else(|| IdentityError::File {
        path: dir.join(FILE),
        source: io::ErrorKind::NotFound.into(),
    })?;
    // What another user writes there, the manager could not read.
    files::claim_dir(dir)?;
    Ok((stored.manager, keys(dir, &stored)?))
}

/// The keys of a manager that has an identity, unless they or its log are gone.
fn keys(dir: &Path, stored: &Stored) -> Result<Arc<Keyring>, IdentityError> {
    if stored.begun && !dir.join("raft").join("db").exists() {
        return Err(IdentityError::LogGone(dir.to_owned()));
    }
    Keyring::load(&tls_dir(dir))?.ok_or_else(|| IdentityError::KeysGone(dir.to_owned()))
}

/// Makes a directory that of a manager which is restored. It never forms a cluster, and can't start before it has its keys.
pub(in crate::node) fn restored(
    dir: &Path,
    manager: ManagerId,
    member: &Member,
) -> Result<(), IdentityError> {
    let stored = Stored {
        manager,
        incarnation: member.incarnation,
        begun: true,
        joined: true,
    };
    write(dir, &stored)?;
    join::write_known(dir, &[(manager, member.info.clone())])
}

pub(in crate::node) fn tls_dir(dir: &Path) -> PathBuf {
    dir.join("tls")
}

fn read(dir: &Path) -> Result<Option<Stored>, IdentityError> {
    let path = dir.join(FILE);
    let refused = |source| IdentityError::File {
        path: path.clone(),
        source,
    };
    match fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| refused(error.into())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(refused(error)),
    }
}

fn write(dir: &Path, stored: &Stored) -> Result<(), IdentityError> {
    let path = dir.join(FILE);
    let json = serde_json::to_vec_pretty(stored).map_err(|error| IdentityError::File {
        path: path.clone(),
        source: error.into(),
    })?;
    Ok(files::write(&path, &json, files::Access::Secret)?)
}
