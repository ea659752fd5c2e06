//! The steps of a deployment around `agents::submit`: an agent's generated secrets, and its result.

use serde::Serialize;

use crate::{
    client::{Client, ClientError, Condition},
    model::{Bundles, Generation, Name},
    project::drafts::Draft,
};

/// The result for one agent, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub(super) struct Deployed {
    pub name: Name,
    pub generation: Generation,
    pub bundles: Option<Box<Bundles>>,
    pub uploaded_bytes: u64,
    pub changed: bool,
    /// The agent's URL on the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// Creates the generated secrets that do not exist yet. As on Render, each is 256 random bits in Base64.
pub(super) async fn generate_secrets(client: &Client, draft: &Draft) -> Result<(), ClientError> {
    for name in &draft.generated {
        let value = data_encoding::BASE64.encode(&rand::random::<[u8; 32]>());
        match client.put_secret(name, value.into(), Condition::Absent).await {
            Ok(_) => eprintln!("created secret {name} with a random value"),
            Err(error) if error.status() == Some(412) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
