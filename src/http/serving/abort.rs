//! Ends a connection with a reset.
//!
//! An HTTP/1.0 response without a length [ends with its connection](https://www.rfc-editor.org/rfc/rfc9112#section-6.3), so an
//! orderly close would make a part of it look like the whole.

use std::{any::Any, io};

use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// Only TCP has a reset. Any other stream is just closed.
pub(super) fn abort(stream: impl Any) -> io::Result<()> {
    let stream: &dyn Any = &stream;
    let below_tls = stream
        .downcast_ref::<Box<TlsStream<TcpStream>>>()
        .map(|tls| tls.get_ref().0);
    below_tls
        .or(stream.downcast_ref())
        .map_or(Ok(()), TcpStream::set_zero_linger)
}
