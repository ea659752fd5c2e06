//! `agent deploy` and `agent update`, which replace the spec of an agent.

use super::{
    Change, ChangeArgs,
    data_loss::{DiscardArgs, Invocation},
    rows,
    spec::SpecArgs,
    submit::{Outcome, Source, Submission},
    wait,
};
use crate::{CliError, Context, client::types::Changed, model::Name};

pub(super) async fn deploy(
    context: &Context,
    name: Option<Name>,
    how: ChangeArgs,
    discard: DiscardArgs,
    spec: &SpecArgs,
) -> Result<(), CliError> {
    let spec = spec.read()?.named(name)?;
    let name = spec.name.to_string();
    Box::pin(replace(
        context,
        Change { name, how },
        discard,
        Source::Whole(spec),
    ))
    .await
}

pub(super) async fn update(
    context: &Context,
    change: Change,
    discard: DiscardArgs,
    spec: &SpecArgs,
) -> Result<(), CliError> {
    let source = Source::Fields(change.name.clone(), spec.read()?);
    Box::pin(replace(context, change, discard, source)).await
}

async fn replace(
    context: &Context,
    change: Change,
    discard: DiscardArgs,
    source: Source,
) -> Result<(), CliError> {
    let Context { client, output } = context;
    let Change { name, how } = change;
    let must_run = matches!(source, Source::Whole(_));
    let submission = Submission::prepare(client, source, how.if_version).await?;
    if how.dry_run {
        return rows::dry_run(output, &submission.dry_run(client).await?);
    }
    let approved = submission.review(client, discard, Invocation::default()).await?;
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
