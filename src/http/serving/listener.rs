//! Where connections come in: a TCP port, with TLS or without, or a Unix socket.

use std::{
    fs::{self, Permissions},
    io,
    net::IpAddr,
    os::unix::{fs::PermissionsExt, net::UnixStream as BlockingStream},
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::hosts::Hosts;

/// How connections are secured.
#[derive(Debug, Clone)]
pub enum Transport {
    /// TLS, as `security::Credentials::api_server` sets it up.
    Tls(Arc<ServerConfig>),
    /// None: only for loopback, and only when asked for. Requests have to name one of these hosts.
    Plain(Hosts),
}

/// Where connections come in.
#[derive(Debug)]
pub enum Listener {
    /// A TCP port.
    Tcp(TcpListener, Transport),
    /// A Unix socket. It speaks HTTP/1.1 only.
    Unix(UnixSocket),
}

/// A connection before its first byte.
#[derive(Debug)]
pub(crate) enum Accepted {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Listener {
    /// The next connection, and where it comes from, which a Unix socket does not tell.
    pub(crate) async fn accept(&self) -> io::Result<(Accepted, Option<IpAddr>)> {
        match self {
            Self::Tcp(listener, _) => {
                let (stream, from) = listener.accept().await?;
                Ok((Accepted::Tcp(stream), Some(from.ip().to_canonical())))
            }
            Self::Unix(socket) => {
                let (stream, _) = socket.listener.accept().await?;
                Ok((Accepted::Unix(stream), None))
            }
        }
    }
}

/// A Unix socket that one user may connect to. Its file goes when this is dropped.
#[derive(Debug)]
pub struct UnixSocket {
    listener: UnixListener,
    path: PathBuf,
}

impl UnixSocket {
    /// Listens at `path`, for this process's user only. A socket that a dead process left there is replaced.
    ///
    /// # Errors
    /// `AddrInUse` when somebody listens there or the file is no socket, and whatever the system says.
    pub fn bind(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        let listener = match UnixListener::bind(&path) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && is_left_over(&path) => {
                fs::remove_file(&path)?;
                UnixListener::bind(&path)?
            }
            bound => bound?,
        };
        // Made first, so that the file goes if what follows fails.
        let socket = Self { listener, path };
        fs::set_permissions(&socket.path, Permissions::from_mode(0o600))?;
        Ok(socket)
    }
}

impl Drop for UnixSocket {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::debug!(path = %self.path.display(), %error, "cannot remove a Unix socket file");
        }
    }
}

/// Whether nobody listens on the socket in this file. A file of another kind refuses to say so.
fn is_left_over(path: &Path) -> bool {
    use std::os::unix::fs::FileTypeExt;
    let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    let refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    is_socket && BlockingStream::connect(path).is_err_and(refused)
}
