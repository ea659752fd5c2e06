//! `agent deploy` and `agent update`, which replace the spec of an agent.

use super::{
    Change, ChangeArgs, find, rows,
    spec::SpecArgs,
    submit::{
        Outcome, Source, Submission,
        permission::{AllowArgs, Permission},
    },
    wait,
};
use crate::{
    CliError, Context,
    client::types::{Changed, Danger},
    model::Name,
    project::spec::unset::Unset,
};

pub(super) async fn deploy(
    context: &Context,
    name: Option<Name>,
    how: ChangeArgs,
    allow: AllowArgs,
    spec: &SpecArgs,
    unset: Unset,
) -> Result<(), CliError> {
    let permission = permission(allow, spec)?;
    let unset = Unset {
        prefix: spec.prefix.clone(),
        ..unset
    };
    let mut fields = spec.read()?;
    // The flags may be valid only together with the earlier ones, as `--timezone` is with `--schedule`.
    let named = fields.name().and_then(|name| name.parse::<Name>().ok());
    let mut current = None;
    if let Some(name) = named.as_ref().or(name.as_ref()) {
        current = find(&context.client, name).await?.map(|agent| agent.spec);
    }
    let inputs = fields.merge_overrides(current.as_deref(), &unset);
    let spec = fields.named(name)?;
    let name = spec.name.to_string();
    Box::pin(replace(
        context,
        Change { name, how },
        &permission,
        Source::Whole(spec, inputs),
    ))
    .await
}

pub(super) async fn update(
    context: &Context,
    change: Change,
    allow: AllowArgs,
    spec: &SpecArgs,
    unset: Vec<String>,
) -> Result<(), CliError> {
    let mut fields = spec.read()?;
    fields.unset.keys = unset;
    fields.unset.prefix = spec.prefix.clone();
    let source = Source::Fields(change.name.clone(), fields);
    Box::pin(replace(context, change, &permission(allow, spec)?, source)).await
}

/// These commands name their agent, so they may replace that of a project.
pub(super) fn permission(allow: AllowArgs, spec: &SpecArgs) -> Result<Permission, CliError> {
    Ok(allow
        .permission()
        .with(Danger::Replace, true)
        .with_flags(spec.flags()?))
}

async fn replace(
    context: &Context,
    change: Change,
    permission: &Permission,
    source: Source,
) -> Result<(), CliError> {
    let Context { client, output } = context;
    let Change { name, how } = change;
    let must_run = matches!(source, Source::Whole(..));
    let submission = Submission::prepare(client, source, how.if_version).await?;
    if how.dry_run {
        submission.check_overrides()?;
        return rows::dry_run(output, &submission.dry_run(client, permission).await?);
    }
    let approved = submission.review(client, permission, &[]).await?;
    let submitted = approved.submit(client).await?;
    let mut goal = submitted.goal();
    if must_run {
        goal = goal.running();
    }
    if let Outcome::Created(created) = &submitted.outcome {
        output.created("agent", created)?;
        return wait::until_done(client, &created.id, goal, how.wait).await;
    }
    let revision = submitted.revision;
    let shown = output.changed(&format!("agent {name} will be updated"), &Changed { revision });
    shown.and(wait::until_done(client, &name, goal, how.wait).await)
}
