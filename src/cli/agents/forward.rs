//! `quorate agent port-forward`.
//!
//! Each connection is opened by itself, so the next one finds a replica that has moved, and a manager that lives.

use std::{
    net::{IpAddr, Ipv4Addr},
    num::NonZeroU16,
    time::Duration,
};

use clap::Args;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::{
    io::copy_bidirectional_with_sizes,
    net::{TcpListener, TcpStream},
    time::sleep,
};

use crate::{CliError, client::Client, model::text::escaped, output::print_lines};

/// Connections of one port at a time; more wait in the listener's queue. A replica takes no more.
const CONNECTIONS: usize = crate::model::PROXIED_IN as usize / 2;

/// The size of each direction's buffer. With the default of 8 KiB, a large transfer needs many more system calls.
const BUFFER: usize = 64 << 10;

/// Which ports to forward to which agent.
#[derive(Debug, Args)]
pub struct Forward {
    /// Agent name or ID
    pub name: String,
    /// Ports to forward, local port first: `8080:80` forwards local port 8080 to the agent's port 80, `80` uses the same port on
    /// both sides, `:80` picks a free local port, and `8080:` forwards to the agent's first port or its socket
    #[arg(required = true, value_name = "HERE:THERE", value_parser = ports)]
    ports: Vec<Ports>,
    /// Replica number [default: any running replica, chosen for each connection]
    #[arg(long)]
    replica: Option<u32>,
    /// Local IP address to listen on; anyone who can reach it can connect to the agent without a token
    #[arg(long, default_value_t = Ipv4Addr::LOCALHOST.into())]
    address: IpAddr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Ports {
    here: u16,
    there: Option<u16>,
}

fn ports(text: &str) -> Result<Ports, &'static str> {
    let port = |text: &str| {
        let port = (!text.is_empty()).then(|| text.parse().map(NonZeroU16::get));
        port.transpose()
            .map_err(|_| "write it as `8080:80`, with ports from 1 to 65535")
    };
    let (here, there) = text.split_once(':').unwrap_or((text, text));
    Ok(Ports {
        here: port(here)?.unwrap_or(0),
        there: port(there)?,
    })
}

impl Forward {
    /// Goes on until the process is ended.
    pub async fn run(&self, client: &Client) -> Result<(), CliError> {
        let name = match client.agent(&self.name).await {
            // A caller token may not read the agent, so a connection shows whether it may use it.
            Err(error) if error.status() == Some(403) => {
                let port = self.ports.first().and_then(|ports| ports.there);
                drop(client.port_forward(&self.name, self.replica, port).await?);
                self.name.clone()
            }
            agent => agent?.name.to_string(),
        };
        let mut listening = Vec::new();
        for Ports { here, there } in &self.ports {
            let failed = |error| {
                CliError::local(
                    format!("cannot listen on port {here} of {}: {error}", self.address),
                    "choose another local port, or omit it as in `:80` to use a free one",
                )
            };
            let listener = TcpListener::bind((self.address, *here)).await.map_err(failed)?;
            let port = there.map(|port| format!("port {port} of ")).unwrap_or_default();
            print_lines(&format!(
                "{} forwards to {port}agent {name}\n",
                listener.local_addr().map_err(failed)?
            ))?;
            listening.push(self.serve(client, listener, *there));
        }
        join_all(listening).await;
        Ok(())
    }

    async fn serve(&self, client: &Client, listener: TcpListener, port: Option<u16>) {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < CONNECTIONS => match accepted {
                    Ok((connection, _)) => connections.push(self.carry(client, connection, port)),
                    // Out of file descriptors, mostly: it passes when connections end.
                    Err(_) => sleep(Duration::from_millis(100)).await,
                },
                Some(()) = connections.next() => {}
            }
        }
    }

    async fn carry(&self, client: &Client, mut here: TcpStream, port: Option<u16>) {
        // Without it the connection is only slower.
        let _ = here.set_nodelay(true);
        match client.port_forward(&self.name, self.replica, port).await {
            // Programs end their connections in all ways, and each of them sees for itself how this one ended.
            Ok(mut there) => drop(copy_bidirectional_with_sizes(&mut here, &mut there, BUFFER, BUFFER).await),
            Err(error) => eprintln!(
                "warning: cannot forward a connection: {}",
                escaped(&error.to_string())
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_as_the_help_says() {
        for (text, here, there) in [
            ("8080:80", 8080, Some(80)),
            ("80", 80, Some(80)),
            (":80", 0, Some(80)),
            ("8080:", 8080, None),
        ] {
            assert_eq!(ports(text), Ok(Ports { here, there }));
        }
        for bad in ["80:0", "65536", "a:80", "1:2:3", "-1"] {
            assert!(ports(bad).is_err(), "{bad}");
        }
    }
}
