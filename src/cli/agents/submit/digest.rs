//! Finds out whether an image's tag has moved, so that a command can tell an unchanged spec from a new image.

use serde_json::{Value, json};

use super::permission::Permission;
use crate::{
    client::{AgentAction, Client, ClientError, Condition, types::Danger},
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
    let is_only_an_image = wanted["bundles"].is_null() && wanted["container"].is_null();
    // The review reports the dangers.
    let permission = Danger::ALL
        .iter()
        .fold(Permission::default(), |all, danger| all.with(*danger, true));
    let update = AgentAction::UpdateJson(wanted);
    let request = async |client: &Client| client.try_change_agent(name, update, Condition::Any).await;
    let resolved = match permission.send(client, request).await {
        Ok(tried) => {
            if let Some(warning) = &tried.warning {
                eprintln!("warning: {}", escaped(warning));
            }
            tried.agent.map(|agent| json!(agent.spec))
        }
        Err(error) if error.is_passing() => return Err(error),
        // Keeping the current digest would hide that the tag could not be looked up.
        Err(error) if error.code() == Some("busy") && is_only_an_image => return Err(error),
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
