//! Finds out whether an image's tag has moved, so that a command can tell an unchanged spec from a new image.

use serde_json::{Value, json};

use crate::{
    client::{AgentAction, Client, ClientError, Condition},
    model::text::escaped,
};

/// Gives `wanted` the digest that the managers would record, if it names the same image as the agent's `current` spec.
pub(super) async fn resolve(
    client: &Client,
    name: &str,
    current: &Value,
    wanted: &mut Value,
) -> Result<(), ClientError> {
    let image = &wanted["image"];
    if image.is_null() || *image != current["image"] || !wanted["image_digest"].is_null() {
        return Ok(());
    }
    let tried = client.try_change_agent(name, AgentAction::UpdateJson(wanted), Condition::Any);
    let resolved = match tried.await {
        Ok(tried) => {
            if let Some(warning) = &tried.warning {
                eprintln!("warning: {}", escaped(warning));
            }
            tried.agent.map(|agent| json!(agent.spec))
        }
        Err(error) if error.is_passing() => return Err(error),
        // A viewer may compare specs, but may not try them. Any other rejection is reported by the change itself.
        Err(_) => None,
    };
    for field in ["image_digest", "image_upload"] {
        if let Some(value) = resolved.as_ref().unwrap_or(current).get(field) {
            wanted[field] = value.clone();
        }
    }
    Ok(())
}
