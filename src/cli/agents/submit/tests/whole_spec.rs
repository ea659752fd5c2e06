//! Every setting of the spec has the value that the user last asked for, whatever happens to the agent afterwards.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use utoipa::{PartialSchema, ToSchema};

use super::cluster::Cluster;
use crate::{
    model::{AgentSpec, command::AgentEdit},
    project::spec::{merge, settings::nested},
};

/// No user sets these, except the name, which identifies the agent.
const NOT_SETTINGS: [&str; 5] = ["name", "bundles", "image_digest", "image_upload", "last_deploy"];

/// Each row has a setting, what a rollback or a revert of a change to it does, two values, and the other fields that it needs.
///
/// - `back`: the earlier value returns.
/// - `stays`: the later value stays, because it concerns data or capacity and not the code.
/// - `narrow`: the second value, which allows less, is the result in both directions.
const SETTINGS: &str = "
affinity                     | back   | [{agent: a}] | [{by: zone}]
allow.call                   | back   | [a, b] | [a]
allow.read                   | back   | [a.x, b.x] | [a.x]
allow.send                   | back   | [a, b] | [a]
anti_affinity                | back   | [{agent: a}] | [{by: zone}]
any_listener                 | back   | true | false
args                         | back   | [a] | [b, c]
at_most_once                 | back   | true | false | {kind: job}
autoscale.min                | back   | 1 | 2 | {replicas: 3, autoscale: {}}
autoscale.target             | back   | 3 | 4 | {replicas: 3, autoscale: {}}
checkpoint.directory         | back   | true | false | {checkpoint: {}}
checkpoint.every_seconds     | back   | 30 | 40
checkpoint.history           | back   | true | false | {checkpoint: {keep: 5}}
checkpoint.keep              | back   | 7 | 8
checkpoint.keep_seconds      | back   | 30 | 40
checkpoint.signal            | back   | USR1 | HUP
clean_env                    | back   | true | false
command                      | back   | a | b
configs                      | back   | [{name: a}] | [{name: b, env: B}, {name: a, on_change: signal}]
constraints                  | back   | zone=a | zone=b
container.aliases            | back   | [a] | [b] | CONTAINER
container.as_image_user      | back   | true | false | CONTAINER
container.cap_add            | back   | [NET_ADMIN] | [] | CONTAINER
container.extra_hosts        | back   | ['a:192.0.2.1'] | ['b:192.0.2.2'] | CONTAINER
container.hostname           | back   | a | b | CONTAINER
container.keeps_image_volumes | back  | true | false | CONTAINER
container.kept_paths         | back   | [/a] | [/b] | CONTAINER
container.mounts             | back   | [{kind: tmpfs, target: /a}] | [{kind: volume, source: b, target: /b}] | CONTAINER
container.networks           | back   | [a] | [b] | CONTAINER
container.privileged         | back   | true | false | CONTAINER
container.project            | back   | a | b | CONTAINER
container.publish            | narrow | [{port: 80}] | [] | CONTAINER
container.secrets            | back   | {/a: a} | {/a: b} | {image: app, container: {project: shop}, secrets: [a, b]}
container.shm_bytes          | back   | 1024 | 2048 | CONTAINER
container.user               | back   | a | b | {image: app, container: {project: shop, as_image_user: true}}
depends_on                   | back   | [{agent: a}] | [{agent: b, until: healthy}]
drain_seconds                | back   | 30 | 40
env.MODE                     | back   | a | b
expose.adds_prefix           | back   | true | false | {expose: http}
expose.affinity              | back   | cookie | null | {expose: http}
expose.auth                  | narrow | none | token | {expose: http}
expose.hosts                 | back   | [a.example, b.example] | [b.example] | {expose: http}
expose.id_header             | back   | X-A | X-B | {expose: webhook}
expose.origins               | narrow | ['*'] | ['https://a.example'] | {expose: http}
expose.protocol              | back   | mcp | a2a | {expose: http}
expose.raw_body              | back   | true | false | {expose: webhook}
expose.signature             | back   | {secret: a, scheme: stripe} | {secret: b, scheme: slack} | {expose: webhook}
expose.timeout_seconds       | back   | 30 | 40 | {expose: http}
files.exclude                | stays  | [a] | [b]
files.exclude_volumes        | stays  | [/a] | [/b]
files.home                   | stays  | true | false
files.image                  | stays  | true | false | {image: app}
files.keep                   | narrow | false | true
files.logs                   | stays  | [a] | [b]
files.move_after_seconds     | stays  | 30 | 40
files.prefer                 | stays  | {a: bundle} | {a: replica}
handover                     | back   | standby | cold | {files: {keep: false}}
health.command               | back   | [a] | [b] | {health: {kind: exec, command: [c]}}
health.failures              | back   | 7 | 8 | {health: {kind: ready}}
health.grace_seconds         | back   | 7 | 8 | {health: {kind: ready}}
health.interval_seconds      | back   | 7 | 8 | {health: {kind: ready}}
health.kind                  | back   | tcp | http | {health: {kind: tcp, port: 80}}
health.path                  | back   | /a | /b | {health: {kind: http, port: 80}}
health.port                  | back   | 81 | 82 | {health: {kind: tcp, port: 80}}
health.timeout_seconds       | back   | 7 | 8 | {health: {kind: ready}}
image                        | back   | a | b
keyed                        | back   | true | false
keys.expire_seconds          | back   | 7 | 8 | {keyed: true}
keys.max_backlog             | back   | 7 | 8 | {keyed: true}
keys.max_bytes               | back   | 7 | 8 | {keyed: true}
keys.max_keys                | back   | 7 | 8 | {keyed: true}
keys.max_timers              | back   | 7 | 8 | {keyed: true}
kind                         | back   | job | service
labels.team                  | back   | a | b
links                        | back   | [{agent: a}] | [{agent: b, port: 80, local_port: 8081, name: C}]
local_api                    | back   | loopback | socket
mailbox.ack_seconds          | back   | 7 | 8
mailbox.max_attempts         | back   | 7 | 8
mailbox.max_bytes            | back   | 2048 | 4096
mailbox.max_messages         | back   | 7 | 8
on_disconnect                | back   | at_least_once | exclusive
output                       | back   | drop | block
ports                        | back   | [80] | [81, 82]
preemptible                  | back   | true | false
priority                     | back   | 7 | 8
progress_seconds             | back   | 30 | 40
publish                      | narrow | [80] | [] | {ports: [80]}
rebalance                    | back   | true | false
replicas                     | stays  | 2 | 3
resources.cpu_millis         | back   | 7 | 8
resources.gpus               | back   | 1 | 2
resources.memory_bytes       | back   | 16777216 | 33554432
restart                      | back   | never | on_failure
retry.first_delay_seconds    | back   | 7 | 8
retry.max_delay_seconds      | back   | 7 | 8
retry.message_seconds        | back   | 7 | 8
retry.ordered_seconds        | back   | 7 | 8
retry.request_seconds        | back   | 7 | 8
retry.timer_seconds          | back   | 7 | 8
schedule.cron                | back   | '0 1 * * *' | '0 2 * * *' | JOB
schedule.missed              | back   | skip | all | JOB
schedule.overlap             | back   | queue | replace | JOB
schedule.timezone            | back   | Europe/Berlin | Asia/Tokyo | JOB
secrets                      | back   | [{name: a}] | [{name: b, env: B}, {name: a, on_change: signal}]
sleep_after_seconds          | back   | 30 | 40
spread                       | back   | zone | engine
stop_grace_seconds           | back   | 30 | 40
stop_signal                  | back   | INT | HUP
strategy                     | back   | spread | affinity
subscribe                    | back   | [a.x] | [b.x, a.x]
sync                         | stays  | true | false
sync_by_default              | stays  | true | false
timeout_seconds              | back   | 30 | 40
trust_prefix                 | stays  | true | false
update.deadline_seconds      | back   | 30 | 40
update.max_parallel          | back   | 2 | 3
update.min_healthy           | back   | 1 | 2
update.on_failure            | back   | pause | revert
update.settle_seconds        | back   | 7 | 8
user                         | back   | a | b
working_dir                  | back   | /a | /b
";

/// The bundles of a Compose project's files are uploaded by `apply`, and never named by a user.
const UPLOADED: &str = "container.files";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    File,
    Flag,
    Update,
    /// A `PUT` by a client that knows nothing of overrides, such as the dashboard.
    Api,
}

struct Row {
    key: &'static str,
    rollback: &'static str,
    values: [Value; 2],
    needs: Value,
}

fn rows() -> Vec<Row> {
    let yaml = |text: &str| serde_saphyr::from_str::<Value>(text).unwrap();
    let row = |line: &'static str| {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let needs = match cells.get(4).copied().unwrap_or("{}") {
            "CONTAINER" => "{image: app, container: {project: shop}}",
            "JOB" => "{kind: job, schedule: {cron: '0 3 * * *'}}",
            other => other,
        };
        let mut needs = yaml(needs);
        crate::project::spec::forms::normalize(&mut needs).unwrap();
        Row {
            key: cells[0],
            rollback: cells[1],
            values: [yaml(cells[2]), yaml(cells[3])],
            needs,
        }
    };
    SETTINGS.trim().lines().map(row).collect()
}

impl Row {
    fn value_in(&self, spec: &AgentSpec) -> Value {
        let pointer = format!("/{}", self.key.replacen('.', "/", 1));
        json!(spec).pointer(&pointer).cloned().unwrap_or_default()
    }

    /// A deployed agent whose file has the value, or else does not mention the setting.
    fn deployed(&self, value: Option<&Value>) -> Cluster {
        let mut cluster = Cluster::new(&self.needs);
        if let Some(value) = value {
            merge(&mut cluster.file, &nested(self.key, value.clone()));
        }
        cluster.deploy(&[]);
        cluster
    }

    /// Sets the value in one generation, together with new code.
    fn set(&self, cluster: &mut Cluster, way: Way, value: &Value) {
        let patch = nested(self.key, value.clone());
        let set = format!("{}={value}", self.key);
        let code = format!("CODE={}", cluster.generation());
        match way {
            Way::File => {
                merge(&mut cluster.file, &patch);
                cluster.edit_code();
                cluster.deploy(&[]);
            }
            Way::Flag => cluster.deploy(&["--set", &set, "--env", &code]),
            Way::Update => cluster.update(&["--set", &set, "--env", &code]),
            Way::Api => {
                let mut spec = json!(cluster.spec());
                let rest = json!({"env": {"CODE": code}, "last_deploy": null});
                [patch, rest].iter().for_each(|patch| merge(&mut spec, patch));
                cluster.store(serde_json::from_value(spec).unwrap());
            }
        }
    }

    fn expect(&self, cluster: &Cluster, value: &Value, when: &str) {
        let mut whole = Cluster::new(&self.needs).file;
        merge(&mut whole, &nested(self.key, value.clone()));
        let expected = self.value_in(&serde_json::from_value(whole).unwrap());
        assert_eq!(self.value_in(&cluster.spec()), expected, "`{}` {when}", self.key);
    }
}

/// Whether a failed rollout to this spec is reverted. A job has no rollout.
fn reverts(spec: &AgentSpec) -> bool {
    !spec.is_job() && json!(spec.update)["on_failure"] != "pause"
}

/// Runs a check for each setting, way and direction of a change, and reports all settings that fail it.
fn for_each_change(check: fn(&Row, Way, &Value, &Value)) {
    let mut failed = Vec::new();
    for row in rows() {
        let [first, second] = &row.values;
        let passes = std::panic::catch_unwind(|| {
            for way in [Way::File, Way::Flag, Way::Update, Way::Api] {
                check(&row, way, first, second);
                check(&row, way, second, first);
            }
        });
        failed.extend(passes.is_err().then_some(row.key));
    }
    assert!(failed.is_empty(), "{failed:?}");
}

#[test]
fn a_value_survives_later_deployments_and_their_rollbacks_and_reverts() {
    for_each_change(|row, way, old, new| {
        let mut cluster = row.deployed(Some(old));
        row.expect(&cluster, old, "is deployed from the file");
        row.set(&mut cluster, way, new);
        row.expect(&cluster, new, &format!("is set by {way:?}"));
        let generation = cluster.generation();
        cluster.deploy(&[]);
        assert_eq!(
            cluster.generation(),
            generation,
            "`{}` by {way:?}: the same file",
            row.key
        );
        cluster.edit_code();
        cluster.deploy(&[]);
        row.expect(&cluster, new, &format!("by {way:?} survives a deployment"));
        cluster.edit(AgentEdit::Rollback(Some(generation)));
        cluster.deploy(&[]);
        row.expect(&cluster, new, &format!("by {way:?} survives a rollback"));
        if reverts(&cluster.spec()) {
            cluster.fail_rollout();
            row.expect(&cluster, new, &format!("by {way:?} survives a revert"));
            cluster.deploy(&[]);
            row.expect(
                &cluster,
                new,
                &format!("by {way:?} survives a deployment after a revert"),
            );
        }
        if way != Way::File {
            cluster.deploy(&["--unset", row.key]);
            row.expect(&cluster, old, &format!("by {way:?} is unset"));
        }
    });
}

#[test]
fn a_later_edit_of_the_file_wins() {
    for_each_change(|row, way, old, new| {
        let mut cluster = row.deployed(None);
        row.set(&mut cluster, way, old);
        cluster.deploy(&[]);
        row.expect(
            &cluster,
            old,
            &format!("by {way:?} stays although the file omits it"),
        );
        let file = cluster.file.clone();
        merge(&mut cluster.file, &nested(row.key, new.clone()));
        let is_edited = cluster.file != file;
        cluster.deploy(&[]);
        // Entries of a list are settings of their own, so the file's are added to the others.
        if is_edited && !crate::project::spec::settings::LISTS.contains(&row.key) {
            row.expect(&cluster, new, &format!("by {way:?} gives way to the file"));
        }
    });
}

#[test]
fn undoing_a_change_restores_the_value_but_never_widens_access() {
    for_each_change(|row, way, old, new| {
        let expected = match row.rollback {
            "back" => old,
            "stays" => new,
            "narrow" => &row.values[1],
            other => panic!("`{other}` is no decision"),
        };
        for is_revert in [false, true] {
            let mut cluster = row.deployed(Some(old));
            let file = cluster.file.clone();
            row.set(&mut cluster, way, new);
            if !is_revert {
                cluster.edit(AgentEdit::Rollback(None));
            } else if row.key == "publish" && new == &row.values[1] {
                // A revert must not open the port again, and would keep it closed for the healthy replicas. So the rollout pauses.
                assert!(!cluster.try_revert());
                row.expect(&cluster, expected, "has failed to roll out");
                continue;
            } else if reverts(&cluster.spec()) {
                cluster.fail_rollout();
            } else {
                continue;
            }
            let when = format!("by {way:?}, from {old} to {new}, is undone (revert: {is_revert})");
            row.expect(&cluster, expected, &when);
            cluster.file = file;
            cluster.deploy(&[]);
            row.expect(
                &cluster,
                expected,
                &format!("{when}, and the first file is deployed again"),
            );
        }
    });
}

/// The fields of a table's schema. A list or a map has none.
fn fields<'a>(schema: &'a Value, named: &'a BTreeMap<String, Value>) -> Vec<(&'a String, &'a Value)> {
    if let Some(reference) = schema["$ref"].as_str() {
        return fields(&named[reference.rsplit('/').next().unwrap()], named);
    }
    let choices = schema["oneOf"].as_array().into_iter().flatten();
    let own = schema["properties"].as_object().into_iter().flatten();
    own.chain(choices.flat_map(|choice| fields(choice, named)))
        .collect()
}

#[test]
fn every_setting_of_the_schema_has_a_row() {
    let mut schemas = Vec::new();
    AgentSpec::schemas(&mut schemas);
    let named = BTreeMap::from_iter(schemas.into_iter().map(|(name, schema)| (name, json!(schema))));
    let root = json!(AgentSpec::schema());
    let mut settings = BTreeSet::new();
    for (field, schema) in fields(&root, &named) {
        let inner = fields(schema, &named);
        if !NOT_SETTINGS.contains(&field.as_str()) {
            settings.extend(inner.iter().map(|(inner, _)| format!("{field}.{inner}")));
            settings.extend(inner.is_empty().then(|| field.clone()));
        }
    }
    let of_map = |key: &'static str| match key.split_once('.') {
        Some((map @ ("env" | "labels"), _)) => map,
        _ => key,
    };
    let decided = rows().into_iter().map(|row| of_map(row.key)).chain([UPLOADED]);
    let decided = BTreeSet::from_iter(decided.map(str::to_owned));
    let differing = Vec::from_iter(settings.symmetric_difference(&decided));
    assert!(
        differing.is_empty(),
        "these lack a row in SETTINGS, or no longer exist: {differing:?}"
    );
}
