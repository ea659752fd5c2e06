//! One port of the gateway, which follows a setting that can change.

use std::{io, time::Duration};

use tokio::{net::TcpListener, time::sleep};
use tokio_util::sync::DropGuard;
use tracing::info;

use crate::{config::Address, gateway::Protocols, model::error_chain, node::ports::bind};

/// How often, and at what interval, a port is tried after this manager has closed its own listener on it.
const REBIND: (u32, Duration) = (100, Duration::from_millis(10));

/// The settings of a listener. Changing them requires a new listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Binding {
    pub address: Address,
    pub protocols: Protocols,
    pub connections: usize,
}

/// A listener that is being served.
pub(super) struct Open {
    pub binding: Binding,
    /// The port that was bound, which the system chooses for port 0.
    pub port: u16,
    _serving: DropGuard,
}

pub(super) struct Port {
    /// The key of its setting.
    key: &'static str,
    /// The listener that was bound at the start, until it is served.
    bound: Option<TcpListener>,
    pub open: Option<Open>,
}

impl Port {
    pub fn new(key: &'static str, bound: Option<TcpListener>) -> Self {
        Self {
            key,
            bound,
            open: None,
        }
    }

    /// Closes the listener if it is outdated, and has the port that the gateway's other listener needs.
    pub fn make_room(&mut self, wanted: Option<&Binding>, other: Option<&Binding>) {
        self.open.take_if(|open| {
            Some(&open.binding) != wanted && other.is_some_and(|other| other.address.port() == open.port)
        });
    }

    /// Opens, replaces or closes the listener. If the new address cannot be bound, the old one stays in use.
    pub async fn follow(
        &mut self,
        wanted: Option<Binding>,
        serve: impl FnOnce(TcpListener, &Binding) -> io::Result<DropGuard>,
    ) -> Result<(), String> {
        let key = self.key;
        let Some(binding) = wanted else {
            if self.open.take().is_some() {
                info!(key, "the gateway has stopped listening");
            }
            return Ok(());
        };
        if self.open.as_ref().is_some_and(|open| open.binding == binding) {
            return Ok(());
        }
        let opened = self.bind(&binding.address).await.and_then(|listener| {
            let port = listener.local_addr()?.port();
            Ok((port, serve(listener, &binding)?))
        });
        let (port, serving) = opened.map_err(|error| self.describe(&binding.address, &error))?;
        info!(key, address = %Address::new(binding.address.host(), port), "the gateway is listening");
        self.open = Some(Open {
            binding,
            port,
            _serving: serving,
        });
        Ok(())
    }

    async fn bind(&mut self, address: &Address) -> io::Result<TcpListener> {
        if let Some(listener) = self.bound.take() {
            return Ok(listener);
        }
        let is_in_use = |result: &io::Result<TcpListener>| {
            result
                .as_ref()
                .is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
        };
        let mut result = bind(address).await;
        if is_in_use(&result) && self.open.take_if(|open| open.port == address.port()).is_some() {
            // The gateway's thread closes the socket a moment later.
            for _ in 0..REBIND.0 {
                sleep(REBIND.1).await;
                result = bind(address).await;
                if !is_in_use(&result) {
                    break;
                }
            }
        }
        result
    }

    fn describe(&self, address: &Address, error: &io::Error) -> String {
        let remedy = match error.kind() {
            io::ErrorKind::AddrInUse => "stop the program that uses the port",
            io::ErrorKind::PermissionDenied => "give the manager the capability CAP_NET_BIND_SERVICE",
            _ => "check that the machine has this address",
        };
        let meanwhile = self.open.as_ref().map(|open| {
            let old = Address::new(open.binding.address.host(), open.port);
            format!(", and still listens on {old}")
        });
        format!(
            "cannot listen on {address} ({}){}: {remedy}, or change `{}`",
            error_chain(error),
            meanwhile.unwrap_or_default(),
            self.key
        )
    }
}
