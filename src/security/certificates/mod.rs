//! The cluster's certificate authority, and the certificates and keys of managers and runners.

pub(super) mod ca;
pub(super) mod credentials;
mod first_ca;
pub(super) mod keyring;
pub(super) mod leaf;
pub(super) mod peer;
pub(super) mod trust;
