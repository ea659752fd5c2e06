//! Serves the dashboard of a local cluster on a loopback port, and prints a link that signs in to it.

use std::{convert::Infallible, future::pending, io, path::Path};

use crate::client::{Client, Relay};

/// Serves until the future is dropped, on `port` or else on a free one. A failure is printed, and does not affect the cluster.
pub(super) async fn serve(client: io::Result<Client>, port: u16, dir: &Path, print: fn(&str)) -> Infallible {
    let again = format!("`quorate --dir {} dashboard`", dir.display());
    let opened = async {
        let relay = Relay::bind_preferring(&client?, port).await?;
        let link = relay.sign_in_link().await.map_err(io::Error::other)?;
        io::Result::Ok((relay, link))
    };
    match opened.await {
        Ok((relay, link)) => {
            print(&format!("dashboard: {link}"));
            print(&format!(
                "the link works once, within 10 minutes; {again} opens a new one"
            ));
            // The cluster reports failed managers itself.
            relay.run(|_| {}).await
        }
        Err(error) => {
            print(&format!("cannot serve the dashboard: {error}; try {again}"));
            pending().await
        }
    }
}
