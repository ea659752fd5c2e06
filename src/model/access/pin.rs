//! By which keys managers and runners are known.

use std::fmt;

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::encoding::named::named;

/// The SHA-256 of a public key and its algorithm. It identifies the key's holder across certificate renewals.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyFingerprint(pub [u8; 32]);

impl fmt::Display for KeyFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for KeyFingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyPrint({self})")
    }
}

/// What tells a manager from whoever else comes under its id.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ManagerPin {
    /// Its public key, once it has told it.
    pub key: Option<KeyFingerprint>,
    /// Whether it is being removed, or was: nobody may come under this id any more.
    #[serde(default)]
    pub retired: bool,
}

named!(ManagerPin, omit & ["key", "retired"]);

/// What tells a container's runner from whoever else comes under its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RunnerPin {
    /// Its public key.
    pub key: KeyFingerprint,
    /// SHA-256 of the certificate of the CA that its last certificate is of.
    pub ca: [u8; 32],
    /// Whether it has come with a certificate that had ended, and gets another one once an operator takes the cordon away.
    #[serde(default)]
    pub quarantined: bool,
}

named!(RunnerPin, omit & ["quarantined"]);
