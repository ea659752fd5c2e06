//! The cluster's certificate authority (CA), certificates and tokens.
//!
//! One CA per cluster signs all certificates. A manager's certificate has the organisation `quorate-manager` and a runner's has
//! `quorate-runner`; only this field distinguishes the two roles. Within the cluster, a manager's TLS name is always
//! [`MANAGER_NAME`], so a manager can change its address without a new certificate.
//!
//! Guarantees:
//!
//! - Only the public key is taken from a certificate request. The CA sets the name, organisation, key usages and lifetime.
//! - Runner certificates are valid only for client authentication, so a runner cannot impersonate a manager.
//! - Secrets are redacted in `Debug` output, never appear in errors, are stored only as SHA-256 hashes, and are compared in
//!   constant time. Files that contain secrets are readable only by their owner.
//! - Connections that derive roles from certificates use TLS 1.3 without session resumption, so a session ticket cannot outlive
//!   an expired certificate.
//!
//! This module does not authorize requests (the API does, with [`Action`]), store hashes (the replicated state does), or decide
//! when certificates are renewed (their holders do).
//!
//! This crate is internal, and any release may change it. The crate `quorate` maps all crates.
//!
//! In this table, `security` stands for the root and all modules without a row of their own.
//!
//! | module | purpose | may import from this crate |
//! |---|---|---|
//! | `security` | the certificate authority, TLS, tokens, roles and encrypted backups | |
//! | `admission` | connection limits and fair queuing before authentication | |
//! | `probe` | the handshake between a network scan and a runner that has not joined yet | `security` |

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod admission;
pub mod backup;
mod browser;
mod bundle;
mod certificates;
mod cookie;
mod error;
pub mod files;
mod invitation;
pub mod probe;
mod seal;
mod signature;
#[cfg(test)]
mod tests;
mod tls;
mod token;

use quorate_model as model;
use quorate_runtime::{destinations, rate_limit, root_certificates, wire};

pub use crate::model::role::Action;
pub use crate::model::session::RUNNER_LIFETIME;
pub use browser::{BrowserToken, SignInCode, Validity};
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
pub use invitation::{Admission, Invitation};
pub use tls::engine::{EngineKeysError, engine_client};
pub use tls::files::CertificateFiles;
pub use tls::key_pinning::{KeyPins, NoPins};
pub use tls::public::{HostKey, certified_key, public_client};
pub use tls::scan::{channel_binding, probe_client, probe_key, probe_server, probed_key, speaks_probe};
pub use tls::{is_unknown_to_peer, is_untrusted, outside_server};
pub use tls::{manager_name, out_of_date, pinned_client, session_client, shown_ca, shut_out, signing_ca};
pub use token::{ApiToken, JoinToken, TokenError, decode_id, encode_id};

/// The name every manager's certificate carries and every connection inside the cluster asks for.
pub const MANAGER_NAME: &str = "manager.quorate.internal";

/// The organisation in a manager's certificate.
const MANAGER_ORG: &str = "quorate-manager";

/// The organisation in a runner's certificate.
const RUNNER_ORG: &str = "quorate-runner";

/// Installs the process's crypto provider. Call it before anything uses TLS. Later calls do nothing.
pub fn install_crypto() {
    // An error says that a provider is installed already, which is what is wanted.
    let _ = quorate_runtime::crypto::provider().install_default();
}
