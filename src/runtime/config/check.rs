//! What a manager's values must be together, beyond each being well-formed.

use std::time::Duration;

use super::values::duration::show;
use super::values::is_host;
use super::{
    Address, AdoptionConfig, BootstrapConfig, DiscoveryConfig, ManagerConfig, Problems, RaftConfig,
    check_name, host_name,
};
use crate::model::{Cidr, session::RUNNER_LIFETIME};

impl ManagerConfig {
    pub(super) fn check_all(&self, problems: &mut Problems) {
        problems.require(
            !self.data_dir.as_os_str().is_empty(),
            "data_dir",
            "must not be empty",
        );
        check_name(&self.name, problems);
        let is_bounded = self.drain_on_stop <= Duration::from_secs(600);
        problems.require(is_bounded, "drain_on_stop", "must be at most 10m");
        self.adoption.check(problems);
        self.check_addresses(problems);
        let api = &self.api;
        let plain_is_local = !api.plain || api.listen.is_loopback();
        let reason = format!(
            "is only allowed on a loopback address; `api.listen` is {}",
            api.listen
        );
        problems.require(plain_is_local, "api.plain", reason);
        problems.require(api.max_body.0 >= 1 << 10, "api.max_body", "must be at least 1KiB");
        problems.require(
            api.max_connections >= 1,
            "api.max_connections",
            "must be at least 1",
        );
        let long = api.request_timeout >= Duration::from_secs(1);
        problems.require(long, "api.request_timeout", "must be at least 1s");
        self.bootstrap.check(problems);
        self.raft.check(problems);
        for (key, reason) in self.liveness.windows().problems() {
            problems.require(false, key, reason);
        }
        let reason = format!(
            "must be at least {}: a runner's certificate is valid for that long, and a returning runner is \
             rejected if its container's record was removed",
            show(RUNNER_LIFETIME)
        );
        let outlives = self.liveness.forget_stopped >= RUNNER_LIFETIME;
        problems.require(outlives, "liveness.forget_stopped", reason);
        self.discovery.check(problems);
        let first = |network: &&Cidr| network.addresses().next();
        let here = |network: &&Cidr| first(network).is_some_and(|address| address.is_loopback());
        if let Some(network) = self.discovery.cidrs.iter().find(here) {
            let reason =
                format!("contains the loopback network {network}: set `destinations.loopback` to allow it");
            problems.require(self.destinations.loopback, "discovery.cidrs", reason);
        }
        let certificates = !self.engines.certificates.as_os_str().is_empty();
        problems.require(certificates, "engines.certificates", "must not be empty");
        self.gateway.check(problems);
        self.acme.check(problems);
        self.backups.check(&self.data_dir, problems);
        self.hub.check(problems);
        self.redis.check(problems);
        self.telemetry.check(problems);
        self.logs.check(problems);
    }

    fn check_addresses(&self, problems: &mut Problems) {
        let machine = host_name();
        for port in self.ports() {
            // What the list has is checked with the list.
            let told = port.told();
            if port.advertise.is_some() || told.is_none() {
                check_advertised(told, port.listen, &machine, port.advertise_key, problems);
            }
        }
        let listen = [
            ("peers.listen", &self.peers.listen, "api.listen", &self.api.listen),
            (
                "sessions.listen",
                &self.sessions.listen,
                "api.listen",
                &self.api.listen,
            ),
            (
                "sessions.listen",
                &self.sessions.listen,
                "peers.listen",
                &self.peers.listen,
            ),
        ];
        for (key, address, other_key, other) in listen {
            let apart = address.port() == 0 || address != other;
            problems.require(
                apart,
                key,
                format!("must differ from `{other_key}`, which is {other}"),
            );
        }
    }
}

/// Where nothing is advertised and the port is open on all addresses, others are told the machine's name.
pub(super) fn check_advertised(
    advertise: Option<&Address>,
    listen: &Address,
    machine: &str,
    key: &'static str,
    problems: &mut Problems,
) {
    if let Some(address) = advertise {
        return check_dialable(address, key, problems);
    }
    let reason =
        format!("must be set: the default is this machine's name, and `{machine}` is not a valid host name");
    problems.require(!listen.is_unspecified() || is_host(machine), key, reason);
}

pub(super) fn check_dialable(address: &Address, key: &'static str, problems: &mut Problems) {
    let reason = format!(
        "has {address}, which is not a connectable address: use a host and port that others can reach"
    );
    problems.require(!address.is_unspecified() && address.port() != 0, key, reason);
}

impl BootstrapConfig {
    pub(super) fn check(&self, problems: &mut Problems) {
        let together = !self.peers.is_empty();
        // A manager that replaces a founder joins with the founder's file.
        let joins = !self.join.is_empty();
        problems.require(!together || joins || self.dir.is_some(), "bootstrap.dir", "must name the bootstrap directory that all `bootstrap.peers` share; `quorate cluster init --out DIR` creates one");
        problems.require(
            !together || self.own().is_some(),
            "bootstrap.id",
            "must be the id of one of `bootstrap.peers`",
        );
        problems.require(
            together || self.id.is_none(),
            "bootstrap.id",
            "requires `bootstrap.peers`",
        );
        for (at, peer) in self.peers.iter().enumerate() {
            let fresh = peer.id >= 1 && self.peers[..at].iter().all(|other| other.id != peer.id);
            problems.require(
                fresh,
                "bootstrap.peers",
                format!("has the id {}; ids must be unique and at least 1", peer.id),
            );
            for address in [&peer.peer, &peer.api, &peer.session] {
                check_dialable(address, "bootstrap.peers", problems);
            }
        }
        problems.require(
            !joins || self.join_token_file.is_some(),
            "bootstrap.join_token_file",
            "must name a file with a join token for managers",
        );
        problems.require(
            joins || self.join_token_file.is_none(),
            "bootstrap.join_token_file",
            "requires `bootstrap.join`",
        );
        for address in &self.join {
            check_dialable(address, "bootstrap.join", problems);
        }
    }
}

impl RaftConfig {
    fn check(&self, problems: &mut Problems) {
        problems.require(
            !self.heartbeat.is_zero(),
            "raft.heartbeat",
            "must be at least 1ms",
        );
        let reason = format!(
            "must be at least twice `raft.heartbeat`, which is {}, because a heartbeat may be lost",
            show(self.heartbeat)
        );
        problems.require(
            self.election_min >= 2 * self.heartbeat,
            "raft.election_min",
            reason,
        );
        let reason = format!(
            "must be more than `raft.election_min`, which is {}, to avoid split votes",
            show(self.election_min)
        );
        problems.require(self.election_max > self.election_min, "raft.election_max", reason);
        problems.require(
            self.snapshot_every >= 1,
            "raft.snapshot_every",
            "must be at least 1",
        );
    }
}

/// Places a second, at most: more is a flood.
const MAX_RATE: u32 = 10_000;

impl DiscoveryConfig {
    fn check(&self, problems: &mut Problems) {
        if let Err(error) = self.plan() {
            problems.require(
                false,
                "discovery.cidrs",
                format!("is not a valid scan plan: {error}"),
            );
        }
        problems.require(
            (1..=MAX_RATE).contains(&self.rate),
            "discovery.rate",
            format!("must be 1 to {MAX_RATE} probes per second"),
        );
        problems.require(
            self.interval >= Duration::from_secs(1),
            "discovery.interval",
            "must be at least 1s",
        );
    }
}

impl AdoptionConfig {
    fn check(&self, problems: &mut Problems) {
        problems.require(
            (1..=64).contains(&self.at_once),
            "adoption.at_once",
            "must be from 1 to 64",
        );
        problems.require(
            self.grace >= Duration::from_secs(1),
            "adoption.grace",
            "must be at least 1s: a container needs about that long to start its own runner",
        );
        for address in &self.managers {
            let fine = !address.is_unspecified() && address.port() != 0;
            problems.require(
                fine,
                "adoption.managers",
                format!("has {address}, which is not a connectable address"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_whose_name_nobody_can_look_up_needs_an_address() {
        let named = |listen: &str, advertise: Option<&str>, machine: &str| {
            let address = |text: &str| text.parse::<Address>().unwrap();
            let (listen, advertise) = (address(listen), advertise.map(address));
            let mut problems = Problems::default();
            check_advertised(
                advertise.as_ref(),
                &listen,
                machine,
                "api.advertise",
                &mut problems,
            );
            problems
                .into_inner()
                .into_iter()
                .map(|(key, _)| key)
                .collect::<Vec<_>>()
        };
        assert_eq!(named("0.0.0.0:1", None, "my machine"), ["api.advertise"]);
        assert_eq!(named("0.0.0.0:1", None, "123456789012"), ["api.advertise"]);
        assert!(named("0.0.0.0:1", None, "machine-1").is_empty());
        assert!(named("0.0.0.0:1", Some("a:1"), "my machine").is_empty());
        assert!(named("10.0.0.1:1", None, "my machine").is_empty());
    }
}
