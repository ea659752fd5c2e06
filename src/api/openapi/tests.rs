//! Tests the properties of the OpenAPI document that generated clients rely on.

use std::{collections::BTreeSet, path::Path, process::Command};

use serde_json::{Value, json};

use crate::{http::Code, model::AgentSpec};

fn description() -> Value {
    let (_, description) = super::super::routes().split_for_parts();
    serde_json::from_str(&super::document(description)).unwrap()
}

/// Every operation with its method and path.
fn operations(description: &Value) -> Vec<(String, &Value)> {
    let mut found = Vec::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            if ["get", "put", "post", "delete", "patch"].contains(&method.as_str()) {
                found.push((format!("{method} {path}"), operation));
            }
        }
    }
    assert!(found.len() > 40, "the operations were not found");
    found
}

/// What a schema is, behind its references.
fn behind<'a>(description: &'a Value, schema: &'a Value) -> &'a Value {
    match schema["$ref"].as_str() {
        Some(reference) => {
            let at = reference.strip_prefix('#').unwrap();
            let named = description.pointer(at);
            behind(
                description,
                named.unwrap_or_else(|| panic!("{reference} is not there")),
            )
        }
        None => schema,
    }
}

#[test]
fn every_operation_has_an_id_of_its_own() {
    let description = description();
    assert!(description["openapi"].as_str().unwrap().starts_with("3.1"));
    let mut ids = BTreeSet::new();
    for (place, operation) in operations(&description) {
        let id = operation["operationId"].as_str().unwrap();
        let word = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
        let named = id
            .split_once('.')
            .is_some_and(|(noun, verb)| word(noun) && word(verb));
        assert!(named, "{place}: `{id}` is not of the form `agents.list`");
        assert!(ids.insert(id), "{place}: `{id}` is there twice");
    }
    for stays in [
        "agents.list",
        "agents.deploy",
        "configs.put",
        "containers.register",
    ] {
        assert!(ids.contains(stays), "{stays}");
    }
}

#[test]
fn scoped_operations_exist_and_need_no_admin() {
    let description = description();
    let all = operations(&description);
    for id in super::namespaces::scoped_operations() {
        let found = all.iter().find(|(_, operation)| operation["operationId"] == id);
        let (_, operation) = found.unwrap_or_else(|| panic!("there is no operation `{id}`"));
        assert_eq!(operation["x-namespaces"], true, "{id}");
        // A namespace's operators manage its caller tokens. In the whole cluster, only admins manage tokens.
        let is_for_tokens = ["gateway.create_token", "tokens.list", "tokens.revoke"].contains(&id);
        assert_eq!(
            operation["security"][0]["token"][0] == "admin",
            is_for_tokens,
            "{id}"
        );
    }
}

fn is_open(operation: &Value) -> bool {
    operation["security"] == json!([{}])
}

/// Who may make which call, as a table.
fn roles(description: &Value) -> String {
    let mut rows = BTreeSet::new();
    for (place, operation) in operations(description) {
        let roles = ["agent", "viewer", "operator", "admin"];
        let id = operation["operationId"].as_str().unwrap();
        let cells = if is_open(operation) {
            roles.map(|_| "anybody")
        } else {
            let least = operation["security"][0]["token"][0].as_str().unwrap();
            let least = roles.iter().position(|role| *role == least).unwrap();
            [0, 1, 2, 3].map(|role| if role >= least { "yes" } else { "no" })
        };
        let (method, path) = place.split_once(' ').unwrap();
        let call = format!("`{id}` | `{} {path}`", method.to_uppercase());
        let scoped = match operation["x-namespaces"] == true {
            true => "yes",
            false if is_open(operation) => "anybody",
            false => "no",
        };
        rows.insert(format!("| {call} | {} | {scoped} |\n", cells.join(" | ")));
    }
    let head = "| operation | call | agent | viewer | operator | admin | in a namespace |\n|---|---|---|---|---|---|---|\n";
    head.to_owned() + &rows.into_iter().collect::<String>()
}

/// `tests/api/access/roles.rs` makes each of the calls with each role.
#[test]
fn the_page_about_roles_says_what_the_description_says() {
    const TABLE: &str = "<!-- from the API's description, by QUORATE_GOLDEN=write -->\n";
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/roles.md");
    let text = std::fs::read_to_string(&page).unwrap();
    let (before, _) = text.split_once(TABLE).unwrap();
    let expected = format!("{before}{TABLE}\n{}", roles(&description()));
    if std::env::var("QUORATE_GOLDEN").is_ok_and(|mode| mode == "write") {
        std::fs::write(&page, &expected).unwrap();
    } else {
        assert!(
            text == expected,
            "run this test with QUORATE_GOLDEN=write: {expected}"
        );
    }
}

/// Nobody could say who had put a config or revoked a token.
#[test]
fn every_change_has_a_name_for_the_audit() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    let of_commands = ["operation", "namespace", "sso"]
        .map(|file| read(&src.join(format!("model/command/access/{file}.rs"))))
        .concat();
    let mut known: BTreeSet<&str> = of_commands.split('"').skip(1).step_by(2).collect();
    let (mut code, mut paths) = (Vec::new(), vec![src.join("api")]);
    while let Some(path) = paths.pop() {
        match std::fs::read_dir(&path) {
            Ok(entries) => paths.extend(entries.map(|entry| entry.unwrap().path())),
            Err(_) => code.push(read(&path)),
        }
    }
    for notes in ["app.note_request(&call, \"", "asked.note(&app, \""] {
        let noted = code.iter().flat_map(|code| code.split(notes).skip(1));
        known.extend(noted.filter_map(|rest| rest.split('"').next()));
    }
    let description = description();
    let changes = operations(&description)
        .into_iter()
        .filter_map(|(place, operation)| {
            let id = operation["operationId"].as_str().unwrap();
            // An echo and a dry run change nothing.
            let changes = !place.starts_with("get ") && !["containers.echo", "agents.dry_run"].contains(&id);
            // Each message names its sender, and there are too many for the audit.
            let is_message = place.contains("/hub/")
                && place.starts_with("post ")
                && !id.starts_with("dead_letters.")
                && id != "mailboxes.purge";
            // Signing in changes nothing in the cluster, and must work without a quorum.
            let changes = changes && !is_message && !id.starts_with("sign_in.");
            let enters = [".exec", ".proxy", ".port_forward"]
                .iter()
                .any(|verb| id.ends_with(verb));
            (changes || enters).then_some(id)
        });
    let changes: BTreeSet<&str> = changes.collect();
    assert_eq!(
        known, changes,
        "in command/access/operation.rs or noted by `note_request`, and in the API"
    );
}

/// What a generated client did not know came as an error of its own making.
#[test]
fn every_refusal_is_described_with_its_code() {
    let description = description();
    for (place, operation) in operations(&description) {
        let refusals = operation["responses"].as_object().unwrap();
        for (status, answer) in refusals.iter().filter(|(status, _)| status.as_str() >= "400") {
            let codes = answer["x-codes"].as_array().into_iter().flatten();
            let codes: Vec<_> = codes.map(|code| code.as_str().unwrap()).collect();
            let known = |code: &&str| {
                let code = Code::ALL.iter().find(|known| known.as_str() == *code);
                code.is_some_and(|code| code.status().as_str() == status)
            };
            // What has no token has no problems either.
            assert!(
                is_open(operation) || !codes.is_empty() && codes.iter().all(known),
                "{place}: {status} {codes:?}"
            );
        }
        let shows = |status: &str, code: &str| {
            let codes = refusals
                .get(status)
                .and_then(|answer| answer["x-codes"].as_array());
            codes.is_some_and(|codes| codes.iter().any(|known| known == code))
        };
        if !is_open(operation) {
            assert!(
                shows("401", "unauthenticated") && shows("429", "rate_limited"),
                "{place}"
            );
        }
    }
}

/// Adds the places in a schema that say no more than "an object".
fn bare(description: &Value, schema: &Value, place: &str, found: &mut Vec<String>) {
    let schema = behind(description, schema);
    if schema["type"] == "object" {
        let said = ["properties", "additionalProperties"].map(|key| schema.get(key).is_some());
        if said == [false, false] {
            found.push(place.to_owned());
        }
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        bare(description, field, &format!("{place}.{name}"), found);
    }
    for key in ["items", "additionalProperties"] {
        if let Some(inner) = schema.get(key) {
            bare(description, inner, &format!("{place}[]"), found);
        }
    }
    for key in ["oneOf", "anyOf", "allOf"] {
        for one in schema[key].as_array().into_iter().flatten() {
            bare(description, one, place, found);
        }
    }
}

#[test]
fn every_body_that_is_sent_says_what_is_in_it() {
    let description = description();
    let (mut bodies, mut found) = (0, Vec::new());
    for (place, operation) in operations(&description) {
        if let Some(body) = operation["requestBody"]["content"].get("application/json") {
            bodies += 1;
            bare(&description, &body["schema"], &place, &mut found);
            assert!(
                body["example"].is_object(),
                "{place}: add an example to examples.rs"
            );
        }
    }
    assert!(bodies > 10, "the bodies were not found");
    assert!(found.is_empty(), "only `object`: {found:?}");
}

#[test]
fn a_spec_is_described_as_it_is_read() {
    let description = description();
    let schema = |name: &str| {
        let schema = description.pointer(&format!("/components/schemas/{name}"));
        schema.unwrap_or_else(|| panic!("there is no `{name}`"))
    };
    let spec = schema("AgentSpec");
    assert_eq!(spec["required"], json!(["name"]));
    assert_eq!(spec["additionalProperties"], json!(false));
    assert_eq!(
        behind(&description, &spec["properties"]["restart"])["enum"],
        json!(["always", "on_failure", "never"])
    );
    let grace = &spec["properties"]["stop_grace_seconds"];
    assert_eq!((&grace["default"], &grace["maximum"]), (&json!(10), &json!(3600)));
    assert_eq!(schema("Name")["maxLength"], 63);
    assert_eq!(schema("AgentId")["pattern"], "^a-[a-z2-7]{12}[acegikmoqsuwy246]$");
    // An alias of a number is described as that number, not under the number's name: say `value_type = u64`.
    let numbers = ["u64", "u32", "usize"];
    assert!(
        numbers
            .iter()
            .all(|name| description["components"]["schemas"].get(name).is_none())
    );

    // The bounds are those that specs are checked with.
    let bound = |field: &str, key: &str| spec["properties"][field][key].as_u64().unwrap() as usize;
    let refused = |change: &dyn Fn(&mut AgentSpec, usize)| {
        let sizes = [0, 1].map(|more| {
            let mut spec: AgentSpec = serde_json::from_value(json!({"name": "a", "command": "x"})).unwrap();
            change(&mut spec, more);
            spec.check().is_err()
        });
        assert_eq!(sizes, [false, true]);
    };
    refused(&|spec, more| spec.command = "x".repeat(bound("command", "maxLength") + more));
    refused(&|spec, more| spec.args = vec![String::new(); bound("args", "maxItems") + more]);
    refused(&|spec, more| spec.working_dir = Some("x".repeat(bound("working_dir", "maxLength") + more)));
    refused(&|spec, more| spec.user = Some("x".repeat(bound("user", "maxLength") + more)));
    refused(&|spec, more| spec.replicas = (bound("replicas", "maximum") + more) as u32);
    refused(&|spec, more| spec.stop_grace_seconds = (bound("stop_grace_seconds", "maximum") + more) as u64);
}

#[test]
fn lists_refer_to_what_is_in_them() {
    let description = description();
    for (name, schema) in description["components"]["schemas"].as_object().unwrap() {
        if let Some(item) = name.strip_prefix("List_") {
            let expected = format!("#/components/schemas/{item}");
            assert_eq!(schema["properties"]["items"]["items"]["$ref"], expected);
        }
    }
}

#[test]
#[ignore = "make test-system: needs openapi-spec-validator"]
fn the_description_is_valid_openapi() {
    let judge = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/openapi/bin/openapi-spec-validator");
    assert!(judge.exists(), "{} is missing: run `make tools`", judge.display());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, description().to_string()).unwrap();
    let judged = Command::new(judge).arg(file.path()).output().unwrap();
    let said = String::from_utf8_lossy(&judged.stdout);
    assert!(
        judged.status.success(),
        "{said}{}",
        String::from_utf8_lossy(&judged.stderr)
    );
}
