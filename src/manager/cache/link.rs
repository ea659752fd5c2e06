//! Connections to Redis. Every step has a time limit and every reply a bound, and nothing that Redis says ends more than
//! one of them.

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use redis::{
    AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, ErrorKind, IntoConnectionInfo as _, RedisError,
    aio::MultiplexedConnection,
};
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpStream, UnixStream},
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::replies::Bounded;
use crate::{dns, model::text::read_text, task::spawn_boxed};

/// How long a connection may take until Redis has answered on it.
const CONNECT: Duration = Duration::from_secs(2);

/// Where Redis is. Not to be shown: the URL may hold a password.
#[derive(Clone)]
pub struct Settings {
    /// `redis://` or `rediss://`, perhaps with a password.
    pub url: String,
    /// Whom to believe that it is Redis, for `rediss://`; by default whom the machine believes.
    pub ca_file: Option<PathBuf>,
    /// What all keys begin with.
    pub prefix: String,
    /// How often all that is in Redis is looked at, to mend what somebody else changed.
    pub sweep: Duration,
    /// How long a cached read waits for Redis.
    pub read_timeout: Duration,
}

/// Why Redis can't be used as configured.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The URL.
    #[error("`redis.url` is not usable")]
    Url(#[source] RedisError),
    /// The CA's file.
    #[error("cannot read `redis.ca_file` {path}")]
    Ca {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// TLS.
    #[error("cannot set up TLS for Redis")]
    Tls(#[source] rustls::Error),
}

/// Why Redis did not do what it was asked for.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("Redis did not respond within {0:?}")]
    Slow(Duration),
    #[error("Redis is unreachable or returned an error: {0}")]
    Redis(#[from] RedisError),
    #[error("Redis sent an unexpected response")]
    Garbage,
}

/// Makes connections.
#[derive(Clone)]
pub(super) struct Link {
    info: ConnectionInfo,
    tls: Option<TlsConnector>,
}

impl Link {
    pub fn new(settings: &Settings) -> Result<Self, SettingsError> {
        let info = settings.url.as_str().into_connection_info();
        let info = info.map_err(SettingsError::Url)?;
        let tls = match info.addr() {
            ConnectionAddr::TcpTls { .. } => Some(tls(settings.ca_file.as_ref())?),
            _ => None,
        };
        Ok(Self { info, tls })
    }

    /// A connection on which Redis has answered; each later answer may take `limit`.
    pub async fn connect(&self, limit: Duration) -> Result<MultiplexedConnection, LinkError> {
        let config = AsyncConnectionConfig::new().set_response_timeout(Some(limit));
        let connected = async {
            let stream = Bounded::new(self.dial().await?);
            let settings = self.info.redis_settings();
            let (mut connection, driver) =
                MultiplexedConnection::new_with_config(settings, stream, config).await?;
            // Ends with the last copy of the connection.
            spawn_boxed(driver);
            redis::cmd("PING").query_async::<()>(&mut connection).await?;
            Ok::<_, RedisError>(connection)
        };
        match timeout(CONNECT, connected).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) => Err(told(error, CONNECT)),
            Err(_) => Err(LinkError::Slow(CONNECT)),
        }
    }

    async fn dial(&self) -> io::Result<Box<dyn Stream>> {
        let tcp = async |host: &str, port: u16| {
            let stream = TcpStream::connect(&*dns::resolve(host, port).await?).await?;
            stream.set_nodelay(true)?;
            io::Result::Ok(stream)
        };
        Ok(match (self.info.addr(), &self.tls) {
            (ConnectionAddr::Unix(path), _) => Box::new(UnixStream::connect(path).await?),
            (ConnectionAddr::TcpTls { host, port, .. }, Some(tls)) => {
                let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
                Box::new(tls.connect(name, tcp(host, *port).await?).await?)
            }
            (ConnectionAddr::Tcp(host, port), _) => Box::new(tcp(host, *port).await?),
            _ => return Err(io::ErrorKind::Unsupported.into()),
        })
    }
}

/// A two-way flow of bytes.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// TLS to whom the CA of a file has signed, or one that this machine believes.
fn tls(ca_file: Option<&PathBuf>) -> Result<TlsConnector, SettingsError> {
    let mut roots = RootCertStore::empty();
    match ca_file {
        Some(path) => {
            let unreadable = |source| SettingsError::Ca {
                path: path.clone(),
                source,
            };
            let pem = std::fs::File::open(path).and_then(read_text);
            let pem = pem.map_err(unreadable)?;
            let certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>();
            let certificates = certificates.map_err(|error| unreadable(io::Error::other(error)))?;
            if certificates.is_empty() {
                return Err(unreadable(io::Error::other("the file contains no certificate")));
            }
            for certificate in certificates {
                roots.add(certificate).map_err(SettingsError::Tls)?;
            }
        }
        // One that can't be read or used is as if it were not there.
        None => {
            roots.add_parsable_certificates(crate::root_certificates::load());
        }
    }
    let config = ClientConfig::builder_with_provider(Arc::new(quorate_runtime::crypto::provider()))
        .with_safe_default_protocol_versions()
        .map_err(SettingsError::Tls)?;
    let config = config.with_root_certificates(roots).with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// An error as it is told, where a time-out is one by its own name.
pub(super) fn told(error: RedisError, limit: Duration) -> LinkError {
    if error.is_timeout() {
        LinkError::Slow(limit)
    } else if error.kind() == ErrorKind::UnexpectedReturnType {
        LinkError::Garbage
    } else {
        LinkError::Redis(error)
    }
}

/// Which process of Redis is on the other end; `None` where it does not tell. One that started again may
/// have come back with what it had saved long ago.
pub(super) async fn run_id(connection: &mut MultiplexedConnection) -> Option<String> {
    let info: String = redis::cmd("INFO")
        .arg("server")
        .query_async(connection)
        .await
        .ok()?;
    let line = info.lines().find_map(|line| line.strip_prefix("run_id:"))?;
    Some(line.trim().to_owned())
}
