//! Writes the safe defaults into the spec of a new agent before it is proposed.
//!
//! An idempotency key is bound to the request's body, and not to this spec, so a repeat matches whatever the defaults are by then.

use std::sync::Arc;

use crate::{
    App,
    http::Problem,
    model::{AgentSpec, Versions},
};

pub(super) async fn with_defaults(app: &App, mut spec: Arc<AgentSpec>) -> Result<Arc<AgentSpec>, Problem> {
    let mut version = app.consensus().state().cluster_version();
    // This manager may not have applied `finalize` yet.
    if version < Versions::of_managers().highest() {
        version = app.consensus().read().await?.cluster_version();
    }
    Arc::make_mut(&mut spec).add_defaults(version);
    spec.check()?;
    Ok(spec)
}
