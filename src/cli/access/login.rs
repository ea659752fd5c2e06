//! `quorate login` and `quorate context`: clusters that their user has a token for.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::sso::sign_in::{self, SignInArgs};
use crate::{
    cli::{
        CliError, Global,
        args::confirm::ConfirmArgs,
        cluster::setup::invite,
        connection::{
            connect::Target,
            contexts::{self, Contexts, Login, SsoLogin},
            membership,
        },
        output::{Output, Row, or_dash},
    },
    client::{Client, types::TokenRequest},
    model::{Name, Role, TokenId, dns, error_chain},
    security::{self, Admission, ApiToken, Fingerprint, Invitation, Trust},
};

/// The arguments of `quorate login`.
#[derive(Debug, Args)]
pub struct LoginArgs {
    /// Token from `quorate setup` or `quorate invite admin`, which also names the cluster, or `-` for standard input
    #[arg(id = "invitation", value_name = "TOKEN")]
    token: Option<String>,
    /// Name of the context (saved login) to write [default: the name of the context in use, or `default`]
    #[arg(long)]
    name: Option<Name>,
    /// Fingerprint of the cluster's CA certificate, as an alternative to --ca; `quorate cluster init` prints it, and
    /// every join token ends with it
    #[arg(long, value_name = "HEX")]
    fingerprint: Option<Fingerprint>,
    #[command(flatten)]
    sign_in: SignInArgs,
}

/// The subcommands of `quorate context`.
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// List contexts: the clusters that you have logged in to
    #[command(visible_alias = "list")]
    Ls,
    /// Set the current context (saved login), which commands use by default
    Use {
        /// Context name
        name: Name,
    },
    /// Delete a context (saved login) and the local copy of its token; the token stays valid
    #[command(visible_aliases = ["remove", "delete"])]
    Rm {
        /// Context name
        name: Name,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
    /// Show a context (saved login), without its token
    #[command(visible_aliases = ["get", "inspect", "describe"])]
    Show {
        /// Context name [default: the current context]
        name: Option<Name>,
    },
}

/// A context as it is shown.
#[derive(Debug, Serialize)]
struct Shown {
    name: Name,
    current: bool,
    endpoints: Vec<String>,
    /// The cluster's own id.
    cluster: Option<String>,
    /// The public half of the token.
    token: Option<TokenId>,
    /// The fingerprint of the CA certificate.
    ca: Option<String>,
}

impl Row for Shown {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["NAME", "CURRENT", "ENDPOINTS"];
        if wide {
            head.extend(["CLUSTER", "TOKEN", "CA"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let current = if self.current { "yes" } else { "" };
        let mut cells = vec![
            self.name.to_string(),
            current.to_owned(),
            self.endpoints.join(","),
        ];
        if wide {
            cells.extend([
                or_dash(self.cluster.as_ref()),
                or_dash(self.token),
                or_dash(self.ca.as_ref()),
            ]);
        }
        cells
    }
}

impl Shown {
    fn of(contexts: &Contexts, name: &Name, login: &Login) -> Self {
        let token = login.token.parse::<ApiToken>().ok();
        let ca = login.ca.as_deref().and_then(|pem| Trust::from_pem(pem).ok());
        Self {
            name: name.clone(),
            current: contexts.current.as_ref() == Some(name),
            endpoints: login.endpoints.clone(),
            cluster: login.cluster.clone(),
            token: token.map(|token| TokenId(token.id())),
            ca: ca.map(|ca| ca.fingerprint().to_string()),
        }
    }
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name)
}

fn path() -> Result<PathBuf, CliError> {
    contexts::path(&variable).ok_or_else(|| {
        CliError::usage(
            "cannot determine where to store contexts (saved cluster logins)",
            "set HOME or XDG_CONFIG_HOME to the absolute path of a directory that you own",
        )
    })
}

/// Returns a saved context, if it exists and can be read.
pub(in crate::cli) fn saved_context(name: &Name) -> Option<Login> {
    Contexts::read(&path().ok()?).ok()?.contexts.remove(name)
}

/// What a cluster is called that nobody has named.
const UNNAMED: &str = "default";

/// Verifies a token, and saves it with its cluster as the current context.
pub(in crate::cli) async fn login(
    global: &Global,
    asked: LoginArgs,
    output: &Output,
) -> Result<(), CliError> {
    let token = global.connect.token_argument(asked.token.as_deref())?;
    if asked.sign_in.is_requested() {
        if token.is_some_and(|text| !text.trim().is_empty()) {
            return Err(CliError::usage(
                "single sign-on cannot be combined with an API token",
                "omit --token and --token-file",
            ));
        }
        let target = find_cluster(global, None, asked.fingerprint).await?;
        return Box::pin(sign_in::run(global, &asked.sign_in, target, asked.name, output)).await;
    }
    let (name, cluster) = match token {
        Some(text) if Invitation::has_prefix(&text) => Box::pin(accept(global, &text, asked.name)).await?,
        token => {
            if token.as_ref().is_some_and(|text| text.trim().is_empty()) {
                return Err(no_token());
            }
            let target = find_cluster(global, token, asked.fingerprint).await?;
            target.token.as_ref().ok_or_else(no_token)?;
            save(&global.client(&target)?, target, asked.name, false).await?
        }
    };
    let shown = or_dash(cluster.as_ref());
    output.print_result(
        &format!("logged in to cluster {shown} as `{name}`, which is now the current context"),
        &json!({ "name": name, "cluster_id": cluster }),
    )
}

/// The cluster that the options name, with the CA certificate that has `fingerprint` if one is given.
async fn find_cluster(
    global: &Global,
    token: Option<String>,
    fingerprint: Option<Fingerprint>,
) -> Result<Target, CliError> {
    let mut target = global.connect.with_token(token).target()?;
    if let Some(fingerprint) = fingerprint {
        target.ca = Some(shown_ca(&target.endpoints, fingerprint, global.timeout).await?);
    }
    Ok(target)
}

fn no_token() -> CliError {
    CliError::usage(
        "there is no API token to log in with",
        "run the command that `quorate invite admin` prints, pass an API token with --token-file FILE, or use --sso",
    )
}

/// Exchanges the short-lived token of an invitation for a lasting one, and revokes it once that is saved.
async fn accept(global: &Global, text: &str, name: Option<Name>) -> Result<(Name, Option<String>), CliError> {
    let invitation = invite::read(text)?;
    let Admission::Login(token) = &invitation.admission else {
        return Err(CliError::usage(
            "this token is for `quorate join`",
            "get one for a login with `quorate invite admin`",
        ));
    };
    invite::check_expiry(&invitation)?;
    let mut endpoints = global.connect.endpoint_option();
    if endpoints.is_empty() {
        endpoints.extend(invitation.api.iter().map(|address| format!("https://{address}")));
    }
    let ca = shown_ca(&endpoints, invitation.ca, global.timeout).await.map_err(|error| {
        let next = "check that this machine can connect to that port; if the managers have another address from here, add \
                `--endpoint DOMAIN:7400`";
        error.advised(Some(next.into()))
    })?;
    let mut target = Target {
        ca: Some(ca),
        endpoints,
        token: Some(token.to_string()),
        found: None,
        context: None,
    };
    let invited = global.client(&target)?;
    let request = TokenRequest {
        name: personal_name(),
        role: Role::Admin,
        expires_in_seconds: None,
    };
    let lasting = invited.create_token(&request).await.map_err(|error| {
        let next = "the token allows one login; get another with `quorate invite admin`";
        let next = (error.status() == Some(401)).then(|| next.to_owned());
        CliError::from(error).advised(next)
    })?;
    target.token = Some(lasting.token);
    let client = global.client(&target)?;
    match save(&client, target, name, true).await {
        Ok(saved) => {
            client.revoke_token(&TokenId(token.id()).to_string()).await?;
            Box::pin(membership::follow(&client, &saved.0, true)).await;
            Ok(saved)
        }
        Err(error) => {
            // Nobody has it. If this fails too, it stays listed, without a holder.
            let _ = invited.revoke_token(&lasting.id).await;
            Err(error)
        }
    }
}

/// A name for this user's token, which tells the audit's readers who it is.
fn personal_name() -> Name {
    let suffix = &security::encode_id(rand::random())[..6];
    let user = std::env::var("USER").unwrap_or_default().to_ascii_lowercase();
    let name = format!("{user}-{suffix}").parse();
    // Base32 digits are valid in a name.
    name.unwrap_or_else(|_| format!("admin-{suffix}").parse().expect("a name"))
}

/// Saves a login as the current context, and returns its name and the cluster's id. A context of another cluster is never
/// overwritten: with `may_choose`, a free name is chosen instead of the default one.
pub(in crate::cli) async fn save(
    client: &Client,
    target: Target,
    name: Option<Name>,
    may_choose: bool,
) -> Result<(Name, Option<String>), CliError> {
    save_context(client, target, name, may_choose, None).await
}

/// Like [`save`], for a login that may come from single sign-on. Unless `name` says so, such a login never replaces a lasting
/// token, of which the context may have the only copy.
pub(in crate::cli) async fn save_context(
    client: &Client,
    target: Target,
    name: Option<Name>,
    may_choose: bool,
    sso: Option<SsoLogin>,
) -> Result<(Name, Option<String>), CliError> {
    let cluster = client.cluster_status().await?.cluster_id;
    let ca = if target.ca.is_some() {
        // The one that signs now: it may have taken over from the one that was given.
        Some(client.ca().await?.certificate)
    } else {
        None
    };
    let path = path()?;
    let mut contexts = Contexts::read(&path)?;
    let is_taken = |name: &Name| {
        let known = contexts
            .contexts
            .get(name)
            .and_then(|login| login.cluster.as_ref());
        known.is_some() && known != cluster.as_ref()
    };
    // A constant, which is a name.
    let unnamed: Name = UNNAMED.parse().expect("a name");
    let by_id = cluster.as_ref().and_then(|id| id.parse().ok());
    let chosen = by_id.filter(|_| may_choose && is_taken(&unnamed));
    let spares_lasting_tokens = sso.is_some() && name.is_none();
    let mut name = name.or(target.context).or(chosen).unwrap_or(unnamed);
    while spares_lasting_tokens
        && contexts
            .contexts
            .get(&name)
            .is_some_and(|login| login.sso.is_none())
    {
        name = format!("{name}-sso").parse().map_err(|_| {
            CliError::usage("cannot choose a name for the new context", "pass one with --name")
        })?;
    }
    if is_taken(&name) {
        return Err(CliError::usage(
            format!("context `{name}` belongs to another cluster, and logging in would overwrite its token"),
            format!("choose another name with --name, or run `quorate context rm {name}` first"),
        ));
    }
    let login = Login {
        endpoints: target.endpoints,
        token: target.token.unwrap_or_default().trim().to_owned(),
        ca,
        cluster: cluster.clone(),
        sso,
    };
    contexts.contexts.insert(name.clone(), login);
    contexts.current = Some(name.clone());
    contexts.write(&path)?;
    Ok((name, cluster))
}

/// The CA certificate with this fingerprint, as the first manager that answers shows it. Each may take `patience`.
async fn shown_ca(
    endpoints: &[String],
    fingerprint: Fingerprint,
    patience: Duration,
) -> Result<String, CliError> {
    let mut why = "none of the endpoints uses TLS".to_owned();
    for address in endpoints.iter().filter_map(|endpoint| address(endpoint)) {
        match timeout(patience, ask_for_ca(&address, fingerprint)).await {
            Ok(Ok(pem)) => return Ok(pem),
            Ok(Err(error)) => why = format!("{address}: {error}"),
            Err(_) => why = format!("{address} did not respond in time"),
        }
    }
    Err(CliError::local(
        format!("no manager presented a CA certificate with this fingerprint: {why}"),
        "compare the fingerprint with the output of `quorate cluster init`, or pass the certificate with --ca FILE",
    ))
}

/// `host:port` of an endpoint with TLS.
fn address(endpoint: &str) -> Option<String> {
    let address = match endpoint.split_once("://") {
        Some(("https", address)) => address,
        Some(_) => return None,
        None => endpoint,
    };
    Some(address.trim_end_matches('/').to_owned())
}

pub(in crate::cli) async fn ask_for_ca(address: &str, fingerprint: Fingerprint) -> Result<String, String> {
    let told = |error: &dyn std::error::Error| error_chain(error);
    let tls = security::pinned_client(fingerprint).map_err(|error| told(&error))?;
    let stream = dns::connect(address).await.map_err(|error| told(&error))?;
    let connected = TlsConnector::from(tls)
        .connect(security::manager_name(), stream)
        .await;
    let connected = connected.map_err(|error| told(&error))?;
    let trust = security::shown_ca(connected.get_ref().1).map_err(|error| told(&error))?;
    Ok(trust.pem().to_owned())
}

pub(in crate::cli) async fn run(verb: ContextCommand, output: &Output) -> Result<(), CliError> {
    let path = path()?;
    let mut contexts = Contexts::read(&path)?;
    match verb {
        ContextCommand::Ls => {
            let all = contexts.contexts.iter();
            let all: Vec<_> = all
                .map(|(name, login)| Shown::of(&contexts, name, login))
                .collect();
            output.rows(&all, &all)
        }
        ContextCommand::Show { name } => {
            let Some(name) = name.or_else(|| contexts.current.clone()) else {
                return Err(CliError::usage(
                    "there is no current context",
                    "pass a context name, or set the current one with `quorate context use NAME`",
                ));
            };
            output.one(&Shown::of(&contexts, &name, contexts.get(name.as_str())?))
        }
        ContextCommand::Use { name } => {
            contexts.get(name.as_str())?;
            contexts.current = Some(name.clone());
            contexts.write(&path)?;
            output.print_result(
                &format!("`{name}` is now the current context"),
                &json!({ "name": name }),
            )
        }
        ContextCommand::Rm { name, sure } => {
            contexts.get(name.as_str())?;
            sure.warn(&format!(
                "Context {name} and the local copy of its token will be deleted."
            ))
            .await?;
            // The answer may have taken long.
            let mut contexts = Contexts::read(&path)?;
            contexts.contexts.remove(&name);
            contexts.current = contexts.current.filter(|current| *current != name);
            contexts.write(&path)?;
            output.print_result(
                &format!(
                    "context `{name}` was deleted; its token stays valid until you run `quorate token revoke`"
                ),
                &json!({ "name": name }),
            )
        }
    }
}
