//! Looks a name up with the system's resolver. Only that knows the zones of a VPN, and macOS has no static binaries.

use std::{io, net::IpAddr};

pub(super) async fn addresses(host: &str) -> io::Result<Vec<IpAddr>> {
    let found = tokio::net::lookup_host((host, 0)).await?;
    Ok(found.map(|address| address.ip()).collect())
}
