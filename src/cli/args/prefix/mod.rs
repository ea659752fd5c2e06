//! The namespace of a command, and the prefix that it adds to names.
//!
//! `arguments` rewrites the parsed command line before it runs, and [`Prefix`] rewrites the fields of specs as they are read. The
//! commands themselves therefore see only full names.

mod arguments;
mod ids;
#[cfg(test)]
mod tests;

use clap::Args;

use crate::{
    CliError,
    access::{login::saved_context, namespace::joined},
    client::Client,
    model::{Name, NamespaceName},
    prefix::Prefix,
    terminal::error::{NOT_FOUND, UNAUTHORIZED, UNAVAILABLE},
};

const VARIABLE: &str = "QUORATE_NAMESPACE";

/// The options that choose a namespace.
// `token create` and `sso add` define their own argument with the id `namespace`, which replaces this one and shares its values.
// The variable is read by hand, so that it never reaches those.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct NamespaceArgs {
    /// Add this namespace's prefix to names, and list only its objects [env: QUORATE_NAMESPACE] [default: that of the context]
    #[arg(long, global = true, value_name = "NAME", help_heading = "Cluster")]
    namespace: Option<NamespaceName>,
    /// Use names as they are, whatever the default namespace is
    #[arg(long, global = true, help_heading = "Cluster")]
    no_namespace: bool,
}

impl NamespaceArgs {
    /// The choice on the command line, if there is one.
    pub fn given(&self) -> Result<Option<Prefix>, CliError> {
        match (&self.namespace, self.no_namespace) {
            (Some(_), true) => Err(CliError::usage(
                "--namespace and --no-namespace cannot be used together",
                "use only one of them",
            )),
            (None, false) => Ok(None),
            (namespace, _) => Ok(Some(Prefix(namespace.clone()))),
        }
    }

    /// The choice on the command line, or else in the environment, or else in the context that is in use.
    pub fn resolve(&self, context: Option<&Name>) -> Result<Prefix, CliError> {
        if let Some(given) = self.given()? {
            return Ok(given);
        }
        let variable = std::env::var_os(VARIABLE).unwrap_or_default();
        match variable.to_string_lossy().trim() {
            "" => Ok(Prefix(
                context.and_then(saved_context).and_then(|login| login.namespace),
            )),
            text => match text.parse::<NamespaceName>() {
                Ok(name) => Ok(Prefix(Some(name))),
                Err(why) => Err(CliError::usage(
                    format!("{VARIABLE}: {why}"),
                    "correct or unset it",
                )),
            },
        }
    }
}

/// The error for a namespace that a token's `scope` does not include, or `None` if the token covers it.
pub(crate) fn uncovered(namespace: &NamespaceName, scope: &[NamespaceName]) -> Option<CliError> {
    (!scope.is_empty() && !scope.contains(namespace)).then(|| {
        CliError::usage(
            format!("the token has no access to namespace {namespace}"),
            format!("pass --namespace with one of its own: {}", joined(scope)),
        )
    })
}

/// Replaces the error of a command whose namespace the token does not cover, because the managers know only the prefixed names.
/// Also marks advice that the token cannot follow.
pub(crate) async fn explain(failure: CliError, client: &Client) -> CliError {
    if matches!(failure.exit_code(), NOT_FOUND | UNAUTHORIZED)
        && let Some(namespace) = client.listed_namespace()
        && let Ok(identity) = client.identity().await
        && let Some(error) = uncovered(namespace, &identity.namespaces)
    {
        return error.unauthorized();
    }
    let Some(advice) = failure.scoped_advice() else {
        return failure;
    };
    let is_scoped = match failure.exit_code() {
        // The managers could not answer this question either.
        UNAVAILABLE => client.listed_namespace().is_some(),
        _ => client
            .identity()
            .await
            .is_ok_and(|own| !own.namespaces.is_empty()),
    };
    failure.advised(is_scoped.then_some(advice))
}
