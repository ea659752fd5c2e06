//! `quorate version`: of this program, and of each manager that is named.

use clap::Args;
use futures::future::join_all;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    CliError, Global,
    client::{Client, ClientError},
    model::ManagerId,
    output::{Output, Row, or_dash, print_lines},
};

/// The arguments of `quorate version`.
#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Show only this program's version, without contacting the managers
    #[arg(long)]
    client: bool,
}

/// What a manager has said, or why it has not.
#[derive(Default, Serialize)]
struct ManagerVersion {
    endpoint: String,
    id: Option<ManagerId>,
    version: Option<String>,
    cluster_version: Option<u16>,
    error: Option<String>,
}

impl Row for ManagerVersion {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["ENDPOINT", "MANAGER", "VERSION", "CLUSTER VERSION", "ERROR"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            self.endpoint.clone(),
            or_dash(self.id),
            or_dash(self.version.as_ref()),
            or_dash(self.cluster_version),
            or_dash(self.error.as_ref()),
        ]
    }
}

/// Asks a client's one manager. Its program's version is that of its description of the API.
async fn ask(client: Client) -> (ManagerVersion, Option<ClientError>) {
    let mut told = ManagerVersion {
        endpoint: client.endpoints().concat(),
        ..ManagerVersion::default()
    };
    let asked = async {
        let described = client.get("/api/v1/openapi.json").await?.body;
        let described: Value =
            serde_json::from_slice(&described).map_err(|why| ClientError::Answer(why.to_string()))?;
        told.version = described["info"]["version"].as_str().map(str::to_owned);
        let status = client.cluster_status().await?;
        (told.id, told.cluster_version) = (Some(status.answered_by), Some(status.version));
        Ok(())
    };
    let error: Option<ClientError> = asked.await.err();
    told.error = error.as_ref().map(ToString::to_string);
    (told, error)
}

/// Fails only where no manager answers.
pub(crate) async fn run(global: &Global, asked: &VersionArgs, output: &Output) -> Result<(), CliError> {
    let own = env!("CARGO_PKG_VERSION");
    if asked.client {
        return output.print_result(&format!("quorate {own}"), &json!({"client": own}));
    }
    if output.is_table() {
        print_lines(&format!("quorate {own}\n\n"))?;
    }
    let target = global.connect.target()?;
    let each = join_all(global.client(&target)?.of_each().map(ask)).await;
    let (managers, errors): (Vec<_>, Vec<_>) = each.into_iter().unzip();
    output.rows(&managers, &json!({"client": own, "managers": managers}))?;
    let of_all: Option<Vec<_>> = errors.into_iter().collect();
    let first = of_all.and_then(|errors| errors.into_iter().next());
    first.map_or(
        Ok(()),
        |error| Err(CliError::from(error).of_cluster(target.found)),
    )
}
