//! `quorate diff`: the fields in which files differ from the cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};

use super::{Files, changes::Changes};
use crate::{CliError, Context, terminal::error::FAILED};

/// Exits with 1 if anything differs, as `diff` does. It also reports if `apply` would exceed a quota.
pub(crate) async fn diff(context: &Context, files: Files) -> Result<(), CliError> {
    let client = &context.client;
    let changes = Changes::of(client, files.prepare(client, false).await?).await?;
    let values = changes
        .values
        .iter()
        .map(|value| (value.kind(), &value.name, value.current.as_ref(), &value.wanted));
    let agents = changes.agents.iter().map(|agent| {
        let submission = &agent.submission;
        (
            "agent",
            &agent.name,
            submission.current_json(),
            submission.wanted_json(),
        )
    });
    for agent in &changes.agents {
        agent.submission.report_overrides();
    }
    let mut differs = false;
    for (kind, name, current, wanted) in values.chain(agents) {
        let mut fields = BTreeMap::new();
        let new = current.is_none();
        compare("", current.unwrap_or(&Value::Null), wanted, &mut fields);
        if fields.is_empty() {
            continue;
        }
        differs = true;
        let mut text = format!("{kind} {name}{}", if new { " (new)" } else { "" });
        for (field, Difference { from, to }) in &fields {
            for (sign, value) in [('-', from), ('+', to)]
                .into_iter()
                .filter(|(_, value)| !value.is_null())
            {
                text += &format!("\n{sign} {field}: {value}");
            }
        }
        context.output.print_result(
            &text,
            &json!({"kind": kind, "name": name, "new": new, "fields": fields}),
        )?;
    }
    if differs && let Err(error) = changes.within_quotas(client, true).await {
        // Scripts read 1 as "differs", so the exit code stays.
        error.print();
    }
    CliError::exit(if differs { FAILED } else { 0 })
}

/// A field in the cluster and in the file. It is null where it is absent.
#[derive(Serialize)]
struct Difference {
    from: Value,
    to: Value,
}

fn compare(field: &str, from: &Value, to: &Value, found: &mut BTreeMap<String, Difference>) {
    if from.is_object() || to.is_object() {
        let keys: BTreeSet<_> = [from, to]
            .into_iter()
            .filter_map(Value::as_object)
            .flat_map(|fields| fields.keys())
            .collect();
        for key in keys {
            let inner = if field.is_empty() {
                key.clone()
            } else {
                format!("{field}.{key}")
            };
            compare(&inner, &from[key], &to[key], found);
        }
    } else if from != to {
        found.insert(
            field.to_owned(),
            Difference {
                from: from.clone(),
                to: to.clone(),
            },
        );
    }
}
