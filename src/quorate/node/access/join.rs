//! Joining a cluster as a further manager, by a join token over the session port.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsConnector;
use tracing::warn;

use super::identity::IdentityError;
use crate::{
    config::BootstrapConfig,
    dns,
    model::{
        KeyFingerprint, ManagerId, PeerInfo,
        session::{FromManager, FromRunner, MAX_FRAME_BYTES, spoken},
        text::read_text,
    },
    security::{self, SecurityError, files},
    wire::{self, WireError},
};

/// How long one manager may take to answer.
const ANSWER: Duration = Duration::from_secs(10);

const KNOWN: &str = "managers.json";

/// Why a manager was not admitted.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token's file.
    #[error(
        "{path} contains no join token: create one with `quorate cluster join-token create --role manager` and \
         write it to that file"
    )]
    Token {
        /// Which file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The cluster said no.
    #[error("the cluster rejected the join request: {0}")]
    Refused(String),
    /// Nobody answered.
    #[error("none of the managers at {addresses} admitted this manager; last error: {last}")]
    Nobody {
        /// Who was asked.
        addresses: String,
        /// What the last one said.
        last: String,
    },
    /// Keys and certificates.
    #[error("cannot set up the keys and certificates for joining the cluster")]
    Security(#[from] SecurityError),
}

/// Who asks.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Joiner {
    /// Its data directory's random number.
    pub incarnation: u64,
    /// The key by which it will be known.
    pub key: KeyFingerprint,
}

/// What the cluster gave.
pub(in crate::node) struct Admitted {
    pub id: ManagerId,
    /// The CA that signs, as managers share it.
    pub ca: String,
    pub managers: Vec<(ManagerId, PeerInfo)>,
}

/// Asks the configured managers in turn.
pub(in crate::node) async fn ask(config: &BootstrapConfig, joiner: Joiner) -> Result<Admitted, JoinError> {
    let path = config.join_token_file.clone().unwrap_or_default();
    let token = fs::File::open(&path).and_then(read_text).and_then(|text| {
        text.trim()
            .parse::<security::JoinToken>()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    });
    let token = token.map_err(|source| JoinError::Token { path, source })?;
    let mut last = "nothing".to_owned();
    for address in &config.join {
        match timeout(ANSWER, ask_one((address.host(), address.port()), &token, joiner)).await {
            Ok(Ok(admitted)) => return Ok(admitted),
            Ok(Err(Failure::Final(error))) => return Err(error),
            Ok(Err(Failure::Next(why))) => {
                warn!(manager = %address, %why, "cannot join through this address; trying the next one");
                last = why;
            }
            Err(_) => last = format!("no response within {ANSWER:?}"),
        }
    }
    let addresses = config
        .join
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ");
    Err(JoinError::Nobody { addresses, last })
}

enum Failure {
    Final(JoinError),
    Next(String),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Next(error.to_string())
    }
}

impl From<WireError> for Failure {
    fn from(error: WireError) -> Self {
        Self::Next(error.to_string())
    }
}

impl From<SecurityError> for Failure {
    fn from(error: SecurityError) -> Self {
        Self::Final(error.into())
    }
}

async fn ask_one(
    (host, port): (&str, u16),
    token: &security::JoinToken,
    Joiner { incarnation, key }: Joiner,
) -> Result<Admitted, Failure> {
    let stream = TcpStream::connect(&*dns::resolve(host, port).await?).await?;
    stream.set_nodelay(true)?;
    let connector = TlsConnector::from(security::pinned_client(token.ca())?);
    let mut stream = connector.connect(security::manager_name(), stream).await?;
    let request = FromRunner::JoinManager {
        protocol: spoken(),
        token: token.to_string(),
        incarnation,
        key,
    };
    wire::write_frame(&mut stream, &request, MAX_FRAME_BYTES).await?;
    match wire::read_frame(&mut stream, MAX_FRAME_BYTES).await? {
        Some(FromManager::Admitted { id, ca, managers }) => Ok(Admitted { id, ca, managers }),
        Some(FromManager::Refused { reason, retry: true }) => Err(Failure::Next(reason)),
        Some(FromManager::Refused { reason, retry: false }) => {
            Err(Failure::Final(JoinError::Refused(reason)))
        }
        Some(_) => Err(Failure::Next("the manager sent an unexpected response".into())),
        None => Err(Failure::Next("the manager closed the connection".into())),
    }
}

/// The managers known at the time of joining, for a start that was cut short before the log had them.
pub(super) fn read_known(dir: &Path) -> Result<Vec<(ManagerId, PeerInfo)>, IdentityError> {
    let path = dir.join(KNOWN);
    let refused = |source| IdentityError::File {
        path: path.clone(),
        source,
    };
    let bytes = fs::read(&path).map_err(refused)?;
    serde_json::from_slice(&bytes).map_err(|error| refused(error.into()))
}

pub(super) fn write_known(dir: &Path, managers: &[(ManagerId, PeerInfo)]) -> Result<(), IdentityError> {
    let path = dir.join(KNOWN);
    let json = serde_json::to_vec_pretty(managers).map_err(|error| IdentityError::File {
        path: path.clone(),
        source: error.into(),
    })?;
    Ok(files::write(&path, &json, files::Access::Public)?)
}
