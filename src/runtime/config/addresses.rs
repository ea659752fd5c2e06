//! Under which addresses others know a manager.
//!
//! An address is written once. What a port advertises is, in this order: its `advertise`, this manager's entry in
//! `bootstrap.peers`, the address that it listens on, the machine's name.

use super::{Address, ManagerConfig, host_name, values::is_host};

/// One of a manager's three ports, as it is configured.
#[derive(Debug, Clone, Copy)]
pub struct Port<'a> {
    /// Where it listens.
    pub listen: &'a Address,
    /// The key of `listen`.
    pub listen_key: &'static str,
    /// The key of `advertise`.
    pub advertise_key: &'static str,
    pub(super) advertise: Option<&'a Address>,
    /// What `bootstrap.peers` says of it.
    listed: Option<&'a Address>,
}

impl<'a> Port<'a> {
    /// The address for others, if the configuration has one.
    pub fn told(&self) -> Option<&'a Address> {
        self.advertise.or(self.listed)
    }

    /// Why others may not reach it where `bootstrap.peers` says. That is no error: ports can be forwarded.
    pub fn doubt(&self) -> Option<String> {
        let (listed, listen) = (self.listed?, self.listen);
        let (listen_key, advertise_key) = (self.listen_key, self.advertise_key);
        if let Some(advertise) = self.advertise {
            return (advertise != listed).then(|| {
                format!(
                    "`{advertise_key}` is {advertise}, but `bootstrap.peers` has {listed} for this manager, and a new \
                     cluster uses that list: remove `{advertise_key}`, or set both to the same address"
                )
            });
        }
        let is_elsewhere = listen.port() != listed.port() || listen.is_loopback() && !listed.is_loopback();
        is_elsewhere.then(|| {
            format!(
                "`bootstrap.peers` has {listed} for this manager, but `{listen_key}` is {listen}: correct one of them, or \
                 set `{advertise_key}` to {listed} if that address is forwarded to this manager"
            )
        })
    }
}

impl ManagerConfig {
    /// The ports for clients, for other managers and for runners.
    pub fn ports(&self) -> [Port<'_>; 3] {
        let own = self.bootstrap.own();
        [
            Port {
                listen: &self.api.listen,
                listen_key: "api.listen",
                advertise_key: "api.advertise",
                advertise: self.api.advertise.as_ref(),
                listed: own.map(|own| &own.api),
            },
            Port {
                listen: &self.peers.listen,
                listen_key: "peers.listen",
                advertise_key: "peers.advertise",
                advertise: self.peers.advertise.as_ref(),
                listed: own.map(|own| &own.peer),
            },
            Port {
                listen: &self.sessions.listen,
                listen_key: "sessions.listen",
                advertise_key: "sessions.advertise",
                advertise: self.sessions.advertise.as_ref(),
                listed: own.map(|own| &own.session),
            },
        ]
    }

    /// Under which hosts this manager is known, each once: the names of its certificate.
    pub fn hosts(&self) -> Vec<String> {
        let addresses = |port: Port<'_>| {
            [
                Some(advertised(port.listen, port.advertise, 0)),
                port.listed.cloned(),
            ]
        };
        let addresses = self.ports().into_iter().flat_map(addresses).flatten();
        let mut hosts: Vec<String> = addresses.map(|address| address.host().to_owned()).collect();
        let [api, ..] = self.ports();
        hosts.extend(self.gateway.hosts(api.told()));
        // Not every name of a machine can stand in a certificate.
        let machine = host_name();
        hosts.retain(|host| *host != machine || is_host(host));
        hosts.sort_unstable();
        hosts.dedup();
        hosts
    }
}

/// The address to tell others for a port that listens: the one configured, else the one it listens
/// on, else, where that stands for all of the machine's, the machine's name. `bound` is the port
/// the system gave, for where port 0 was asked for.
pub fn advertised(listen: &Address, advertise: Option<&Address>, bound: u16) -> Address {
    if let Some(address) = advertise {
        return address.clone();
    }
    let port = if listen.port() == 0 { bound } else { listen.port() };
    if listen.is_unspecified() {
        Address::new(host_name(), port)
    } else {
        Address::new(listen.host(), port)
    }
}
