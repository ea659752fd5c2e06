//! `quorate context`: the saved logins, and their default namespaces.

use clap::Subcommand;
use serde::Serialize;
use serde_json::json;

use super::login::path;
use crate::{
    CliError, Global,
    args::confirm::ConfirmArgs,
    connection::contexts::{Contexts, Login},
    model::{Name, NamespaceName, TokenId},
    output::{Output, Row, or_dash},
    security::{ApiToken, Trust},
};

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
    /// Change the default namespace of a context (saved login), with --namespace NAME or --no-namespace
    Set {
        /// Context name [default: the context in use]
        name: Option<Name>,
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
    /// The default namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<NamespaceName>,
}

impl Row for Shown {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["NAME", "CURRENT", "ENDPOINTS"];
        if wide {
            head.extend(["CLUSTER", "TOKEN", "CA"]);
        }
        head.push("NAMESPACE");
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
        cells.push(or_dash(self.namespace.as_ref()));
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
            namespace: login.namespace.clone(),
        }
    }
}

fn set_namespace(global: &Global, name: Option<Name>, output: &Output) -> Result<(), CliError> {
    let Some(prefix) = global.namespace.given()? else {
        return Err(CliError::usage(
            "no setting was given",
            "pass --namespace NAME or --no-namespace",
        ));
    };
    let name = match name {
        None => global.connect.target()?.context,
        name => name,
    };
    let name = name.ok_or_else(|| {
        CliError::usage(
            "no context is in use",
            "pass a context name, or run `quorate login`",
        )
    })?;
    let (path, namespace) = (path()?, prefix.namespace());
    let mut contexts = Contexts::read(&path)?;
    let login = Login {
        namespace: namespace.cloned(),
        ..contexts.get(name.as_str())?.clone()
    };
    contexts.contexts.insert(name.clone(), login);
    contexts.write(&path)?;
    let sentence = match namespace {
        Some(namespace) => format!("the default namespace of context `{name}` is now {namespace}"),
        None => format!("context `{name}` now has no default namespace"),
    };
    output.print_result(&sentence, &json!({ "name": name, "namespace": namespace }))
}

pub(crate) async fn run(global: &Global, verb: ContextCommand, output: &Output) -> Result<(), CliError> {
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
        ContextCommand::Set { name } => set_namespace(global, name, output),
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
                    "context `{name}` was deleted; its token stays valid until an admin runs `quorate token revoke`"
                ),
                &json!({ "name": name }),
            )
        }
    }
}
