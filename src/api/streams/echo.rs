//! `/api/v1/containers/{name}/echo`: the way to a container, measured.

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    response::Response,
};

use crate::{
    App, Routes,
    api_types::{EchoRequest, EchoView, MAX_ECHO_BYTES},
    http::{Code, Problem, precondition},
    model::{Container, Name},
    request::{
        quotas,
        resource::{self, Named},
    },
    security::Action,
};

/// For all bytes to come back. Below the bound for connections on which nothing happens.
const WITHIN: Duration = Duration::from_secs(50);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: echo)
}

/// Measure the connection to a container
///
/// Sends bytes to the container and back through the responding manager, and reports how long that took.
#[utoipa::path(post, path = "/api/v1/containers/{name}/echo", tag = "containers",
    operation_id = "containers.echo", security(("token" = ["admin"])),
    params(("name" = Name, Path, description = "name or id")),
    request_body = EchoRequest,
    responses(
        (status = 200, body = EchoView),
        (status = 404, description = "`not_found`: there is no such container"),
        (status = 503, description = "`no_session`: the runner is not connected; `stream_failed`: not all bytes came back"),
    ))]
pub(crate) async fn echo(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    let name: Name = call.name_in(Container::AT)?;
    let params = call.params(&[])?;
    precondition::none(call.headers())?;
    call.no_key_for("an echo changes nothing: omit `Idempotency-Key`")?;
    let (asked, _): (EchoRequest, _) = call.json().await?;
    if asked.bytes > MAX_ECHO_BYTES {
        let detail = format!("`bytes` is {}, the limit is {MAX_ECHO_BYTES}", asked.bytes);
        return Err(Problem::new(Code::InvalidField, detail));
    }
    let _place = quotas::share(&app.quotas().streams, &call.caller, 1, "streams")?;
    let view = app.view(&params).await?;
    let container = Arc::clone(resource::named::<Container>(&view, &name)?);
    let measured = app.streams().measure(container.id, asked.bytes, WITHIN).await?;
    Ok(view.json(&EchoView {
        container: container.id,
        name: container.name.clone(),
        bytes: asked.bytes,
        opened_micros: micros(measured.opened),
        took_micros: micros(measured.took),
    }))
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}
