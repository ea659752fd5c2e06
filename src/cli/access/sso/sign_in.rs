//! `quorate login --sso` and `--jwt-file`: get a JWT, exchange it for a token, and save that as a context.

use std::{path::PathBuf, time::SystemTime};

use clap::{Args, ValueHint};
use serde_json::json;

use super::{browser::Flow, issuer::github_jwt, joined};
use crate::{
    CliError, Global,
    access::login::{save_context, saved_context},
    client::{
        Client, ClientError, Problem,
        types::{NewSsoToken, SsoProvider, SsoSignInRequest},
    },
    connection::{connect::Target, contexts::SsoLogin},
    model::{Name, Timestamp},
    output::{Output, end, moment, or_dash, word},
    terminal::{error::UNAUTHORIZED, input},
};

const DEFAULT_AUDIENCE: &str = "quorate";

/// The options of `quorate login` for single sign-on.
#[derive(Debug, Args)]
pub struct SignInArgs {
    /// Sign in with a browser, or in GitHub Actions with the job's own JWT; run it again to renew a context
    #[arg(long, group = "jwt_source", conflicts_with = "invitation")]
    sso: bool,
    /// Sign in with the JWT in this file, such as a CI job's, or `-` for standard input
    #[arg(long, group = "jwt_source", conflicts_with = "invitation", value_name = "FILE", value_hint = ValueHint::FilePath)]
    jwt_file: Option<PathBuf>,
    /// Use only this rule [default: the accepting rules with the most privileged role]
    #[arg(long, value_name = "NAME", requires = "jwt_source")]
    rule: Option<Name>,
    /// Issuer to sign in at, if the cluster has several
    #[arg(long, value_name = "URL", requires = "sso")]
    issuer: Option<String>,
    /// Client id to sign in with, if the issuer has several
    #[arg(long, value_name = "ID", requires = "sso")]
    client_id: Option<String>,
    /// Local port to which the issuer redirects the browser, at http://127.0.0.1:PORT/callback [default: the context's last
    /// choice, or a free one]
    #[arg(long, value_name = "PORT", requires = "sso")]
    port: Option<u16>,
    /// Print the link without opening a browser
    #[arg(long, requires = "sso")]
    no_open: bool,
    /// Audience of the JWT that is requested from GitHub Actions [default: quorate]
    #[arg(long, requires = "sso")]
    audience: Option<String>,
}

impl SignInArgs {
    pub(crate) fn is_requested(&self) -> bool {
        self.sso || self.jwt_file.is_some()
    }
}

/// Signs in to the cluster of `target`, and saves the login as the current context.
pub(crate) async fn run(
    global: &Global,
    args: &SignInArgs,
    mut target: Target,
    name: Option<Name>,
    output: &Output,
) -> Result<(), CliError> {
    target.token = None;
    let prefix = global.namespace.given()?;
    let client = global.client(&target)?;
    let jwt = match &args.jwt_file {
        Some(path) => Some(input::text(path, "a JWT")?),
        None => github_jwt(args.audience.as_deref().unwrap_or(DEFAULT_AUDIENCE)).await?,
    };
    let (created, mut sso) = match jwt {
        Some(jwt) => {
            let created = exchange(&client, jwt, args.rule.clone()).await?;
            (created, SsoLogin::default())
        }
        None => {
            let previous = name.as_ref().or(target.context.as_ref()).and_then(saved_context);
            let previous = previous.and_then(|login| login.sso).unwrap_or_default();
            Box::pin(with_browser(&client, args, previous)).await?
        }
    };
    sso.expires_at = created.expires_at;
    sso.is_scoped = !created.namespaces.is_empty();
    target.token = Some(created.token.clone());
    let client = global.client(&target)?;
    let (name, cluster) = save_context(&client, target, name, true, Some(sso), prefix).await?;
    if std::env::var("QUORATE_ENDPOINT").is_ok_and(|endpoints| !endpoints.trim().is_empty()) {
        eprintln!(
            "note: QUORATE_ENDPOINT takes precedence over the current context; unset it, or set QUORATE_CONTEXT={name}"
        );
    }
    report(output, &created, &name, cluster)
}

fn report(
    output: &Output,
    created: &NewSsoToken,
    name: &Name,
    cluster: Option<String>,
) -> Result<(), CliError> {
    let scope = match created.namespaces.as_slice() {
        [] => String::new(),
        namespaces => format!(" in {}", joined(namespaces)),
    };
    let sentence = format!(
        "logged in to cluster {} as {} ({}{scope}); `{name}` is now the current context, and it expires {}",
        or_dash(cluster.as_ref()),
        created.identity.name,
        word(&created.role),
        end(Some(created.expires_at)),
    );
    let result = json!({
        "name": name,
        "cluster_id": cluster,
        "identity": created.identity,
        "role": created.role,
        "namespaces": created.namespaces,
        "expires_at": created.expires_at,
    });
    output.print_result(&sentence, &result)
}

async fn exchange(client: &Client, jwt: String, rule: Option<Name>) -> Result<NewSsoToken, CliError> {
    let signed_in = client.sso_sign_in(&SsoSignInRequest { jwt, rule }).await;
    signed_in.map_err(|error| {
        let next = match error.status() {
            Some(401) => Some("an administrator can list the rules with `quorate sso ls`"),
            Some(403) => Some(
                "send this error to an administrator; the manager's log names the conditions that failed",
            ),
            _ => None,
        };
        CliError::from(error).advised(next.map(str::to_owned))
    })
}

/// A renewal keeps the issuer and the port of the `previous` sign-in, unless the options name others.
async fn with_browser(
    client: &Client,
    args: &SignInArgs,
    previous: SsoLogin,
) -> Result<(NewSsoToken, SsoLogin), CliError> {
    let providers = client.sso_providers().await?.providers;
    let provider = choose(&providers, args, &previous)?;
    let port = args.port.or(previous.port);
    let flow = Flow::start(provider, port.unwrap_or(0)).await?;
    let redirect = flow.authorize(args.no_open).await?;
    let signed_in = match flow.id_token(&redirect).await {
        Ok(jwt) => exchange(client, jwt, args.rule.clone()).await,
        Err(error) => Err(error),
    };
    redirect.finish(signed_in.is_ok()).await;
    let created = signed_in?;
    let sso = SsoLogin {
        issuer: Some(provider.issuer.clone()),
        client_id: Some(provider.client_id.clone()),
        port,
        ..SsoLogin::default()
    };
    Ok((created, sso))
}

fn choose<'a>(
    providers: &'a [SsoProvider],
    args: &SignInArgs,
    previous: &SsoLogin,
) -> Result<&'a SsoProvider, CliError> {
    if providers.is_empty() {
        return Err(CliError::usage(
            "this cluster has no rule for signing in with a browser",
            "ask an administrator to run `quorate sso add NAME --issuer URL --client-id ID ...`",
        ));
    }
    let allows =
        |wanted: &Option<String>, actual: &String| wanted.as_ref().is_none_or(|wanted| wanted == actual);
    let mut candidates: Vec<&SsoProvider> = providers.iter().collect();
    candidates.retain(|one| allows(&args.issuer, &one.issuer) && allows(&args.client_id, &one.client_id));
    if candidates.len() > 1 {
        candidates.retain(|one| {
            allows(&previous.issuer, &one.issuer) && allows(&previous.client_id, &one.client_id)
        });
    }
    if let [only] = candidates[..] {
        return Ok(only);
    }
    let choices = providers
        .iter()
        .map(|one| format!("--issuer {} --client-id {}", one.issuer, one.client_id));
    let next = format!("pass {}", choices.collect::<Vec<_>>().join(", or "));
    Err(CliError::usage("cannot tell which issuer to sign in at", "").advised(Some(next)))
}

/// Replaces the failure of a command if its cause is that the context's sign-in has ended. The managers delete such a token, so
/// their own error cannot say that.
pub(crate) async fn explain(failure: CliError, client: &Client, target: &Target) -> CliError {
    if failure.exit_code() != UNAUTHORIZED {
        return failure;
    }
    let login = target.context.as_ref().and_then(saved_context);
    let login = login.filter(|login| target.token.as_ref() == Some(&login.token));
    let (Some(name), Some(sso)) = (&target.context, login.and_then(|login| login.sso)) else {
        return failure;
    };
    // The exit code may also be that of a missing permission, or of a remote command.
    if !client
        .identity()
        .await
        .is_err_and(|error| error.status() == Some(401))
    {
        return failure;
    }
    let (code, what) = if sso.expires_at <= Timestamp::from(SystemTime::now()) {
        ("token_expired", format!("expired at {}", moment(sso.expires_at)))
    } else {
        (
            "unauthenticated",
            "was revoked, or its rule has changed".to_owned(),
        )
    };
    let problem = Problem {
        status: 401,
        code: code.into(),
        detail: format!("the sign-in of context `{name}` {what}"),
        more: serde_json::Map::new(),
    };
    let next = match sso.issuer {
        Some(_) => format!("sign in again with `quorate login --sso --context {name}`"),
        None => "repeat the job's `quorate login`, with a new JWT".to_owned(),
    };
    CliError::from(ClientError::Refused(Box::new(problem))).advised(Some(next))
}
