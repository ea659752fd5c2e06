//! `quorate login`: verifies a token, and saves it with its cluster as a context.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::Args;
use serde_json::json;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::sso::sign_in::{self, SignInArgs};
use crate::{
    CliError, Global,
    args::prefix::uncovered,
    client::{Client, types::TokenRequest},
    cluster::setup::invite,
    connection::{
        connect::Target,
        contexts::{self, Contexts, Login, SsoLogin},
        membership,
    },
    dns,
    model::{Name, NamespaceName, Role, TokenId, error_chain},
    output::{Output, or_dash},
    prefix::Prefix,
    security::{self, Admission, Fingerprint, Invitation},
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

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name)
}

pub(super) fn path() -> Result<PathBuf, CliError> {
    contexts::path(&variable).ok_or_else(|| {
        CliError::usage(
            "cannot determine where to store contexts (saved cluster logins)",
            "set HOME or XDG_CONFIG_HOME to the absolute path of a directory that you own",
        )
    })
}

/// Returns a saved context, if it exists and can be read.
pub(crate) fn saved_context(name: &Name) -> Option<Login> {
    Contexts::read(&path().ok()?).ok()?.contexts.remove(name)
}

/// What a cluster is called that nobody has named.
const UNNAMED: &str = "default";

/// Verifies a token, and saves it with its cluster as the current context.
pub(crate) async fn login(global: &Global, asked: LoginArgs, output: &Output) -> Result<(), CliError> {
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
            let (client, prefix) = (global.client(&target)?, global.namespace.given()?);
            save_context(&client, target, asked.name, false, None, prefix).await?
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
    let (invitation, prefix) = (invite::read(text)?, global.namespace.given()?);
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
    match save_context(&client, target, name, true, None, prefix).await {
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
pub(crate) async fn save(
    client: &Client,
    target: Target,
    name: Option<Name>,
    may_choose: bool,
) -> Result<(Name, Option<String>), CliError> {
    save_context(client, target, name, may_choose, None, None).await
}

/// Like [`save`], for a login that may come from single sign-on. Unless `name` says so, such a login never replaces a lasting
/// token, of which the context may have the only copy. `prefix` is the default namespace, if the user has chosen one.
pub(crate) async fn save_context(
    client: &Client,
    target: Target,
    name: Option<Name>,
    may_choose: bool,
    sso: Option<SsoLogin>,
    prefix: Option<Prefix>,
) -> Result<(Name, Option<String>), CliError> {
    let cluster = client.cluster_status().await?.cluster_id;
    let ca = if target.ca.is_some() {
        // The one that signs now: it may have taken over from the one that was given.
        match client.ca().await {
            Err(error) if error.status() == Some(403) => target.ca,
            shown => Some(shown?.certificate),
        }
    } else {
        None
    };
    let scope = client.identity().await?.namespaces;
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
    let previous = contexts
        .contexts
        .get(&name)
        .and_then(|login| login.namespace.clone());
    let namespace = default_namespace(prefix, previous, &scope)?;
    let login = Login {
        endpoints: target.endpoints,
        token: target.token.unwrap_or_default().trim().to_owned(),
        ca,
        cluster: cluster.clone(),
        sso,
        namespace: namespace.clone(),
    };
    contexts.contexts.insert(name.clone(), login);
    contexts.current = Some(name.clone());
    contexts.write(&path)?;
    if let Some(namespace) = namespace {
        eprintln!(
            "note: the default namespace is {namespace}, so `web` means `{namespace}-web`; `quorate context set` changes that"
        );
    } else if scope.len() > 1 {
        eprintln!(
            "note: the token has the namespaces {}; pass --namespace NAME, or set a default with `quorate context set`",
            super::namespace::joined(&scope)
        );
    }
    Ok((name, cluster))
}

/// The namespace that the user has chosen, or else the token's only one, or else the context's previous one if the token covers it.
fn default_namespace(
    chosen: Option<Prefix>,
    previous: Option<NamespaceName>,
    scope: &[NamespaceName],
) -> Result<Option<NamespaceName>, CliError> {
    match (chosen.map(|prefix| prefix.namespace().cloned()), scope) {
        (Some(Some(name)), _) => uncovered(&name, scope).map_or(Ok(Some(name)), Err),
        (Some(None), _) => Ok(None),
        (None, [only]) => Ok(Some(only.clone())),
        (None, _) => Ok(previous.filter(|name| uncovered(name, scope).is_none())),
    }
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

pub(crate) async fn ask_for_ca(address: &str, fingerprint: Fingerprint) -> Result<String, String> {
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
