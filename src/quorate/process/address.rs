//! Notices when a manager's machine gets another IP address, and tells a machine that has moved from a copy of it.
//!
//! With `advertise_interface`, a manager replaces an advertised address that its machine no longer has. Consensus then announces
//! the new one, as if the configuration had been edited. Without that key, the manager only logs the change.
//!
//! A cloned machine also starts with a new address, so a manager first checks that it is not still running at its last one.

use std::{future::pending, io, net::IpAddr, path::PathBuf, time::Duration};

use quorate_runtime::interfaces;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tracing::warn;

use crate::{
    config::{Address, ManagerConfig, Sources},
    dns,
    security::{
        self, Leaf, MANAGER_CERT_FILE, MANAGER_KEY_FILE, PeerIdentity, Trust,
        files::{self, Access},
    },
    task::run_blocking,
};

const FILE: &str = "address.json";

const POLL: Duration = Duration::from_secs(2);

/// The time limit for connecting to the last address, which delays the start if nothing is there.
const CONNECT: Duration = Duration::from_millis(1500);
const HANDSHAKE: Duration = Duration::from_secs(5);

/// The content of [`FILE`] in the data directory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The session address that the manager advertised last.
    address: Address,
    /// Whether the machine has had that address, which is not so behind NAT.
    was_local: bool,
    /// Whether the original of this data directory was found at that address.
    is_copy: bool,
}

fn ip_of(address: &Address) -> Option<IpAddr> {
    address.host().parse().ok()
}

fn is_local(address: &Address) -> bool {
    ip_of(address).is_some_and(interfaces::is_local)
}

fn replacement(interface: Option<&str>, address: &Address) -> Option<Address> {
    let (interface, ip) = (interface?, ip_of(address)?);
    let new = interfaces::address_of(interface, ip).filter(|_| !interfaces::is_local(ip))?;
    Some(Address::new(new.to_string(), address.port()))
}

/// The configuration's sources, with the machine's current address in place of one that it has lost.
pub(super) fn followed(sources: impl Fn() -> Sources) -> Sources {
    let mut followed = sources();
    let Ok(config) = sources().load::<ManagerConfig>() else {
        return followed;
    };
    // A port that advertises another host than that for runners, such as a load balancer, keeps it.
    let host = config.sessions.advertise.as_ref().map(Address::host);
    for port in config.ports() {
        let told = port.told().filter(|told| Some(told.host()) == host);
        let new = told.and_then(|told| replacement(config.advertise_interface.as_deref(), told));
        followed = followed.flag("advertise_interface", port.advertise_key, new);
    }
    followed
}

/// Watches the address that a manager advertises.
pub(super) struct AddressWatch {
    dir: PathBuf,
    listen: Address,
    advertised: Address,
    interface: Option<String>,
    stored: Option<Record>,
}

impl AddressWatch {
    /// Returns `None` if the configuration has no address for other machines.
    ///
    /// # Errors
    /// If the data directory is a copy of a manager that runs elsewhere.
    pub async fn start(config: &ManagerConfig) -> io::Result<Option<Self>> {
        let Some(advertised) = config.sessions.advertise.clone().filter(|one| !one.is_loopback()) else {
            return Ok(None);
        };
        let text = files::read(&config.data_dir.join(FILE)).unwrap_or_default();
        let mut watch = Self {
            dir: config.data_dir.clone(),
            listen: config.sessions.listen.clone(),
            advertised,
            interface: config.advertise_interface.clone(),
            stored: serde_json::from_str(&text).ok(),
        };
        watch.reject_copy().await?;
        if let Some(last) = watch
            .stored
            .as_ref()
            .filter(|last| last.address != watch.advertised)
        {
            warn!(
                from = %last.address,
                to = %watch.advertised,
                "this manager's address has changed: update DNS; if it is the only manager, repeat `quorate join` on its \
                 workers and `quorate login` on other computers, with new tokens from `quorate invite`"
            );
        }
        Ok(Some(watch))
    }

    async fn reject_copy(&mut self) -> io::Result<()> {
        let last = self
            .stored
            .as_ref()
            .map_or(&self.advertised, |stored| &stored.address)
            .clone();
        let is_known_copy = self.stored.as_ref().is_some_and(|stored| stored.is_copy);
        if !is_known_copy && self.runs_at(&last).await != Some(true) {
            return Ok(());
        }
        let mut message = format!(
            "{} is a copy of the manager that runs at {last}: run `sudo quorate leave --local` here, and join again",
            self.dir.display()
        );
        // This copy would otherwise take the original's place during that one's next restart.
        if self.interface.is_some() || is_known_copy {
            self.store(Record {
                address: last,
                was_local: false,
                is_copy: true,
            })
            .await;
            message +=
                &format!("; if the original is gone for good, delete {FILE} in that directory instead");
        }
        Err(io::Error::other(message))
    }

    /// Whether a manager with this one's key responds on another machine.
    async fn runs_at(&self, address: &Address) -> Option<bool> {
        if is_local(address) {
            return None;
        }
        let read = |name: &str| files::read(&self.dir.join("tls").join(name)).ok();
        let chain = read(MANAGER_CERT_FILE)?;
        let own = Leaf::from_pem(&chain, &read(MANAGER_KEY_FILE)?)
            .ok()?
            .identity()
            .ok()?;
        let tls = security::pinned_client(Trust::of_chain(&chain).ok()?.fingerprint()).ok()?;
        // If the port is taken, the address may lead back to another process on this machine.
        drop(dns::bind(self.listen.host(), self.listen.port()).await.ok()?);
        let stream = timeout(CONNECT, dns::connect(&address.to_string()))
            .await
            .ok()?
            .ok()?;
        let handshake = TlsConnector::from(tls).connect(security::manager_name(), stream);
        let stream = timeout(HANDSHAKE, handshake).await.ok()?.ok()?;
        Some(PeerIdentity::of(stream.get_ref().1).ok()??.key == own.key)
    }

    /// A failure is ignored, because the next poll repeats the attempt.
    async fn store(&mut self, record: Record) {
        if self.stored.as_ref() == Some(&record) || !self.dir.join("identity.json").exists() {
            return;
        }
        let (path, text) = (self.dir.join(FILE), serde_json::json!(record).to_string());
        let written = run_blocking(move || files::write(&path, text.as_bytes(), Access::Public)).await;
        if matches!(written, Ok(Ok(()))) {
            self.stored = Some(record);
        }
    }
}

/// Returns when the manager must restart to advertise another address.
pub(super) async fn changed(watch: Option<AddressWatch>) -> io::Error {
    let Some(mut watch) = watch else {
        return pending().await;
    };
    let address = watch.advertised.clone();
    let mut was_local = watch
        .stored
        .as_ref()
        .is_some_and(|last| last.was_local && last.address == address);
    let mut has_warned = false;
    loop {
        if let Some(new) = replacement(watch.interface.as_deref(), &address) {
            return io::Error::other(format!(
                "this machine's address has changed from {} to {}: the manager exits, and uses it from its next start",
                address.host(),
                new.host()
            ));
        }
        if is_local(&address) {
            (was_local, has_warned) = (true, false);
        } else if was_local
            && !has_warned
            && let Some(now) = interfaces::default_address()
        {
            has_warned = true;
            warn!(
                "this machine's address has changed from {} to {new}, so other machines cannot reach this manager: repeat \
                 its `quorate setup` or `quorate join` command with `--address {new}`, or change its `advertise` keys",
                address.host(),
                new = now.ip
            );
        }
        watch
            .store(Record {
                address: address.clone(),
                was_local,
                is_copy: false,
            })
            .await;
        sleep(if watch.stored.is_some() { POLL } else { POLL / 10 }).await;
    }
}
