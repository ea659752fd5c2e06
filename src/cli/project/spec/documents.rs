//! Parses spec files in TOML, YAML or JSON into JSON values.
//!
//! A duplicate key is an error in every format. Where a spec needs a string, a number or a boolean is kept as it is spelled, so
//! `VERSION: 1.10` does not become `1.1`. Keys that start with `x-` are skipped, as in Compose, where they hold YAML anchors.
//! Compose files are parsed here too, and interpreted in `cli::compose`.

use std::{fmt, path::Path};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Map, Value};

/// The most levels of nesting in YAML. The JSON and TOML parsers have similar limits of their own.
const MAX_DEPTH: usize = 64;

/// The most values in a YAML file, counting each use of an alias.
const MAX_VALUES: usize = 2_000_000;

/// The TOML parser presents a date as a map with this key.
const TOML_DATE: &str = "$__toml_private_datetime";

/// The key under which a Compose service sets fields of its agent's spec.
pub(crate) const COMPOSE_EXTENSION: &str = "x-quorate";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Toml,
    Yaml,
    Json,
    /// JSON, or YAML in flow style.
    Flow,
}

impl Format {
    /// The format that the extension names, or else the one that the first line with content is written in.
    fn of(path: &Path, text: &str) -> Self {
        let extension = path.extension().unwrap_or_default().to_ascii_lowercase();
        match extension.to_str() {
            Some("toml") => return Self::Toml,
            Some("yaml" | "yml") => return Self::Yaml,
            Some("json") => return Self::Json,
            _ => {}
        }
        let mut lines = text.lines().map(str::trim);
        let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
        let first = first.unwrap_or_default();
        let code = first.split('#').next().unwrap_or_default().trim_end();
        let is_table_header = code.starts_with('[') && code.ends_with(']') && !code.contains(['{', ':']);
        if is_table_header {
            Self::Toml
        } else if code.starts_with(['{', '[']) {
            Self::Flow
        } else if !code.starts_with('-') && code.matches(['=', ':']).next() == Some("=") {
            Self::Toml
        } else {
            Self::Yaml
        }
    }
}

/// Returns the documents of a file. A top-level list counts as one document for each entry.
pub(crate) fn parse(path: &Path, text: &str) -> Result<Vec<Value>, String> {
    let parsed = match Format::of(path, text) {
        Format::Toml => toml(text),
        Format::Yaml => yaml(text),
        Format::Json => json(text),
        Format::Flow => json(text).or_else(|_| yaml(text)),
    };
    let documents = parsed?.into_iter().flat_map(|document| match document {
        Value::Array(entries) => entries,
        Value::Null => Vec::new(),
        document => vec![document],
    });
    Some(documents.collect::<Vec<_>>())
        .filter(|all| !all.is_empty() && all.iter().all(Value::is_object))
        .ok_or_else(|| "expected one or more objects with fields".into())
}

/// Parses the YAML value of `--set FIELD=VALUE`.
pub(crate) fn parse_field(field: &str, text: &str) -> Result<Value, String> {
    let kind = field.splitn(2, '.').fold(Kind::Spec, Kind::of_field);
    let node = Node { kind, yaml: true };
    serde_saphyr::with_deserializer_from_str_with_options(text, yaml_options(), |from| node.deserialize(from))
        .map_err(|error| error.to_string())
}

fn toml(text: &str) -> Result<Vec<Value>, String> {
    // The parser keeps CRLF in multi-line strings, which breaks a script that was checked out on Windows.
    let text = text.replace("\r\n", "\n");
    let document: Document<false> = toml::from_str(&text).map_err(|error| error.to_string())?;
    Ok(vec![document.0])
}

fn json(text: &str) -> Result<Vec<Value>, String> {
    serde_json::Deserializer::from_str(text)
        .into_iter::<Document<false>>()
        .map(|document| document.map(|one| one.0).map_err(|error| error.to_string()))
        .collect()
}

fn yaml(text: &str) -> Result<Vec<Value>, String> {
    let documents: Vec<Document<true>> =
        serde_saphyr::from_multiple_with_options(text, yaml_options()).map_err(|error| error.to_string())?;
    Ok(documents.into_iter().map(|one| one.0).collect())
}

fn yaml_options() -> serde_saphyr::Options {
    serde_saphyr::options! {
        // YAML 1.2: `no`, `0755` and `1_000` are strings.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        allow_numeric_underscores: false,
        // `NULL` is a valid name for a variable.
        null_as_string: true,
        // `!secret db` must not become `db`.
        reject_unsupported_tags: true,
        ignore_binary_tag_for_string: true,
        // A snippet could show a secret from a neighbouring line.
        with_snippet: false,
        budget: serde_saphyr::budget! {
            max_depth: MAX_DEPTH,
            max_nodes: MAX_VALUES,
            max_events: 2 * MAX_VALUES,
            max_documents: MAX_VALUES,
            max_aliases: MAX_VALUES,
            max_merge_keys: MAX_VALUES,
            // Hundreds of agents may share one anchor.
            enforce_alias_anchor_ratio: false,
        },
    }
}

/// What a spec expects at some place in a document.
#[derive(Clone, Copy)]
enum Kind {
    /// A spec, a collection, or a list of them.
    Spec,
    /// The services of a Compose file by name, or the list in `render.yaml`.
    Services,
    /// One of them.
    Service,
    /// A health check, a config, a secret or a variable, or a list of them.
    Part,
    /// A map with string values, or a list of `KEY=VALUE` or of `{name, value}`.
    Variables,
    /// A list of strings, or a map with string values.
    Strings,
    String,
    Other,
}

impl Kind {
    fn of_field(self, key: &str) -> Self {
        match (self, key) {
            (Self::Spec, "agents") | (Self::Service, COMPOSE_EXTENSION) => Self::Spec,
            (Self::Spec, "services") => Self::Services,
            (Self::Services, _) => Self::Service,
            (Self::Service, "healthcheck" | "build" | "envVars") => Self::Part,
            (Self::Service, "command" | "entrypoint" | "environment" | "labels") | (Self::Part, "test") => {
                Self::Strings
            }
            (Self::Spec, "health" | "configs" | "secrets") => Self::Part,
            (Self::Spec, "env" | "environment") => Self::Variables,
            (Self::Spec, "command" | "args" | "labels") | (Self::Part, "command" | "args") => Self::Strings,
            (Self::Spec, "name")
            | (Self::Spec | Self::Service, "user" | "image")
            | (Self::Part, "name" | "value")
            | (Self::Strings | Self::Variables, _) => Self::String,
            _ => Self::Other,
        }
    }

    fn of_entry(self) -> Self {
        match self {
            Self::Services => Self::Service,
            Self::Spec | Self::Part => self,
            Self::Variables => Self::Part,
            Self::Strings => Self::String,
            Self::Service | Self::String | Self::Other => Self::Other,
        }
    }
}

struct Document<const YAML: bool>(Value);

impl<'de, const YAML: bool> Deserialize<'de> for Document<YAML> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (kind, yaml) = (Kind::Spec, YAML);
        Node { kind, yaml }.deserialize(from).map(Self)
    }
}

/// Reads one value.
#[derive(Clone, Copy)]
struct Node {
    kind: Kind,
    /// Only the YAML parser can return the spelling of a scalar.
    yaml: bool,
}

impl Node {
    fn scalar(self, value: Value) -> Value {
        match self.kind {
            Kind::String | Kind::Strings => value.to_string().into(),
            Kind::Spec | Kind::Services | Kind::Service | Kind::Part | Kind::Variables | Kind::Other => value,
        }
    }
}

impl<'de> DeserializeSeed<'de> for Node {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Value, D::Error> {
        match self.kind {
            Kind::String if self.yaml => Option::<String>::deserialize(from).map(Value::from),
            _ => from.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Node {
    type Value = Value;

    fn expecting(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str("a string, a number, a boolean, a list or a map")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Value, E> {
        Ok(text.into())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(self.scalar(value.into()))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(self.scalar(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(self.scalar(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        match self.kind {
            Kind::String | Kind::Strings => Err(E::custom("put this number in quotes to keep its digits")),
            _ if value.is_finite() => Ok(value.into()),
            _ => Err(E::custom("a number must be finite")),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        let (kind, mut entries) = (self.kind.of_entry(), Vec::new());
        while let Some(entry) = from.next_element_seed(Self { kind, ..self })? {
            entries.push(entry);
        }
        Ok(entries.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = from.next_key::<String>()? {
            if matches!(self.kind, Kind::Spec) && key.starts_with("x-") {
                from.next_value::<IgnoredAny>()?;
            } else if key == TOML_DATE {
                return Err(A::Error::custom(
                    "put this date or time in quotes to keep its spelling",
                ));
            } else if fields.contains_key(&key) {
                return Err(A::Error::custom(format!("duplicate key `{key}`")));
            } else {
                let kind = self.kind.of_field(&key);
                fields.insert(key, from.next_value_seed(Self { kind, ..self })?);
            }
        }
        Ok(fields.into())
    }
}
