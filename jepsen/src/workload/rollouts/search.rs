//! The searches for the canary: in files, and in what the API shows.

use std::collections::BTreeMap;
use std::io;

use async_trait::async_trait;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use quorate_client::{Client, ClientError};

use super::calls::failed;
use super::changes::ROLES;
use crate::canary::{Searched, SearchedPath, Source};
use crate::history::Notes;
use crate::workload::attempt::Outcome;
use crate::workload::client::{Ask, LastRead, WorkloadClient};

type Search = BTreeMap<Source, Searched>;

/// Searches the files of managers and runners.
pub struct Files<'a>(pub &'a [SearchedPath]);

fn files(places: &[SearchedPath]) -> io::Result<Search> {
    let mut search = Search::new();
    for place in places {
        search.entry(place.source).or_default().add_files(&place.path)?;
    }
    Ok(search)
}

#[async_trait]
impl LastRead for Files<'_> {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        let places = self.0.to_vec();
        let answer = async {
            let searched = spawn_blocking(move || files(&places)).await;
            match searched.unwrap_or_else(|error| Err(io::Error::other(error))) {
                Ok(search) => Outcome::ok(Some(json!(search)), Notes::default()),
                Err(error) => Outcome::not_yet(error.to_string()),
            }
        };
        client.call(Ask::on_all("search", Value::Null), answer).await
    }
}

/// Searches what a manager shows to an admin.
pub struct Answers;

/// Searches all pages of a list, byte by byte as they come.
async fn pages(api: &Client, path: &str, searched: &mut Searched) -> Result<(), ClientError> {
    let mut page = format!("/api/v1/{path}");
    loop {
        let answer = match api.get(&page).await {
            Err(error) if error.code() == Some("not_found") => return Ok(()),
            answer => answer?,
        };
        searched.add(&page, &answer.body);
        let list: Value =
            serde_json::from_slice(&answer.body).map_err(|error| ClientError::Answer(error.to_string()))?;
        match list["continue"].as_str() {
            Some(next) => page = format!("/api/v1/{path}?continue={next}"),
            None => return Ok(()),
        }
    }
}

async fn answers(api: &Client) -> Result<Search, ClientError> {
    let mut search = Search::new();
    for path in ["events", "audit"] {
        pages(api, path, search.entry(Source::Events).or_default()).await?;
    }
    let lists = ["agents", "secrets", "containers", "cluster/topology"].map(str::to_owned);
    let histories = ROLES.map(|role| format!("agents/{}/history", role.name));
    for path in lists.iter().chain(&histories) {
        pages(api, path, search.entry(Source::Views).or_default()).await?;
    }
    Ok(search)
}

#[async_trait]
impl LastRead for Answers {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        let api = client.manager().api.clone();
        let answer = async {
            match answers(&api).await {
                Ok(search) => Outcome::ok(Some(json!(search)), Notes::default()),
                Err(error) => failed(&error, Outcome::of_read),
            }
        };
        client.call(Ask::on_all("search", Value::Null), answer).await
    }
}
