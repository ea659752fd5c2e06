//! Invitations: the tokens of `quorate join` and `quorate login`, which hold everything that a new machine or user needs.
//!
//! The text is `qit_` and base64url of a format byte, the fields in postcard form, and a CRC-32 that detects a truncated copy.
//! The cluster stores only the ordinary tokens inside, and enforces their expiry.

use std::{fmt, str::FromStr};

use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};

use super::{ApiToken, Fingerprint, JoinToken};
use crate::model::Timestamp;

const PREFIX: &str = "qit_";
const FORMAT: u8 = 1;

/// The id and the secret of a token.
type Parts = (u64, [u8; 32]);

/// The access that an invitation grants.
#[derive(Clone)]
pub enum Admission {
    /// A manager, and the runner on its machine.
    Manager {
        manager: JoinToken,
        runner: JoinToken,
    },
    Worker(JoinToken),
    /// An admin, who exchanges this short-lived token for a lasting one.
    Login(ApiToken),
}

#[derive(Clone)]
pub struct Invitation {
    pub admission: Admission,
    pub ca: Fingerprint,
    /// The `host:port` of each manager's API.
    pub api: Vec<String>,
    /// The `host:port` at which each manager admits runners and managers.
    pub sessions: Vec<String>,
    /// The ports that a new manager needs for the gateway.
    pub gateway_ports: Vec<u16>,
    pub expires_at: Timestamp,
}

#[derive(Serialize, Deserialize)]
enum EncodedAdmission {
    Manager(Parts, Parts),
    Worker(Parts),
    Login(Parts),
}

#[derive(Serialize, Deserialize)]
struct Encoded {
    admission: EncodedAdmission,
    ca: [u8; 32],
    api: Vec<String>,
    sessions: Vec<String>,
    gateway_ports: Vec<u16>,
    expires_at: Timestamp,
}

/// Why a text is not an invitation. It never holds any of the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvitationError {
    #[error("the token does not start with `qit_`")]
    Prefix,
    #[error("the token is incomplete or damaged")]
    Damaged,
    #[error("the token is from a newer release of Quorate")]
    Newer,
}

impl Invitation {
    pub fn has_prefix(text: &str) -> bool {
        text.trim_start().starts_with(PREFIX)
    }
}

impl fmt::Display for Invitation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = |token: &JoinToken| (token.id(), *token.secret());
        let encoded = Encoded {
            admission: match &self.admission {
                Admission::Manager { manager, runner } => {
                    EncodedAdmission::Manager(parts(manager), parts(runner))
                }
                Admission::Worker(token) => EncodedAdmission::Worker(parts(token)),
                Admission::Login(token) => EncodedAdmission::Login((token.id(), *token.secret())),
            },
            ca: self.ca.bytes(),
            api: self.api.clone(),
            sessions: self.sessions.clone(),
            gateway_ports: self.gateway_ports.clone(),
            expires_at: self.expires_at,
        };
        let mut bytes = vec![FORMAT];
        postcard::to_extend(&encoded, &mut bytes).map_err(|_| fmt::Error)?;
        let checksum = crc32fast::hash(&bytes);
        bytes.extend(checksum.to_be_bytes());
        write!(f, "{PREFIX}{}", BASE64URL_NOPAD.encode(&bytes))
    }
}

impl FromStr for Invitation {
    type Err = InvitationError;

    fn from_str(text: &str) -> Result<Self, InvitationError> {
        // Mail programs and terminals break long lines.
        let text: String = text.split_whitespace().collect();
        let text = text.strip_prefix(PREFIX).ok_or(InvitationError::Prefix)?;
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).unwrap_or_default();
        let (bytes, _) = bytes
            .split_last_chunk::<4>()
            .filter(|(bytes, checksum)| crc32fast::hash(bytes).to_be_bytes() == **checksum)
            .ok_or(InvitationError::Damaged)?;
        let encoded: Encoded = match bytes.split_first() {
            Some((&FORMAT, fields)) => postcard::from_bytes(fields).map_err(|_| InvitationError::Damaged)?,
            Some(_) => return Err(InvitationError::Newer),
            None => return Err(InvitationError::Damaged),
        };
        let ca = Fingerprint::from_bytes(encoded.ca);
        let token = |(id, secret): Parts| JoinToken::from_secret(id, secret, ca);
        Ok(Self {
            admission: match encoded.admission {
                EncodedAdmission::Manager(manager, runner) => Admission::Manager {
                    manager: token(manager),
                    runner: token(runner),
                },
                EncodedAdmission::Worker(parts) => Admission::Worker(token(parts)),
                EncodedAdmission::Login((id, secret)) => Admission::Login(ApiToken::from_secret(id, secret)),
            },
            ca,
            api: encoded.api,
            sessions: encoded.sessions,
            gateway_ports: encoded.gateway_ports,
            expires_at: encoded.expires_at,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invitation_survives_line_breaks_and_any_truncation_is_detected() {
        let ca = Fingerprint::from_bytes([7; 32]);
        let token = JoinToken::generate(ca).unwrap();
        let text = Invitation {
            admission: Admission::Worker(token.clone()),
            ca,
            api: vec!["10.0.0.1:7400".into()],
            sessions: vec!["10.0.0.1:7402".into()],
            gateway_ports: vec![443],
            expires_at: Timestamp(5),
        }
        .to_string();
        let read: Invitation = format!(" {}\r\n  {}\n", &text[..70], &text[70..])
            .parse()
            .unwrap();
        assert!(matches!(&read.admission, Admission::Worker(read) if read.to_string() == token.to_string()));
        assert_eq!(read.to_string(), text);
        for length in PREFIX.len()..text.len() {
            let error = text[..length].parse::<Invitation>().err();
            assert_eq!(error, Some(InvitationError::Damaged), "{length}");
        }
        let error = token.to_string().parse::<Invitation>().err();
        assert_eq!(error, Some(InvitationError::Prefix));
    }
}
