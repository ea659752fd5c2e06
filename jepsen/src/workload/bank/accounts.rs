//! Deploys the bank, opens its accounts, replaces states that the managers have lost, and reads all accounts at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use quorate_client::types::KeyView;
use quorate_client::{Client, ClientError, Condition, KeyFilter, Page};
use quorate_model::hub::StateOwner;
use serde_json::{Value, json, value::to_raw_value};
use tokio::sync::OnceCell;
use tokio::time::sleep;

use super::{invalid, write};
use crate::history::{Notes, OpKind};
use crate::teller::{ACCOUNTS, AGENT, Account, account};
use crate::workload::WorkloadContext;
use crate::workload::attempt::Outcome;
use crate::workload::client::{Ask, LastRead, WorkloadClient};

/// One in this many accounts has a state that is stored as a blob.
const LARGE_EVERY: u32 = 40;

/// The state with which the other accounts are opened.
const EMPTY: &str = "{}";

/// Each needs a TLS connection to every manager, and many handshakes at once would delay a busy cluster's recovery.
const CONCURRENT_CALLS: usize = 16;

const MAINTAIN_EVERY: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(300);

async fn deploy(api: &Client, ctx: &WorkloadContext) -> Result<(), ClientError> {
    let spec = json!({
        "name": AGENT, "command": ctx.agent_files.program, "args": ["teller"], "keyed": true,
        "replicas": 3, "autoscale": {"min": 0, "target": 2}, "sleep_after_seconds": 1,
        "local_api": "loopback", "stop_grace_seconds": 1, "mailbox": {"ack_seconds": 5, "max_attempts": 1000},
    });
    let spec = serde_json::from_value(spec).map_err(invalid)?;
    api.deploy_agent(&spec).await.map(drop)
}

/// Lists all keys in one page, and so at one revision.
async fn list(api: &Client) -> Result<Vec<KeyView>, ClientError> {
    let page = Page {
        limit: Some(ACCOUNTS as usize),
        ..Page::default()
    };
    Ok(api.keys(AGENT, &KeyFilter::default(), &page).await?.items)
}

/// The writes that open the missing accounts and replace the lost states.
fn repairs(keys: &[KeyView]) -> Vec<(String, Option<Account>, Condition)> {
    let existing: BTreeSet<_> = keys.iter().map(|key| key.key.as_str()).collect();
    let mut repairs = Vec::new();
    for number in 0..ACCOUNTS {
        let key = account(number);
        if !existing.contains(key.as_str()) {
            let state = number.is_multiple_of(LARGE_EVERY).then(|| Account::large(&key));
            repairs.push((key, state, Condition::Absent));
        }
    }
    for key in keys.iter().filter(|key| key.lost) {
        let state = Account {
            was_lost: true,
            ..Account::large(key.key.as_str())
        };
        repairs.push((key.key.to_string(), Some(state), Condition::Version(key.version)));
    }
    repairs
}

/// Returns the keys as they were before the repairs, and the number of repairs.
async fn repair(api: &Client) -> Result<(Vec<KeyView>, usize), ClientError> {
    let keys = list(api).await?;
    let repairs = repairs(&keys);
    let count = repairs.len();
    let puts = stream::iter(repairs).map(|(key, state, condition)| async move {
        let owner = StateOwner::Key(key.parse().map_err(invalid)?);
        let state = state.map_or_else(|| serde_json::from_str(EMPTY), |state| to_raw_value(&state));
        match api
            .put_state(AGENT, &owner, state.map_err(invalid)?, condition)
            .await
        {
            // A teller has written the account in the meantime.
            Err(error) if error.code() == Some("precondition_failed") => Ok(()),
            put => put.map(drop),
        }
    });
    puts.buffer_unordered(CONCURRENT_CALLS)
        .try_collect::<()>()
        .await?;
    Ok((keys, count))
}

/// Never returns, because a restore can remove the agent or its accounts at any time.
pub(super) async fn maintain(mut client: WorkloadClient, ctx: &WorkloadContext) {
    loop {
        let api = client.manager().api.clone();
        let outcome = write(&mut client, Ask::on_all("repair", Value::Null), repair(&api)).await;
        if outcome.error.as_deref() == Some("not_found") {
            write(&mut client, Ask::on_all("deploy", Value::Null), deploy(&api, ctx)).await;
        }
        let is_done = outcome.kind == OpKind::Ok;
        sleep(if is_done { MAINTAIN_EVERY } else { RETRY_AFTER }).await;
        client.turn_to_next();
    }
}

async fn read(api: &Client, key: KeyView) -> Result<(String, Option<Account>), ClientError> {
    if key.bytes <= EMPTY.len() as u64 {
        return Ok((key.key.to_string(), None));
    }
    let details = api.state(AGENT, &StateOwner::Key(key.key.clone())).await?;
    if details.lost || details.version != key.version {
        return Err(ClientError::Answer(format!(
            "`{}` is lost or has changed",
            key.key
        )));
    }
    let mut account: Account = serde_json::from_str(details.state.get()).map_err(invalid)?;
    account.archive.clear();
    Ok((key.key.to_string(), Some(account)))
}

/// Reads all accounts. It fails until they all exist, and no message or timer is left.
async fn read_all(api: &Client) -> Result<Value, ClientError> {
    let (keys, repairs) = repair(api).await?;
    let busy = keys
        .iter()
        .filter(|key| key.waiting > 0 || key.timers > 0)
        .count();
    if busy + repairs > 0 {
        let why = format!("{busy} keys have messages or timers, and {repairs} were missing or lost");
        return Err(ClientError::Answer(why));
    }
    // A failed read does not cancel the others, because managers notice a lost state only when it is read.
    let reads = stream::iter(keys).map(|key| read(api, key));
    let reads: Vec<_> = reads.buffer_unordered(CONCURRENT_CALLS).collect().await;
    let accounts: BTreeMap<_, _> = reads.into_iter().collect::<Result<_, _>>()?;
    Ok(json!(accounts))
}

/// The final read. The states are read through one manager, and every manager lists their versions.
#[derive(Default)]
pub(super) struct Audit {
    accounts: OnceCell<Value>,
}

impl Audit {
    async fn read_through(&self, api: &Client) -> Result<Outcome, ClientError> {
        let accounts = self.accounts.get_or_try_init(|| read_all(api)).await?;
        let versions: Vec<_> = list(api).await?.iter().map(|key| key.version).collect();
        let audit = json!({"accounts": accounts, "versions": versions});
        Ok(Outcome::ok(Some(audit), Notes::default()))
    }
}

#[async_trait]
impl LastRead for Audit {
    async fn read(&self, client: &mut WorkloadClient) -> Outcome {
        let api = client.manager().api.clone();
        let answer = async {
            self.read_through(&api)
                .await
                .unwrap_or_else(|error| Outcome::of_read(&error))
        };
        client.call(Ask::on_all("audit", Value::Null), answer).await
    }
}
