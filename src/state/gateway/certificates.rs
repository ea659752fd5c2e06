//! The gateway's certificates, with their challenges and their backoff. Private keys and the account are system secrets.

use std::sync::Arc;

use crate::{
    Decision, State,
    command::{AcmeStep, Outcome, Rejection},
    model::{ACME_ACCOUNT, HostCertificate, HostName, MAX_CERTIFICATES, Name},
};

impl State {
    pub(crate) fn take_acme_step(&mut self, term: u64, step: &AcmeStep) -> Decision {
        // An earlier leader must not replace the challenge that the current one is waiting for.
        if term != self.term {
            return Err(Rejection::Busy(format!(
                "the order belongs to term {term}, which is not the current term"
            )));
        }
        let (host, record) = match step {
            AcmeStep::SaveAccount(sealed) => {
                let name = ACME_ACCOUNT.parse::<Name>();
                self.put_system_secret(
                    &name.map_err(|error| Rejection::Refused(error.to_string()))?,
                    sealed,
                )?;
                return Ok(Outcome::Done);
            }
            AcmeStep::Challenge(host, challenge) => {
                let mut record = self.certificate_to_change(host)?;
                record.challenge = Some(challenge.clone());
                (host, record)
            }
            AcmeStep::Issue(host, issued, key) => {
                self.certificate_to_change(host)?;
                self.put_system_secret(&issued.key, key)?;
                let record = HostCertificate {
                    issued: Some(Arc::new(issued.clone())),
                    ..HostCertificate::default()
                };
                (host, record)
            }
            AcmeStep::Fail(host, failure) => {
                let record = HostCertificate {
                    issued: self.certificate_to_change(host)?.issued,
                    failure: Some(failure.clone()),
                    ..HostCertificate::default()
                };
                (host, record)
            }
            AcmeStep::Abandon(host) => {
                let record = HostCertificate {
                    issued: self.certificate_to_change(host)?.issued,
                    ..HostCertificate::default()
                };
                (host, record)
            }
            AcmeStep::Forget(host) => {
                if let Some(issued) = self.certificates.remove(host).and_then(|one| one.issued.clone()) {
                    self.remove_system_secret(&issued.key);
                }
                return Ok(Outcome::Done);
            }
        };
        self.certificates.insert(host.clone(), Arc::new(record));
        Ok(Outcome::Done)
    }

    pub(crate) fn request_certificate(&mut self, host: &HostName) -> Decision {
        let mut record = self.certificate_to_change(host)?;
        record.is_requested = true;
        self.certificates.insert(host.clone(), Arc::new(record));
        Ok(Outcome::Done)
    }

    /// A copy of a host's record, or a new one if there is room for it.
    fn certificate_to_change(&self, host: &HostName) -> Result<HostCertificate, Rejection> {
        match self.certificates.get(host) {
            Some(known) => Ok(HostCertificate::clone(known)),
            None if self.has_room_for_certificate() => Ok(HostCertificate::default()),
            None => Err(Rejection::Quota(format!(
                "the cluster is limited to {MAX_CERTIFICATES} certificates: expose fewer agents or hosts"
            ))),
        }
    }

    pub fn has_room_for_certificate(&self) -> bool {
        self.certificates.len() < MAX_CERTIFICATES
    }

    /// Whether every certificate has its private key.
    pub(crate) fn certificates_have_keys(&self) -> bool {
        let mut issued = self.certificates.values().filter_map(|one| one.issued.as_ref());
        issued.all(|one| self.system_secrets.contains_key(&one.key))
    }
}

impl State {
    pub fn certificate(&self, host: &str) -> Option<&Arc<HostCertificate>> {
        self.certificates.get(host)
    }

    /// The records of all hosts, including those that are no longer declared.
    pub fn certificates(&self) -> impl Iterator<Item = (&HostName, &Arc<HostCertificate>)> {
        self.certificates.iter()
    }

    /// The hosts that need a certificate, each with its agent: the gateway's own first, then custom hosts, then `NAME.DOMAIN`.
    pub fn declared_hosts(&self, own: &crate::model::GatewayHosts) -> Vec<(HostName, Option<&Name>)> {
        let of_gateway = own.url.iter().chain(&own.domain).map(|host| (host.clone(), None));
        let domain = own.domain.as_ref().map(HostName::as_str);
        let custom = self.index.hosts.keys().filter_map(|host| {
            let agent = self.agent_of_host(host.as_str())?;
            let agent = self.agent_below(host.as_str(), domain).unwrap_or(agent);
            Some((host.clone(), Some(&agent.spec.name)))
        });
        let names = self
            .index
            .exposed
            .keys()
            .filter(|name| self.exposed_agent(name).is_some());
        let below = names.filter_map(|name| Some((own.of_agent(name)?, Some(name))));
        let mut seen = std::collections::BTreeSet::new();
        let all = of_gateway.chain(custom).chain(below);
        all.filter(|(host, _)| seen.insert(host.clone())).collect()
    }
}
