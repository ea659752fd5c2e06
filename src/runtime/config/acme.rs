//! `[acme]`: the server from which the gateway gets its certificates.

use serde::{Deserialize, Serialize};

use super::Problems;

/// Automatic certificates for the gateway. They are off without `directory`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeConfig {
    /// The URL of the ACME server's directory. Setting it accepts that server's terms of service.
    pub directory: Option<String>,
    /// The contact address of the account.
    pub email: Option<String>,
    /// Root certificates in PEM that are trusted for the ACME server, in addition to the system's.
    pub ca: Option<String>,
}

impl AcmeConfig {
    pub(super) fn complete() -> Self {
        Self {
            directory: Some("https://acme-v02.api.letsencrypt.org/directory".into()),
            email: Some("admin@example.org".into()),
            ca: Some("-----BEGIN CERTIFICATE-----".into()),
        }
    }

    pub(super) fn check(&self, problems: &mut Problems) {
        let is_word = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        let is_url = |url: &str| {
            let rest = url.strip_prefix("https://").unwrap_or_default();
            is_word(rest) && url.len() <= 1024 && !rest.starts_with('/')
        };
        problems.require(
            self.directory.as_deref().is_none_or(is_url),
            "acme.directory",
            "must be an HTTPS URL, such as `https://acme-v02.api.letsencrypt.org/directory`",
        );
        let is_address = |email: &str| {
            let parts = email.split_once('@');
            parts.is_some_and(|(user, host)| is_word(user) && super::values::is_host(host))
        };
        problems.require(
            self.email.as_deref().is_none_or(is_address),
            "acme.email",
            "must be one email address, such as `admin@example.org`",
        );
        problems.require(
            self.ca.as_deref().is_none_or(|pem| pem.contains("-----BEGIN CERTIFICATE-----")),
            "acme.ca",
            "must be the text of certificates in PEM, not a path; `quorate cluster settings --from-file acme.ca=PATH` reads a file",
        );
    }
}
