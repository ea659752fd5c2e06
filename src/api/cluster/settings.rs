//! `/api/v1/cluster/settings`: the configuration that all managers share, and the health check for differences from it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use serde_json::json;
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::{
    App, Routes,
    api_types::{Changed, Check, SettingsRequest, SettingsView},
    backup_store::{Bucket, S3Access},
    command::{ClusterCommand, Command},
    config::{
        S3Config, SecretString, is_known_setting, is_secret_setting, scanned_networks, validate_settings,
    },
    http::{Code, Problem, precondition},
    model::{BackupKind, ManagerId, Name, SettingChange, SettingsReport, error_chain},
    openapi::parameters::{Expecting, Fresh, Keyed, UnlessKnown},
    request::freshness::READ,
    security::Action,
    state,
    task::spawn_boxed,
};

const HIDDEN: &str = "(hidden)";

/// The time limit for the test of a new bucket.
const BUCKET_TEST: Duration = Duration::from_secs(30);

pub(crate) fn routes(routes: Routes) -> Routes {
    routes!(routes: get, change)
}

fn view_of(state: &state::State) -> SettingsView {
    let settings = state.settings();
    let shown =
        |(key, value): (&String, &Option<String>)| (key.clone(), value.as_deref().unwrap_or(HIDDEN).into());
    SettingsView {
        version: settings.version,
        values: settings.values.iter().map(shown).collect(),
    }
}

/// Get the cluster's settings
///
/// Returns the keys of the managers' configuration that are stored in the cluster. Secret values are hidden.
#[utoipa::path(get, path = "/api/v1/cluster/settings", tag = "cluster",
    operation_id = "settings.get", security(("token" = ["admin"])),
    params(Fresh, UnlessKnown),
    responses((status = 200, body = SettingsView), (status = 304, description = "The version matches `If-None-Match`")))]
async fn get(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let call = app.admit(request, Action::Admin).await?;
    let unless = precondition::for_read(call.headers())?;
    let view = app.view(&call.params(READ)?).await?;
    let settings = view_of(&view.state);
    Ok(view.object(&unless, settings.version, &settings))
}

/// Change the cluster's settings
///
/// Every manager applies them without a restart, unless its own configuration sets the same key.
#[utoipa::path(post, path = "/api/v1/cluster/settings", tag = "cluster",
    operation_id = "settings.change", security(("token" = ["admin"])),
    params(Expecting, Keyed),
    request_body = SettingsRequest,
    responses(
        (status = 200, body = Changed),
        (status = 400, description = "`invalid_field`: a key is unknown, or the resulting configuration is invalid; `detail` names the key"),
        (status = 409, description = "`busy`: the encryption keys were just rotated"),
        (status = 412, description = "`precondition_failed`: the version does not match; `current` holds the current settings"),
        (status = 502, description = "`target_unreachable`: `backups.s3.url` would replace a bucket that has backups, and a test write failed"),
    ))]
async fn change(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let mut call = app.admit(request, Action::Admin).await?;
    call.params(&[])?;
    let condition = precondition::for_change(call.headers())?;
    let (asked, body) = call.json::<SettingsRequest>().await?;
    // The request's fingerprint is logged. Including the caller's token prevents guessing a secret value from it.
    let token = Zeroizing::new(app.credential(call.headers())?.token.to_string());
    let origin = call.origin(&Zeroizing::new([token.as_bytes(), &body].concat()))?;
    let replacement = {
        let state = app.consensus().read().await?;
        let result = validate(&state, &app, &asked)?;
        check_networks(&app, &asked)?;
        s3_access(&result).filter(|_| replaces_bucket(&state, &app, &asked, &result))
    };
    if let Some(access) = replacement {
        test_bucket(access).await?;
    }
    let changes = changes(&app, asked)?;
    let command = Command::Cluster(ClusterCommand::ChangeSettings { changes, condition });
    let current = |state: &state::State| Some((state.settings().version, json!(view_of(state))));
    let accepted = app.write(origin, command, current).await?;
    let revision = accepted.revision;
    Ok(accepted.json(StatusCode::OK, &Changed { revision }))
}

fn invalid(detail: String) -> Problem {
    Problem::new(Code::InvalidField, detail)
}

fn internal(error: impl std::error::Error) -> Problem {
    Problem::new(Code::Internal, error_chain(&error))
}

/// Rejects networks that this manager would refuse to scan.
fn check_networks(app: &App, asked: &SettingsRequest) -> Result<(), Problem> {
    let networks = asked
        .set
        .get("discovery.cidrs")
        .map(|text| scanned_networks(text));
    for network in networks.unwrap_or_default() {
        let allowed = app.prober().check(network);
        allowed.map_err(|why| invalid(format!("`discovery.cidrs` contains {network}: {why}")))?;
    }
    Ok(())
}

/// Whether a request replaces a bucket that has a backup. The repeat of a request that was applied changes nothing, so it does not.
fn replaces_bucket(
    state: &state::State,
    app: &App,
    asked: &SettingsRequest,
    result: &BTreeMap<String, String>,
) -> bool {
    let bucket = state.backups().destination(BackupKind::S3);
    asked.set.contains_key("backups.s3.url")
        && bucket.is_some_and(|one| one.success.is_some())
        && !validate(state, app, &SettingsRequest::default()).is_ok_and(|current| current == *result)
}

fn s3_access(settings: &BTreeMap<String, String>) -> Option<S3Access> {
    let value = |key: &str| settings.get(&format!("backups.s3.{key}")).cloned();
    Some(S3Access {
        url: value("url")?.parse().ok()?,
        region: value("region").unwrap_or_else(|| S3Config::DEFAULT_REGION.into()),
        access_key: value("access_key")?,
        secret_key: SecretString::new(value("secret_key")?),
        session_token: None,
    })
}

/// Tests a bucket before it replaces another. The client cannot do that: its network may differ, and it cannot restore the old key.
async fn test_bucket(access: S3Access) -> Result<(), Problem> {
    let url = access.url.to_string();
    // In a task of its own, the test deletes its object even after a timeout or a disconnect.
    let test = spawn_boxed(async move { Bucket::open(&access).await?.test_write().await });
    let why = match timeout(BUCKET_TEST, test).await {
        Ok(Ok(Ok(()))) => return Ok(()),
        Ok(Ok(Err(error))) => error_chain(&error),
        Ok(Err(error)) => return Err(internal(error)),
        Err(_) => format!("the test took more than {BUCKET_TEST:?}"),
    };
    let detail = format!("this manager cannot write to {url}, so no setting was changed: {why}");
    Err(Problem::new(Code::TargetUnreachable, detail))
}

/// Validates and returns the settings that would result.
fn validate(
    state: &state::State,
    app: &App,
    asked: &SettingsRequest,
) -> Result<BTreeMap<String, String>, Problem> {
    let stored = &state.settings().values;
    for key in &asked.unset {
        if asked.set.contains_key(key) {
            return Err(invalid(format!("`{key}` is in both `set` and `unset`")));
        }
        if !stored.contains_key(key) && !is_known_setting(key) {
            let key: String = key.chars().take(120).collect();
            return Err(invalid(format!("`{key}` is not a cluster setting")));
        }
    }
    // An older manager would reject all changes while it finds such a key stored.
    let is_new = |key: &&String| key.starts_with("discovery.") || key.starts_with("rebalance.");
    if let Some(key) = asked.set.keys().find(is_new).filter(|_| !state.is_v5()) {
        let key: String = key.chars().take(120).collect();
        return Err(invalid(format!(
            "`{key}` is a cluster setting only after `quorate cluster finalize`; until then, set it in each manager's configuration"
        )));
    }
    let mut result = asked.set.clone();
    let kept = stored
        .iter()
        .filter(|(key, _)| !asked.unset.contains(*key) && !asked.set.contains_key(*key));
    for (key, value) in kept {
        let text = match state.system_secret(key).filter(|_| value.is_none()) {
            Some(secret) => {
                let bytes = app.keyring().unseal(&secret.name, &secret.sealed);
                String::from_utf8_lossy(&bytes.map_err(internal)?).into_owned()
            }
            None => value.clone().unwrap_or_default(),
        };
        result.insert(key.clone(), text);
    }
    validate_settings(&result).map_err(|error| invalid(error.to_string().replace('\n', "; ")))?;
    Ok(result)
}

fn changes(app: &App, asked: SettingsRequest) -> Result<BTreeMap<Name, SettingChange>, Problem> {
    let name = |key: &str| {
        let parsed = key.parse::<Name>();
        parsed.map_err(|error| invalid(format!("a key is invalid: {error}")))
    };
    let mut changes = BTreeMap::new();
    for key in &asked.unset {
        changes.insert(name(key)?, SettingChange::Unset);
    }
    for (key, text) in asked.set {
        let key = name(&key)?;
        let change = match is_secret_setting(key.as_str()) {
            true => SettingChange::Secret(app.keyring().seal(&key, text.as_bytes()).map_err(internal)?),
            false => SettingChange::Plain(text),
        };
        changes.insert(key, change);
    }
    Ok(changes)
}

/// A failed check for each manager that cannot use the stored settings, and a warning for each difference between managers.
pub(super) fn settings_checks(
    state: &state::State,
    reports: &BTreeMap<ManagerId, SettingsReport>,
) -> Vec<Check> {
    let check = |healthy, detail| Check {
        name: "settings".into(),
        healthy,
        detail,
        warning: healthy,
    };
    let mut checks = Vec::new();
    for (id, report) in reports {
        if let Some(problem) = &report.problem {
            let detail = format!(
                "manager {id} cannot use some cluster settings ({problem}): change its configuration, or `quorate cluster settings`"
            );
            checks.push(check(false, detail));
        }
        if !report.overridden.is_empty() {
            let keys = report.overridden.join("`, `");
            let detail = format!("manager {id}'s own configuration overrides the cluster's `{keys}`");
            checks.push(check(true, detail));
        }
    }
    let all: BTreeSet<_> = reports.values().flat_map(|report| &report.local).collect();
    for (id, report) in reports {
        let is_missing =
            |key: &&&String| !report.local.contains(key) && !state.settings().values.contains_key(**key);
        let missing: Vec<_> = all.iter().filter(is_missing).map(|key| key.as_str()).collect();
        if !missing.is_empty() {
            let detail = format!(
                "manager {id} lacks `{}`, which other managers set in their own configuration: store it for all with \
                 `quorate cluster settings KEY=VALUE`",
                missing.join("`, `")
            );
            checks.push(check(true, detail));
        }
    }
    checks
}
