//! `quorate invite`: creates the token of a `quorate join` or `quorate login` command.

use std::time::{Duration, SystemTime};

use clap::{Args, ValueEnum};
use serde::Serialize;

use super::{defaults::GATEWAY_PORTS, plan::MANAGER_LABEL};
use crate::{
    CliError, Context,
    client::{
        Client, Page,
        types::{JoinTokenRequest, NewToken, TokenRequest},
    },
    config::Address,
    model::{JoinRole, Labels, Resources, Role, Timestamp},
    output::all_pages,
    security::{Admission, Invitation, JoinToken, Trust, encode_id},
    terminal::units::lifetime,
};

pub(super) const DEFAULT_LIFE: u64 = 24 * 3600;

/// Enough for five managers, with some failed attempts.
const MANAGER_USES: u32 = 8;

/// The start of the names of the API tokens in invitations.
const TOKEN_PREFIX: &str = "invitation-";

/// The arguments of `quorate invite`.
#[derive(Debug, Args)]
pub struct InviteArgs {
    /// Kind of invitation
    #[arg(value_enum)]
    kind: Invitee,
    /// Time until the token expires, such as 30m or 7d
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = lifetime)]
    expires: u64,
}

impl InviteArgs {
    pub(crate) fn is_for_admin(&self) -> bool {
        matches!(self.kind, Invitee::Admin)
    }
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Invitee {
    /// Up to eight machines that become managers, and also run agents
    Manager,
    /// Any number of machines that run agents, and may offer their Docker Engine
    Worker,
    /// One login as an admin
    Admin,
}

#[derive(Debug, Serialize)]
pub(super) struct Invited {
    pub command: String,
    pub token: String,
    pub expires_at: Timestamp,
}

pub(crate) async fn run(context: &Context, args: InviteArgs) -> Result<(), CliError> {
    let invited = invite(&context.client, args.kind, args.expires).await?;
    context.output.print_result(&invited.command, &invited)
}

fn parsed<T: std::str::FromStr<Err: std::fmt::Display>>(text: &str) -> Result<T, CliError> {
    text.parse().map_err(|error| {
        CliError::local(
            format!("cannot use the manager's response: {error}"),
            "check that this program is as new as the managers",
        )
    })
}

/// Creates the token for runners on whole machines.
pub(super) async fn runner_token(
    client: &Client,
    is_manager: bool,
    uses: Option<u32>,
    seconds: u64,
) -> Result<JoinToken, CliError> {
    let labels = is_manager.then(|| (MANAGER_LABEL.to_owned(), "true".to_owned()));
    let request = JoinTokenRequest {
        labels: Labels::lenient(labels).0,
        engine: true,
        ..join_request(JoinRole::Runner, uses, seconds)
    };
    parsed(&client.create_join_token(&request).await?.token)
}

fn join_request(role: JoinRole, uses: Option<u32>, seconds: u64) -> JoinTokenRequest {
    JoinTokenRequest {
        role,
        expires_in_seconds: Some(seconds),
        uses,
        labels: Labels::default(),
        name: None,
        capacity: Resources::default(),
        engine: false,
    }
}

/// Creates a short-lived admin token, and deletes the expired ones of earlier invitations.
async fn admin_token(client: &Client, seconds: u64) -> Result<NewToken, CliError> {
    let now = Timestamp::from(SystemTime::now());
    let all = all_pages(Page::default(), async |page: &Page| client.tokens(page).await).await?;
    for token in all.items {
        if token.name.as_str().starts_with(TOKEN_PREFIX) && token.expires_at.is_some_and(|end| end < now) {
            client.revoke_token(&token.id.to_string()).await?;
        }
    }
    let request = TokenRequest {
        name: parsed(&format!("{TOKEN_PREFIX}{}", encode_id(rand::random())))?,
        role: Role::Admin,
        expires_in_seconds: Some(seconds),
    };
    Ok(client.create_token(&request).await?)
}

async fn gateway_ports(client: &Client) -> Result<Vec<u16>, CliError> {
    let values = client.settings().await?.values;
    let listeners = GATEWAY_PORTS.map(|key| values.get(key)?.parse::<Address>().ok());
    Ok(listeners.iter().flatten().map(Address::port).collect())
}

pub(super) async fn invite(client: &Client, kind: Invitee, seconds: u64) -> Result<Invited, CliError> {
    let expires_at = Timestamp::from(SystemTime::now()).after(Duration::from_secs(seconds));
    let ca = Trust::from_pem(&client.ca().await?.certificate);
    let ca = ca.map_err(|error| CliError::local(error.to_string(), "check `quorate cluster ca`"))?;
    let managers = client.managers().await?.items;
    let (api, mut sessions): (Vec<_>, Vec<_>) =
        managers.into_iter().map(|one| (one.api, one.session)).unzip();
    let mut ports = Vec::new();
    let (command, admission) = match kind {
        Invitee::Manager => {
            ports = gateway_ports(client).await?;
            let runner = runner_token(client, true, Some(MANAGER_USES), seconds).await?;
            let request = join_request(JoinRole::Manager, Some(MANAGER_USES), seconds);
            let manager = parsed(&client.create_join_token(&request).await?.token)?;
            (
                "sudo quorate join --manager",
                Admission::Manager { manager, runner },
            )
        }
        Invitee::Worker => {
            let token = runner_token(client, false, None, seconds).await?;
            ("sudo quorate join", Admission::Worker(token))
        }
        Invitee::Admin => {
            sessions.clear();
            let token = parsed(&admin_token(client, seconds).await?.token)?;
            ("quorate login", Admission::Login(token))
        }
    };
    let token = Invitation {
        admission,
        ca: ca.fingerprint(),
        api,
        sessions,
        gateway_ports: ports,
        expires_at,
    }
    .to_string();
    Ok(Invited {
        command: format!("{command} {token}"),
        token,
        expires_at,
    })
}

/// Reads the token of a command.
pub(crate) fn read(text: &str) -> Result<Invitation, CliError> {
    text.parse().map_err(|error| {
        CliError::usage(
            format!("{error}"),
            "copy the whole token from the output of `quorate setup`, or get a new one with `quorate invite`",
        )
    })
}

/// Fails if an invitation has expired by this machine's clock.
pub(crate) fn check_expiry(invitation: &Invitation) -> Result<(), CliError> {
    if invitation.expires_at > Timestamp::from(SystemTime::now()) {
        return Ok(());
    }
    let kind = match invitation.admission {
        Admission::Manager { .. } => "manager",
        Admission::Worker(_) => "worker",
        Admission::Login(_) => "admin",
    };
    Err(CliError::usage(
        format!(
            "the token expired at {}",
            crate::output::moment(invitation.expires_at)
        ),
        format!(
            "get a new one with `quorate invite {kind}` where you are logged in, such as with `sudo` on the first manager"
        ),
    ))
}
