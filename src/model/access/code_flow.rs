//! The requests of the authorization code flow with PKCE ([RFC 7636](https://www.rfc-editor.org/rfc/rfc7636)), which
//! `quorate login --sso` and the gateway share.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64URL_NOPAD;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use url::Url;

use crate::{IssuerMetadata, issuer_url, text::sanitize};

/// A client that is registered at an issuer, and what it asks for.
#[derive(Debug, Clone, Copy)]
pub struct OidcClient<'a> {
    pub issuer: &'a str,
    pub client_id: &'a str,
    pub secret: Option<&'a str>,
    pub scopes: &'a [String],
    /// The claims that its rules need.
    pub claims: &'a [String],
}

/// One attempt to sign in. The last two fields are random, and the verifier is secret.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CodeFlow {
    pub redirect_uri: String,
    pub nonce: String,
    pub code_verifier: String,
}

impl IssuerMetadata {
    /// The authorization endpoint and the token endpoint.
    ///
    /// # Errors
    /// A clause about the issuer, if it lacks them.
    pub fn browser_endpoints(&self, issuer: &str) -> Result<(Url, Url), String> {
        let (Some(authorization), Some(token)) = (&self.authorization_endpoint, &self.token_endpoint) else {
            return Err("it has no endpoints for signing in with a browser".into());
        };
        Ok((issuer_url(issuer, authorization)?, issuer_url(issuer, token)?))
    }
}

impl OidcClient<'_> {
    fn scope(&self, metadata: &IssuerMetadata) -> String {
        let supported = &metadata.scopes_supported;
        let mut scopes = vec!["openid", "email", "profile"];
        // Some issuers refuse a request with a scope that they do not know.
        scopes.retain(|scope| {
            *scope == "openid" || supported.is_empty() || supported.iter().any(|known| known == scope)
        });
        for scope in self.scopes {
            if !scopes.contains(&scope.as_str()) {
                scopes.push(scope);
            }
        }
        scopes.join(" ")
    }

    /// The `claims` parameter (OpenID Connect Core 1.0, section 5.5). Without it, some issuers put nothing but `sub` into an ID token.
    fn requested_claims(&self) -> String {
        let mut claims = BTreeMap::from([("email", ()), ("email_verified", ()), ("preferred_username", ())]);
        for name in self.claims.iter().filter(|name| *name != "sub") {
            // A nested claim comes with its parent. The dots in a URL separate no levels.
            let parent = name.split_once('.').filter(|_| !name.contains('/'));
            claims.insert(parent.map_or(name.as_str(), |(parent, _)| parent), ());
        }
        json!({ "id_token": claims }).to_string()
    }

    /// The code in the query with which the issuer has sent the browser back.
    ///
    /// # Errors
    /// A clause about the issuer.
    pub fn code_in<'q>(&self, query: &'q BTreeMap<String, String>) -> Result<&'q str, String> {
        // RFC 9207.
        if query.get("iss").is_some_and(|issuer| issuer != self.issuer) {
            return Err("the browser came back from another issuer".into());
        }
        query.get("code").map(String::as_str).ok_or_else(|| {
            let details =
                ["error", "error_description"].map(|name| query.get(name).map_or("", String::as_str));
            format!("it refused the sign-in: {}", sanitize(&details.join(" "), 400))
        })
    }
}

impl CodeFlow {
    /// `random` must be unpredictable.
    pub fn new(redirect_uri: String, random: [[u8; 32]; 2]) -> Self {
        let [nonce, code_verifier] = random.map(|bytes| BASE64URL_NOPAD.encode(&bytes));
        Self {
            redirect_uri,
            nonce,
            code_verifier,
        }
    }

    /// The URL at which the user signs in.
    ///
    /// # Errors
    /// Those of [`IssuerMetadata::browser_endpoints`].
    pub fn link(
        &self,
        client: OidcClient<'_>,
        metadata: &IssuerMetadata,
        state: &str,
    ) -> Result<Url, String> {
        let (mut link, _) = metadata.browser_endpoints(client.issuer)?;
        let challenge = BASE64URL_NOPAD.encode(digest(&SHA256, self.code_verifier.as_bytes()).as_ref());
        link.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", client.client_id)
            .append_pair("redirect_uri", &self.redirect_uri)
            .append_pair("scope", &client.scope(metadata))
            .append_pair("state", state)
            .append_pair("nonce", &self.nonce)
            .append_pair("code_challenge", &challenge)
            .append_pair("code_challenge_method", "S256");
        if metadata.claims_parameter_supported {
            link.query_pairs_mut()
                .append_pair("claims", &client.requested_claims());
        }
        Ok(link)
    }

    /// The form that exchanges a code at the token endpoint.
    pub fn form<'a>(&'a self, client: OidcClient<'a>, code: &'a str) -> Vec<(&'static str, &'a str)> {
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("client_id", client.client_id),
            ("redirect_uri", &self.redirect_uri),
            ("code_verifier", &self.code_verifier),
        ];
        form.extend(client.secret.map(|secret| ("client_secret", secret)));
        form
    }

    /// The ID token in the token endpoint's response. Only its `nonce` is checked.
    ///
    /// # Errors
    /// A clause about the issuer.
    pub fn id_token(&self, response: &[u8]) -> Result<String, String> {
        let field = |json: &[u8], name: &str| {
            Some(
                serde_json::from_slice::<Value>(json)
                    .ok()?
                    .get(name)?
                    .as_str()?
                    .to_owned(),
            )
        };
        let id_token = field(response, "id_token").ok_or("it returned no ID token")?;
        let claims = id_token
            .split('.')
            .nth(1)
            .and_then(|part| BASE64URL_NOPAD.decode(part.as_bytes()).ok());
        if claims.and_then(|claims| field(&claims, "nonce")).as_ref() != Some(&self.nonce) {
            return Err("its ID token belongs to another sign-in (the nonce differs)".into());
        }
        Ok(id_token)
    }
}
