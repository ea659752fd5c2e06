//! Every field of an agent's spec has a decision for scoped tokens: a foreign value that is rejected, or a reason why none exists.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use utoipa::{PartialSchema, ToSchema};

use super::fixture::{assert_rejected, bundle_id, deploying, putting_secret, scope, spec_with, updating};
use crate::{
    command::{AgentEdit, ClusterCommand, PoolCommand},
    tests::{migration_fixture::changing, *},
};

/// Fields that cannot reach another namespace, with the reason.
const HARMLESS: &[(&str, &str)] = &[
    (
        "files.keep files.home files.exclude files.exclude_volumes files.move_after_seconds files.prefer files.logs \
         sync sync_by_default",
        "it saves and moves only what the agent can write to",
    ),
    (
        "command args env working_dir clean_env local_api output kind restart on_disconnect stop_grace_seconds stop_signal \
         timeout_seconds progress_seconds drain_seconds sleep_after_seconds configs.env configs.on_change secrets.env \
         secrets.on_change bundles.git_commit bundles.writable bundles.released bundles.kept_files image_upload.released",
        "it configures the agent's own process, which runs as its own user",
    ),
    (
        "health.kind health.command health.port health.path health.interval_seconds health.timeout_seconds health.failures \
         health.grace_seconds",
        "a check reaches nothing that the process cannot reach",
    ),
    (
        "update.max_parallel update.min_healthy update.settle_seconds update.deadline_seconds update.on_failure handover \
         rebalance preemptible schedule.cron schedule.timezone schedule.missed schedule.overlap autoscale.min autoscale.target \
         at_most_once depends_on.until retry.first_delay_seconds retry.max_delay_seconds retry.timer_seconds retry.message_seconds \
         retry.ordered_seconds retry.request_seconds",
        "it decides when the agent's own replicas run and its own messages are retried",
    ),
    (
        "last_deploy.file last_deploy.deployed last_deploy.overrides last_deploy.options",
        "the managers only store it",
    ),
    (
        "labels trust_prefix",
        "they grant nothing beyond the agent's name prefix",
    ),
    (
        "constraints strategy spread affinity.by anti_affinity.by",
        "it restricts only this agent, among the containers that its namespace may use",
    ),
    (
        "ports resources.gpus",
        "it takes what is free in a container that the namespace may use, and displaces no other agent",
    ),
    (
        "replicas resources.cpu_millis resources.memory_bytes checkpoint.keep checkpoint.keep_seconds checkpoint.every_seconds \
         checkpoint.signal checkpoint.directory checkpoint.history keyed keys.max_keys keys.max_bytes keys.max_timers keys.max_backlog \
         keys.expire_seconds mailbox.ack_seconds mailbox.max_attempts mailbox.max_messages mailbox.max_bytes",
        "it concerns the agent's own resources and data, which count against the namespace's quota",
    ),
    (
        "expose.protocol expose.origins expose.id_header expose.timeout_seconds expose.affinity expose.adds_prefix \
         expose.raw_body expose.signature.scheme expose.signature.header",
        "it configures calls to the agent's own name",
    ),
    (
        "expose.auth",
        "the gateway's policy decides which agents may be public",
    ),
    (
        "container.aliases container.hostname container.extra_hosts container.keeps_image_volumes container.shm_bytes \
         container.kept_paths files.image container.mounts.target container.mounts.read_only container.mounts.exclusive",
        "it applies in the agent's own container, and to networks and volumes of its namespace",
    ),
    (
        "links.port links.local_port links.name",
        "it selects among the declared ports of an agent that the namespace may reach, and only the replica can use the link",
    ),
    (
        "publish",
        "it needs a grant of the image policy, and opens only the agent's own listeners",
    ),
    (
        "container.as_image_user container.user container.publish.port container.publish.host_port container.publish.host_ip \
         container.publish.udp",
        "it needs a grant of the image policy, and concerns only the agent's own container",
    ),
];

/// For each other field, a spec that an admin may deploy as `shop-web` and a scoped token may not, and the words of the rejection.
fn foreign_values() -> Vec<(&'static str, Value, &'static str)> {
    let (foreign, own, unknown) = (bundle_id(1), bundle_id(2), "does not have bundle");
    let webhook = |signature: Value| json!({"expose": {"protocol": "webhook", "signature": signature}});
    let upload = |image: &str, digest: Option<String>, upload: Value| json!({"image": format!("upload.invalid/{image}"), "image_digest": digest, "image_upload": upload});
    let own_upload = || json!({"config": own, "layers": []});
    let service = |field: &str, value: Value| {
        let mut spec = json!({"image": "app:1", "container": {"project": "shop"}});
        spec["container"][field] = value;
        spec
    };
    let mount = |mut fields: Value| {
        fields["target"] = json!("/data");
        service("mounts", json!([fields]))
    };
    let mut secret_file = service("secrets", json!({"/run/secrets/key": "bank-key"}));
    secret_file["secrets"] = json!([{"name": "bank-key"}]);
    vec![
        ("user", json!({"user": "root"}), "update shop --user root"),
        ("priority", json!({"priority": 7}), "update shop --max-priority 7"),
        (
            "configs.name",
            json!({"configs": [{"name": "bank-conf"}]}),
            "`configs`",
        ),
        (
            "secrets.name",
            json!({"secrets": [{"name": "bank-key"}]}),
            "`secrets`",
        ),
        (
            "secrets.name",
            json!({"secrets": [{"name": "shopper"}]}),
            "`secrets`",
        ),
        (
            "affinity.agent",
            json!({"affinity": [{"agent": "bank-web"}]}),
            "`affinity`",
        ),
        (
            "anti_affinity.agent",
            json!({"anti_affinity": [{"agent": AgentId(9)}]}),
            "`anti_affinity`",
        ),
        (
            "depends_on.agent",
            json!({"depends_on": [{"agent": "bank-web"}]}),
            "update shop --reach bank",
        ),
        (
            "depends_on.agent",
            json!({"depends_on": [{"agent": AgentId(9)}]}),
            "starts with `shop-`",
        ),
        (
            "links.agent",
            json!({"links": [{"agent": "bank-db"}]}),
            "update shop --reach bank",
        ),
        ("any_listener", json!({"any_listener": true}), "`any_listener`"),
        (
            "subscribe",
            json!({"subscribe": ["bank.>"]}),
            "update shop --reach bank",
        ),
        ("subscribe", json!({"subscribe": ["*.sold"]}), "`subscribe`"),
        (
            "subscribe",
            json!({"subscribe": ["cluster.>"]}),
            "--reach cluster",
        ),
        (
            "allow.send",
            json!({"allow": {"send": ["bank-*"]}}),
            "`allow.send`",
        ),
        (
            "allow.send",
            json!({"allow": {"send": ["shop*"]}}),
            "`allow.send`",
        ),
        (
            "allow.send",
            json!({"allow": {"send": ["bank@alice"]}}),
            "`allow.send`",
        ),
        (
            "allow.send",
            json!({"allow": {"send": ["inbox:bank"]}}),
            "`allow.send`",
        ),
        (
            "allow.send",
            json!({"allow": {"send": ["topic:>"]}}),
            "`allow.send`",
        ),
        (
            "allow.send",
            json!({"allow": {"send": ["container:shop-1"]}}),
            "`allow.send`",
        ),
        ("allow.send", json!({"allow": {"send": ["all"]}}), "`allow.send`"),
        ("allow.call", json!({"allow": {"call": ["*"]}}), "`allow.call`"),
        (
            "allow.read",
            json!({"allow": {"read": ["bank.sold"]}}),
            "`allow.read`",
        ),
        ("bundles.code", json!({"bundles": {"code": foreign}}), unknown),
        (
            "bundles.dependencies",
            json!({"bundles": {"code": own, "dependencies": foreign}}),
            unknown,
        ),
        (
            "bundles.parts",
            json!({"bundles": {"code": own, "writable": true, "parts": {"a": foreign}}}),
            unknown,
        ),
        (
            "image",
            upload("bank-web", Some(format!("sha256:{own}")), own_upload()),
            "`image`",
        ),
        (
            "image",
            json!({"image": format!("sha256:{foreign}")}),
            "the id of any image",
        ),
        ("image", json!({"image": "0123456789ab"}), "the id of any image"),
        (
            "image_digest",
            upload("shop-web", Some(format!("sha256:{foreign}")), own_upload()),
            "`image_digest`",
        ),
        (
            "image_upload.config",
            upload("shop-web", None, json!({"config": foreign, "layers": []})),
            unknown,
        ),
        (
            "image_upload.layers",
            upload("shop-web", None, json!({"config": own, "layers": [foreign]})),
            unknown,
        ),
        (
            "expose.hosts",
            json!({"expose": {"hosts": ["bank.example"]}}),
            "update shop --host bank.example",
        ),
        (
            "expose.signature.secret",
            webhook(json!({"secret": "bank-key"})),
            "`expose.signature.secret`",
        ),
        (
            "expose.signature.verify_token",
            webhook(json!({"scheme": "meta", "secret": "shop-key", "verify_token": "bank-key"})),
            "`expose.signature.verify_token`",
        ),
        (
            "container.project",
            service("project", json!("bank")),
            "`container.project`",
        ),
        (
            "container.networks",
            service("networks", json!(["bank-net"])),
            "`container.networks`",
        ),
        (
            "container.networks",
            service("networks", json!(["host"])),
            "`container.networks`",
        ),
        ("container.files", service("files", json!(foreign)), unknown),
        ("container.secrets", secret_file, "secrets` names `bank-key`"),
        (
            "container.privileged",
            service("privileged", json!(true)),
            "`container.privileged`",
        ),
        (
            "container.cap_add",
            service("cap_add", json!(["SYS_ADMIN"])),
            "`container.cap_add`",
        ),
        (
            "container.mounts.kind",
            mount(json!({"kind": "host", "source": "/var"})),
            "`container.mounts.kind`",
        ),
        (
            "container.mounts.source",
            mount(json!({"kind": "external", "source": "bank-data"})),
            "`container.mounts.source`",
        ),
        (
            "container.mounts.driver_opts",
            mount(json!({"kind": "volume", "source": "data", "driver_opts": {"device": "/var"}})),
            "`container.mounts.driver_opts`",
        ),
        (
            "container.mounts.seed",
            mount(json!({"kind": "volume", "source": "data", "seed": foreign})),
            unknown,
        ),
    ]
}

/// The properties of a schema, through references, lists, maps and alternatives.
fn properties<'a>(schema: &'a Value, named: &'a BTreeMap<String, Value>) -> Vec<(&'a String, &'a Value)> {
    let mut found: Vec<_> = schema["properties"].as_object().into_iter().flatten().collect();
    let mut inner = vec![&schema["items"], &schema["additionalProperties"]];
    for key in ["oneOf", "anyOf", "allOf"] {
        inner.extend(schema[key].as_array().into_iter().flatten());
    }
    if let Some(reference) = schema["$ref"].as_str() {
        inner.push(&named[reference.rsplit('/').next().unwrap()]);
    }
    for one in inner.into_iter().filter(|one| one.is_object()) {
        found.extend(properties(one, named));
    }
    found
}

/// The path of each field of the spec's schema that has no fields itself.
fn fields_of_the_schema() -> BTreeSet<String> {
    let mut schemas = Vec::new();
    <AgentSpec as ToSchema>::schemas(&mut schemas);
    let named: BTreeMap<String, Value> = schemas
        .into_iter()
        .map(|(name, one)| (name, json!(one)))
        .collect();
    let root = json!(<AgentSpec as PartialSchema>::schema());
    let (mut leaves, mut pending) = (BTreeSet::new(), vec![(String::new(), &root)]);
    while let Some((path, schema)) = pending.pop() {
        let fields = properties(schema, &named);
        if fields.is_empty() {
            leaves.insert(path.trim_start_matches('.').to_owned());
        }
        pending.extend(
            fields
                .into_iter()
                .map(|(name, one)| (format!("{path}.{name}"), one)),
        );
    }
    leaves
}

/// A cluster whose policies allow everything. `bank` has uploaded bundle 1, and `shop` bundle 2.
fn permissive() -> StateFixture {
    let mut bench = StateFixture::with_teams();
    let grants = ["image-user", "publish", "external", "host-paths", "privileges"];
    let images = json!({"engines": [], "max": 9, "allow": ["*"], "uploads": "allow", "grants": grants});
    bench.apply_each([
        Command::Pool(PoolCommand::SetImagePolicy {
            policy: serde_json::from_value(images).unwrap(),
            condition: Precondition::Any,
        }),
        Command::Cluster(ClusterCommand::SetGatewayPolicy {
            policy: serde_json::from_value(json!({"public": [], "hosts": ["*"]})).unwrap(),
            condition: Precondition::Any,
        }),
        putting_secret("shop-key"),
        putting_secret("bank-key"),
    ]);
    bench.append_in("bank", 1, 1, 0).unwrap();
    bench.append_in("shop", 2, 1, 0).unwrap();
    bench
}

#[test]
fn every_field_of_the_schema_has_a_decision() {
    // `a_foreign_object_is_rejected_exactly_as_one_that_does_not_exist` tests the name.
    let mut decided = BTreeSet::from(["name".to_owned()]);
    decided.extend(foreign_values().into_iter().map(|(field, ..)| field.to_owned()));
    for field in HARMLESS.iter().flat_map(|(fields, _)| fields.split_whitespace()) {
        assert!(decided.insert(field.to_owned()), "`{field}` has two decisions");
    }
    let fields = fields_of_the_schema();
    let differing: Vec<_> = fields.symmetric_difference(&decided).collect();
    assert!(
        differing.is_empty(),
        "these fields lack a decision, or no longer exist: {differing:?}"
    );
}

#[test]
fn a_foreign_value_is_rejected_in_a_deploy_an_update_and_a_rollback() {
    for (field, value, words) in foreign_values() {
        println!("{field}: {value}");
        spec_with("shop-web", value.clone()).check().unwrap();
        let mut bench = permissive();
        let deploy = deploying(1, "shop-web", value.clone());
        assert_rejected(bench.apply_in("shop", deploy.clone()), words);
        if words.contains("bundle") {
            // A namespace may use the bundles in its agents' history, so only an update can name a foreign one.
            bench.apply(deploying(1, "shop-web", json!({}))).unwrap();
            let update = updating(1, "shop-web", value);
            assert_rejected(bench.apply_in("shop", update.clone()), words);
            bench.apply(update).unwrap();
            continue;
        }
        bench.apply_each([deploy, updating(1, "shop-web", json!({}))]);
        for command in [
            updating(1, "shop-web", value),
            changing(1, AgentEdit::Rollback(Some(1))),
            changing(1, AgentEdit::RollbackWithData(Some(1))),
        ] {
            assert_rejected(bench.apply_in("shop", command), words);
        }
    }
}

#[test]
fn the_settings_of_a_namespace_allow_what_the_rejections_name() {
    let mut bench = permissive();
    let settings = json!({"hosts": ["*.example"], "users": ["app"], "max_priority": 7, "reach": ["bank"]});
    bench.put_namespace("shop", settings).unwrap();
    let fields = json!({
        "user": "app", "priority": 7, "expose": {"hosts": ["shop.example"]}, "subscribe": ["bank.>", "shop-eu.*"],
        "allow": {"send": ["bank-*", "inbox:shop"], "call": ["bank"], "read": ["bank.sold"]},
        "depends_on": [{"agent": "bank-web"}], "secrets": [{"name": "shop-key"}], "bundles": {"code": bundle_id(2)},
    });
    bench.apply_in("shop", deploying(1, "shop-web", fields)).unwrap();
    let secret = deploying(2, "shop-db", json!({"secrets": [{"name": "bank-key"}]}));
    assert_rejected(bench.apply_in("shop", secret), "`secrets`");

    let host = json!({"expose": {"hosts": ["www.example"]}});
    bench.apply(deploying(3, "bank-web", host.clone())).unwrap();
    let taken = bench
        .apply_in("shop", deploying(4, "shop-www", host))
        .unwrap_err()
        .to_string();
    assert!(taken.contains("belongs to") && !taken.contains("bank"), "{taken}");
}

#[test]
fn a_value_from_an_admin_stays_unless_new_code_could_misuse_it() {
    let safe = json!({
        "priority": 7, "expose": {"hosts": ["shop.example"]}, "subscribe": ["bank.>"], "allow": {"call": ["bank"]},
        "depends_on": [{"agent": "bank-web"}], "affinity": [{"agent": "bank-web"}],
    });
    let (secret, user) = (
        json!({"secrets": [{"name": "bank-key"}]}),
        json!({"user": "root"}),
    );
    for (mut fields, is_safe) in [(safe, true), (secret, false), (user, false)] {
        let mut bench = permissive();
        bench.apply(deploying(1, "shop-web", fields.clone())).unwrap();
        let exec = bench
            .state
            .check_exec(&scope("shop"), &spec_with("shop-web", fields.clone()));
        assert_eq!(exec.is_ok(), is_safe, "{fields}");
        fields["labels"] = json!({"tier": "web"});
        bench
            .apply_in("shop", updating(1, "shop-web", fields.clone()))
            .unwrap();
        bench.apply_in("shop", changing(1, AgentEdit::Scale(2))).unwrap();
        fields["command"] = json!("env");
        let result = bench.apply_in("shop", updating(1, "shop-web", fields));
        assert_eq!(result.is_ok(), is_safe, "{result:?}");
    }
}
