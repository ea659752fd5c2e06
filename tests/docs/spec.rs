//! Generates `docs/reference/spec.md` from the OpenAPI schema of [`AgentSpec`].
//!
//! The schema has the fields, their types, bounds and descriptions. It lacks most defaults, so those come from parsing a
//! spec that sets only the required fields. It also lacks the descriptions of enum values, which come from the source.

use std::{collections::BTreeMap, fs};

use quorate_model::AgentSpec;
use serde_json::{Value, json};
use utoipa::{PartialSchema, ToSchema};

use crate::{
    anchor, files,
    reference::{check_page, root, row},
};

const INTRODUCTION: &str = "\
# Spec reference

This page lists every field of an agent's spec; [Agents](../agents.md) explains how to use them. Only `name` and either
`command` or `image` are required. An unknown field is an error. The defaults in `checkpoint`, `keys`, `mailbox` and `update`
also apply if that table is unset.

These are the names and types of the API. A [spec file](spec-files.md) may also use units, as in `stop_grace = \"30s\"`, and
other short forms. `quorate deploy` has [additional keys](../deploy.md#the-project-file) and [other defaults](projects.md#defaults).
";

const FIELD_TABLE: &str = "| Field | Type | Default | Description |\n|---|---|---|---|\n";

/// A spec that has every nested table, each with only its required fields.
fn minimal_spec() -> Value {
    json!({
        "name": "a", "configs": [{"name": "a"}], "health": {"kind": "ready"}, "affinity": [{}],
        "update": {}, "checkpoint": {}, "allow": {}, "mailbox": {}, "keys": {}, "autoscale": {}, "retry": {},
        "bundles": {"code": "0".repeat(64)}, "schedule": {"cron": "* * * * *"},
        "expose": {"signature": {"secret": "a"}}, "image_upload": {"config": "0".repeat(64), "layers": []},
        "container": {"project": "a", "publish": [{"port": 1}], "mounts": [{"kind": "tmpfs", "target": "/a"}]},
        "depends_on": [{"agent": "b"}], "links": [{"agent": "b"}], "files": {}, "last_deploy": {},
    })
}

/// Parses a spec and serializes it again, which fills in the defaults.
fn with_defaults(spec: Value) -> Value {
    serde_json::to_value(serde_json::from_value::<AgentSpec>(spec).unwrap()).unwrap()
}

/// Joins the lines of a schema's description.
fn description(schema: &Value) -> Option<String> {
    Some(schema["description"].as_str()?.replace('\n', " "))
}

/// Returns the schema of an optional field's value. An `Option<T>` is described as one of null and `T`.
fn without_null(schema: &Value) -> &Value {
    let mut choices = schema["oneOf"].as_array().into_iter().flatten();
    choices.find(|choice| choice["type"] != "null").unwrap_or(schema)
}

/// Returns the doc comment of each variant of an enum in `src/model`, in order.
fn variant_descriptions(name: &str) -> Vec<String> {
    let start = format!("\npub enum {name} {{\n");
    let mut sources = files(&root().join("src/model"), &["rs"]).into_iter();
    let body = sources
        .find_map(|path| Some(fs::read_to_string(path).unwrap().split_once(&start)?.1.to_owned()))
        .unwrap_or_else(|| panic!("src/model has no enum {name}"));
    let (mut descriptions, mut comment) = (Vec::new(), Vec::new());
    for line in body.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            comment.push(text);
        } else if line.starts_with(char::is_uppercase) {
            descriptions.push(comment.join(" "));
            comment.clear();
        }
    }
    descriptions
}

/// Writes the page: one section for the spec, and one for each table and enum that it refers to.
struct Generator {
    /// All schemas that the spec refers to, by name.
    schemas: BTreeMap<String, Value>,
    /// The path of the first field that has each table or enum as its type. It is the heading of that type's section.
    paths: BTreeMap<String, String>,
    /// The names of the schemas whose sections are still to be written.
    pending: Vec<String>,
    page: String,
}

impl Generator {
    fn new() -> Self {
        let mut schemas = Vec::new();
        AgentSpec::schemas(&mut schemas);
        let schemas = schemas.into_iter().map(|(name, schema)| (name, json!(schema)));
        Self {
            schemas: schemas.collect(),
            paths: BTreeMap::new(),
            pending: Vec::new(),
            page: INTRODUCTION.to_owned(),
        }
    }

    /// Describes the type of the field at `path`, with its bounds.
    fn type_of(&mut self, schema: &Value, path: &str) -> String {
        let schema = without_null(schema);
        if let Some(reference) = schema["$ref"].as_str() {
            return self.named_type(reference.rsplit('/').next().unwrap(), path);
        }
        // A nullable type is a list such as `["string", "null"]`.
        let kind = schema["type"].as_str().or(schema["type"][0].as_str()).unwrap();
        let at_most = |keyword: &str, unit: &str| match &schema[keyword] {
            Value::Null => String::new(),
            limit => format!(" (up to {limit}{unit})"),
        };
        match kind {
            "array" => {
                let item = self.type_of(&schema["items"], path);
                format!("list{} of {item}", at_most("maxItems", ""))
            }
            "object" => format!("map of strings{}", at_most("maxProperties", " entries")),
            "string" => format!("string{}", at_most("maxLength", " characters")),
            "integer" if !schema["maximum"].is_null() => {
                format!("integer ({} to {})", schema["minimum"], schema["maximum"])
            }
            other => other.to_owned(),
        }
    }

    /// Describes a named type. A table or an enum gets a section, and the description links to it.
    fn named_type(&mut self, name: &str, path: &str) -> String {
        let schema = self.schemas[name].clone();
        let kind = match (&schema["properties"], &schema["enum"]) {
            (Value::Object(_), _) => "table",
            (_, Value::Array(_)) => "enum",
            _ => return self.type_of(&schema, path),
        };
        let heading = self.paths.entry(name.to_owned()).or_insert_with(|| {
            self.pending.push(name.to_owned());
            path.to_owned()
        });
        format!("[{kind}](#{})", anchor(heading))
    }

    /// Returns the description of a field, followed by that of its items if they are patterns with a syntax of their own.
    fn field_description(&self, field: &Value) -> Option<String> {
        let own = description(field).or_else(|| description(without_null(field)))?;
        let item = field["items"]["$ref"]
            .as_str()
            .and_then(|path| path.rsplit('/').next());
        let item = item
            .map(|name| &self.schemas[name])
            .filter(|item| item["type"] == "string");
        Some(match item.and_then(description) {
            Some(syntax) => format!("{own} {syntax}"),
            None => own,
        })
    }

    /// Appends the fields of a table, whose paths start with `prefix` and whose default values are in `defaults`.
    fn append_fields(&mut self, table: &Value, prefix: &str, defaults: &Value) {
        assert!(defaults.is_object(), "add `{prefix}` to `minimal_spec`");
        self.page.push_str(FIELD_TABLE);
        let required = table["required"].as_array().cloned().unwrap_or_default();
        for (name, field) in table["properties"].as_object().unwrap() {
            let path = format!("{prefix}{name}");
            let kind = self.type_of(field, &path);
            let default = match &defaults[name] {
                _ if required.contains(&json!(name)) => "required".to_owned(),
                // `false` and 0 are not serialized in fields that earlier releases do not know.
                Value::Null if field["type"] == "boolean" => "`false`".to_owned(),
                Value::Null if field["type"] == "integer" => "`0`".to_owned(),
                Value::Null | Value::Object(_) => "unset".to_owned(),
                value => format!("`{value}`"),
            };
            let about = self.field_description(field);
            let about = about.unwrap_or_else(|| panic!("`{path}` needs a doc comment"));
            self.page
                .push_str(&row(&[&format!("`{name}`"), &kind, &default, &about]));
        }
    }

    /// Appends the values of an enum.
    fn append_values(&mut self, name: &str, values: &[Value]) {
        let descriptions = variant_descriptions(name);
        assert_eq!(descriptions.len(), values.len(), "the variants of {name}");
        self.page.push_str("| Value | Description |\n|---|---|\n");
        for (value, about) in values.iter().zip(descriptions) {
            self.page
                .push_str(&row(&[&format!("`{}`", value.as_str().unwrap()), &about]));
        }
    }

    /// Appends the sections of the pending types, each followed by those of the types that it introduces.
    fn append_pending(&mut self, defaults: &Value, level: &str) {
        for name in std::mem::take(&mut self.pending) {
            let (schema, path) = (self.schemas[&name].clone(), self.paths[&name].clone());
            let about = description(&schema).unwrap();
            self.page.push_str(&format!("\n{level} `{path}`\n\n{about}\n\n"));
            if let Some(values) = schema["enum"].as_array() {
                self.append_values(&name, values);
                continue;
            }
            let table = path.split('.').fold(defaults, |table, field| &table[field]);
            self.append_fields(&schema, &format!("{path}."), table.get(0).unwrap_or(table));
            self.append_pending(defaults, &format!("{level}#"));
        }
    }
}

#[test]
fn the_spec_reference_is_up_to_date() {
    let mut generator = Generator::new();
    generator.page.push_str("\n## Fields\n\n");
    let defaults = with_defaults(json!({"name": "a"}));
    generator.append_fields(&json!(AgentSpec::schema()), "", &defaults);
    generator.append_pending(&with_defaults(minimal_spec()), "##");
    for field in defaults.as_object().unwrap().keys() {
        assert!(
            generator.page.contains(&format!("\n| `{field}` |")),
            "{field} is missing"
        );
    }
    check_page("spec.md", &generator.page);
}
