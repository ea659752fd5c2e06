//! Decides which certificates to order and when. It does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use crate::{
    command::AcmeStep,
    config::{AcmeConfig, Address, ManagerConfig},
    model::{
        GatewayHosts, HostCertificate, HostName, MAX_CERTIFICATES, OrderFailure, Timestamp, text::sanitize,
    },
    state::State,
};

/// The longest pause between two orders for one host.
const MAX_BACKOFF: Duration = Duration::from_secs(2 * 3600);

/// The same for a host that is refused and never had a certificate. Let's Encrypt blocks a host that keeps failing more often.
const MAX_UNPROVEN_BACKOFF: Duration = Duration::from_secs(24 * 3600);

/// The same after a failure that does not count against the server's limits, so that orders resume soon after an outage.
const MAX_TRANSIENT_BACKOFF: Duration = Duration::from_secs(600);

/// The settings that orders depend on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Settings {
    pub acme: AcmeConfig,
    /// `None` if the gateway does not use ACME.
    hosts: Option<GatewayHosts>,
    pub http_listen: Option<Address>,
}

impl Settings {
    pub fn of(config: &ManagerConfig) -> Self {
        Self {
            acme: config.acme.clone(),
            hosts: config.acme_hosts(),
            http_listen: config.gateway.http_listen.clone(),
        }
    }

    /// Covers the settings with which an admin may have fixed a failure.
    fn checksum(&self) -> u32 {
        crc32fast::hash(&postcard::to_vec(&(&self.acme, &self.http_listen)).unwrap_or_default())
    }

    fn is_paused(&self, failure: &OrderFailure, now: Timestamp) -> bool {
        now < failure.retries_at && failure.settings == self.checksum()
    }

    fn is_due(&self, record: &HostCertificate, now: Timestamp) -> bool {
        match (&record.failure, &record.issued) {
            _ if record.is_requested => true,
            (Some(failure), _) => !self.is_paused(failure, now),
            (None, Some(issued)) => {
                issued.renews_at <= now || self.acme.directory.as_ref() != Some(&issued.directory)
            }
            (None, None) => true,
        }
    }

    /// A host's next failure. Each pause is four times as long as the one before, unless the server asks for a longer one.
    pub fn failure(&self, record: &HostCertificate, error: &OrderError, now: Timestamp) -> OrderFailure {
        let settings = self.checksum();
        let previous = record.failure.as_ref().filter(|one| one.settings == settings);
        let earlier = previous.map_or(0, |one| one.count);
        let (seconds, longest) = match error.kind {
            ErrorKind::Transient => (10, MAX_TRANSIENT_BACKOFF),
            // The server has said when the limit ends. The backoff only guards against one that keeps asking for a second.
            ErrorKind::RateLimited | ErrorKind::HostLimited if error.not_before > now => {
                (10, MAX_TRANSIENT_BACKOFF)
            }
            // With this pause, a host stays below Let's Encrypt's limit of five failed validations in an hour.
            ErrorKind::Refused if record.issued.is_some() => (60, MAX_BACKOFF),
            ErrorKind::Refused => (60, MAX_UNPROVEN_BACKOFF),
            ErrorKind::RateLimited | ErrorKind::HostLimited | ErrorKind::MaybeIssued => (3600, MAX_BACKOFF),
        };
        let pause = Duration::from_secs(seconds).saturating_mul(4u32.saturating_pow(earlier));
        OrderFailure {
            reason: sanitize(&error.reason, 600),
            count: earlier.saturating_add(1),
            retries_at: now.after(pause.min(longest)).max(error.not_before),
            settings,
            is_rate_limited: error.kind == ErrorKind::RateLimited,
        }
    }
}

/// Why an order failed.
#[derive(Debug)]
pub(super) struct OrderError {
    reason: String,
    kind: ErrorKind,
    /// The end of the server's `Retry-After`.
    not_before: Timestamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ErrorKind {
    Transient,
    Refused,
    RateLimited,
    HostLimited,
    MaybeIssued,
}

impl OrderError {
    /// A failure that does not count against the ACME server's limits, such as a connection error.
    pub fn transient(reason: impl Into<String>) -> Self {
        Self::new(reason, ErrorKind::Transient)
    }

    pub fn refused(reason: impl Into<String>) -> Self {
        Self::new(reason, ErrorKind::Refused)
    }

    /// A rate limit for this host alone.
    pub fn host_limited(reason: impl Into<String>) -> Self {
        Self::new(reason, ErrorKind::HostLimited)
    }

    /// A rate limit that other hosts share.
    pub fn rate_limited(reason: impl Into<String>) -> Self {
        Self::new(reason, ErrorKind::RateLimited)
    }

    fn new(reason: impl Into<String>, kind: ErrorKind) -> Self {
        let reason = reason.into();
        Self {
            reason,
            kind,
            not_before: Timestamp::default(),
        }
    }

    pub fn not_before(self, not_before: Timestamp) -> Self {
        Self { not_before, ..self }
    }

    pub fn is_transient(&self) -> bool {
        self.kind == ErrorKind::Transient
    }

    /// The same failure after the certificate was requested. The server may have issued it, and issues only a few for one host.
    pub fn after_request(self) -> Self {
        match self.kind {
            ErrorKind::RateLimited | ErrorKind::HostLimited => self,
            _ => Self::new(self.reason, ErrorKind::MaybeIssued),
        }
    }
}

/// Two thirds into a certificate's lifetime. One that was backdated is kept for at least half of the time that it has left.
pub(super) fn renewal_time(starts_at: Timestamp, expires_at: Timestamp, now: Timestamp) -> Timestamp {
    let by_lifetime = expires_at.before(expires_at.since(starts_at) / 3);
    by_lifetime.max(now.after(expires_at.since(now) / 2))
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The hosts to order for, the most important first.
    pub due: Vec<HostName>,
    /// The hosts that wait for the end of a rate limit. An order that has begun may finish.
    pub held: Vec<HostName>,
    /// The steps for orders and certificates that are no longer needed.
    pub cleanup: Vec<AcmeStep>,
}

/// A host that needs a certificate.
struct Declared {
    host: HostName,
    /// Whether it is `NAME.DOMAIN`. Every exposed agent has one, even if nobody uses it, so these yield to other hosts.
    is_implicit: bool,
}

type Records = BTreeMap<HostName, Arc<HostCertificate>>;

pub(super) fn plan(state: &State, settings: &Settings, now: Timestamp) -> Plan {
    let mut declared = Vec::new();
    if let Some(own) = &settings.hosts {
        for (host, agent) in state.declared_hosts(own) {
            let is_implicit = agent.and_then(|agent| own.of_agent(agent)).as_ref() == Some(&host);
            declared.push(Declared { host, is_implicit });
        }
    }
    let records = state
        .certificates()
        .map(|(host, record)| (host.clone(), record.clone()));
    let records: Records = records.collect();
    decide(&declared, &records, settings, now)
}

fn decide(declared: &[Declared], records: &Records, settings: &Settings, now: Timestamp) -> Plan {
    let mut plan = Plan {
        cleanup: cleanup(declared, records, settings, now),
        ..Plan::default()
    };
    let implicit = || {
        let hosts = declared.iter().filter(|one| one.is_implicit);
        hosts.filter_map(|one| records.get_key_value(&one.host))
    };
    // A limit for the account or the domain applies to the other names below it too.
    let is_limited = implicit()
        .filter_map(|(_, record)| record.failure.as_ref())
        .any(|failure| failure.is_rate_limited && settings.is_paused(failure, now));
    let (mut room, mut needs_room) = (MAX_CERTIFICATES.saturating_sub(records.len()), false);
    for one in declared {
        let record = records.get(&one.host);
        match record {
            Some(record) if settings.is_due(record, now) => {}
            Some(_) => continue,
            None if room > 0 => room -= 1,
            None => {
                needs_room |= !one.is_implicit;
                continue;
            }
        }
        let is_urgent = record.is_some_and(|record| record.is_requested || record.issued.is_some());
        match is_limited && one.is_implicit && !is_urgent {
            true => plan.held.push(one.host.clone()),
            false => plan.due.push(one.host.clone()),
        }
    }
    if needs_room
        && plan.cleanup.is_empty()
        && let Some((unused, _)) = implicit().find(|(_, record)| record.valid(now).is_none())
    {
        plan.due.retain(|host| host != unused);
        plan.held.retain(|host| host != unused);
        plan.cleanup.push(AcmeStep::Forget(unused.clone()));
    }
    plan
}

fn cleanup(declared: &[Declared], records: &Records, settings: &Settings, now: Timestamp) -> Vec<AcmeStep> {
    let kept: BTreeSet<&HostName> = declared.iter().map(|one| &one.host).collect();
    let is_full = records.len() >= MAX_CERTIFICATES;
    let steps = records.iter().filter_map(|(host, record)| {
        let is_abandoned = match kept.contains(host) {
            // The settings for which an order was started have been changed back.
            true => record.challenge.is_some() && !settings.is_due(record, now),
            false if record.valid(now).is_none() || is_full => return Some(AcmeStep::Forget(host.clone())),
            false => record.challenge.is_some() || record.failure.is_some() || record.is_requested,
        };
        is_abandoned.then(|| AcmeStep::Abandon(host.clone()))
    });
    steps.collect()
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
