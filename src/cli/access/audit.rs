//! `quorate cluster audit`: who has changed what.

use clap::Args;

use crate::{
    CliError, Context,
    client::{AuditFilter, Page, types::AuditView},
    output::{Row, age, or_dash, word},
};

/// The arguments of `quorate cluster audit`.
#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Number of most recent audit log entries to show
    #[arg(short = 'n', long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1000))]
    newest: u16,
    /// Filter by caller. Give an API token (name or id) to show only the changes made with it, or a container to show only
    /// the denied calls from its runner
    #[arg(long = "by", value_name = "TOKEN")]
    by: Option<String>,
    /// Show only changes to the object with this name or id
    #[arg(long, value_name = "NAME")]
    object: Option<String>,
    /// Show only this operation (such as tokens.revoke) or group of operations (such as tokens); hub.refused
    /// selects denied calls from runners
    #[arg(long, value_name = "OPERATION")]
    operation: Option<String>,
}

impl Row for AuditView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec!["REVISION", "AGE", "BY", "ROLE", "FROM", "OPERATION", "OBJECT"];
        if wide {
            head.extend(["TOKEN", "OBJECT ID"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let called = self.name.as_ref().map(ToString::to_string);
        let runner = self.container.map(|id| {
            self.container_name
                .as_ref()
                .map_or_else(|| id.to_string(), ToString::to_string)
        });
        let called = match (called, &self.object, &runner) {
            // Of a refusal both count: who was spoken for, and what for.
            (Some(agent), Some(target), Some(_)) => Some(format!("{agent} ({target})")),
            (called, ..) => called,
        };
        let role = runner.as_ref().map(|_| "runner".to_owned());
        let token = self.token_name.as_ref().map(ToString::to_string);
        let by = match (&self.identity, token) {
            (Some(person), Some(token)) => Some(format!("{} ({token})", person.name)),
            (_, token) => token,
        };
        let mut cells = vec![
            self.revision.to_string(),
            age(self.at),
            or_dash(by.or(runner)),
            or_dash(self.role.as_ref().map(word).or(role)),
            or_dash(self.from),
            self.operation.clone(),
            or_dash(called.or_else(|| self.object.clone())),
        ];
        if wide {
            cells.extend([or_dash(self.token), or_dash(self.object.as_ref())]);
        }
        cells
    }
}

pub(crate) async fn run(context: &Context, asked: AuditArgs) -> Result<(), CliError> {
    let filter = AuditFilter {
        token: asked.by,
        object: asked.object,
        operation: asked.operation,
    };
    let page = Page {
        limit: Some(usize::from(asked.newest)),
        ..Page::default()
    };
    let newest = context.client.audit(&filter, &page).await?;
    context.output.rows(&newest.items, &newest)
}
