//! The cluster's own CA, certificates and tokens.
//!
//! One CA per cluster signs everything: a manager's certificate carries the organisation
//! `quorate-manager`, a runner's `quorate-runner`, and only the organisation tells them apart.
//! Inside the cluster a manager is always called [`MANAGER_NAME`], whatever its address, so that a
//! manager may move without a new certificate.
//!
//! What holds:
//!
//! - A certificate request decides nothing but the key: name, organisation, uses and lifetime are
//!   set by the CA.
//! - Runner certificates are for clients only; a runner cannot pose as a manager.
//! - Secrets have a redacted `Debug`, are never part of an error, are kept as SHA-256 only, and are
//!   compared in constant time. Files with secrets are readable by their owner only.
//! - Connections that tell roles by certificate are TLS 1.3 and never resumed, so an expired
//!   certificate cannot live on in a session ticket.
//!
//! It leaves out: who may do what with which object (the API does that, with [`Action`]), where
//! hashes are kept (the replicated state), and when certificates are renewed (their holders).

pub mod backup;
mod bundle;
mod certificates;
mod error;
pub mod files;
mod role;
mod seal;
#[cfg(test)]
mod tests;
mod tls;
mod token;

pub use crate::model::session::RUNNER_LIFETIME;
pub use bundle::{
    ADMIN_TOKEN_FILE, Bundle, Founding, JOIN_TOKEN_FILE, KnownToken, read_tokens, write_tokens,
};
pub use certificates::ca::{CA_CERT_FILE, CA_KEY_FILE, Ca};
pub use certificates::credentials::Credentials;
pub use certificates::keyring::{Keyring, TokenMaker};
pub use certificates::leaf::{KeyRequest, Leaf, MANAGER_CERT_FILE, MANAGER_KEY_FILE};
pub use certificates::peer::{PeerIdentity, PeerRole, requested_key};
pub use certificates::trust::{Fingerprint, Trust};
pub use error::SecurityError;
pub use role::Action;
pub use tls::engine::{EngineKeysError, engine_client};
pub use tls::key_pinning::{KeyPins, NoPins};
pub use tls::scan::{channel_binding, probe_client, probe_key, probe_server, probed_key, speaks_probe};
pub use tls::{manager_name, out_of_date, pinned_client, session_client, shown_ca, shut_out, signing_ca};
pub use token::{ApiToken, JoinToken, TokenError, decode_id, encode_id};

/// The name every manager's certificate carries and every connection inside the cluster asks for.
pub const MANAGER_NAME: &str = "manager.quorate.internal";

/// The organisation in a manager's certificate.
const MANAGER_ORG: &str = "quorate-manager";

/// The organisation in a runner's certificate.
const RUNNER_ORG: &str = "quorate-runner";

/// Makes ring the process's crypto provider. Needed before anything uses TLS; may be called again.
pub fn install_crypto() {
    // An error says that a provider is installed already, which is what is wanted.
    let _ = rustls::crypto::ring::default_provider().install_default();
}
