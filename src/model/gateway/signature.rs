//! How the senders of webhooks prove who they are.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Name, encoding::named::named};

/// The format of a webhook's signature.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SignatureScheme {
    /// An HMAC-SHA256 of the body, in hex or base64 and with an optional `sha256=` prefix. GitHub sends this format.
    #[default]
    Body,
    /// The Standard Webhooks format, which also signs the delivery id and a timestamp. Svix's header names work too.
    Standard,
    /// Stripe's format, which also signs a timestamp.
    Stripe,
    /// Slack's format, which also signs a timestamp. The gateway answers Slack's URL check.
    Slack,
    /// Twilio's format, which signs the URL and the form's fields.
    Twilio,
    /// Telegram's secret token, which is sent in a header as it is.
    Telegram,
    /// The format of WhatsApp, Messenger and Instagram. The gateway answers Meta's `GET` check, which requires `verify_token`.
    Meta,
}

/// How the gateway verifies a webhook's signature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self", deny_unknown_fields)]
pub struct WebhookSignature {
    /// The secret that holds the signing key.
    pub secret: Name,
    /// The format of the signature.
    #[serde(default)]
    pub scheme: SignatureScheme,
    /// The header with the signature. Defaults to the one that the scheme's sender uses.
    #[serde(default)]
    #[schema(min_length = 1, max_length = 64, pattern = "^[A-Za-z0-9-]+$")]
    pub header: Option<String>,
    /// For `meta`: the secret that holds the verify token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_token: Option<Name>,
}

named!(WebhookSignature, omit & ["scheme", "header", "verify_token"]);

impl WebhookSignature {
    pub(super) fn has_fitting_verify_token(&self) -> bool {
        self.verify_token.is_some() == (self.scheme == SignatureScheme::Meta)
    }
}
