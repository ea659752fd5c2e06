//! The forms that an answer can have, and the templates of `-o jsonpath=`.

use std::str::FromStr;

use serde_json::Value;
use serde_json_path::JsonPath;

/// How answers are shown.
#[derive(Debug, Clone)]
pub enum Format {
    /// A table.
    Table,
    /// A table with more columns.
    Wide,
    /// JSON.
    Json,
    /// A line of JSON for each object.
    JsonLines,
    /// YAML.
    Yaml,
    /// The name of each object, or its id where it has none.
    Name,
    /// Parts of the JSON.
    JsonPath(Template),
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text {
            "table" => Self::Table,
            "wide" => Self::Wide,
            "json" => Self::Json,
            "jsonl" => Self::JsonLines,
            "yaml" => Self::Yaml,
            "name" => Self::Name,
            _ => match text.strip_prefix("jsonpath=") {
                Some(template) => Self::JsonPath(template.parse()?),
                None => return Err("expected table, wide, json, jsonl, yaml, name or jsonpath=PATH".into()),
            },
        })
    }
}

/// One path, or a text with paths in braces, as `kubectl` has it.
#[derive(Debug, Clone)]
pub struct Template(Vec<(String, Option<JsonPath>)>);

/// A path of RFC 9535. Its `$` may be left out.
pub(crate) fn path(text: &str) -> Result<JsonPath, String> {
    let whole = format!("${}", text.trim().trim_start_matches('$'));
    JsonPath::parse(&whole).map_err(|why| {
        format!("`{text}` is not a valid JSONPath ({why}); expected a path such as `.items[*].name`")
    })
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if !text.contains('{') {
            return Ok(Self(vec![(String::new(), Some(path(text)?))]));
        }
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((before, open)) = rest.split_once('{') {
            let (inner, after) = open
                .split_once('}')
                .ok_or("the template has a `{` without a matching `}`")?;
            parts.push(match serde_json::from_str::<String>(inner) {
                Ok(quoted) => (format!("{before}{quoted}"), None),
                Err(_) => (before.to_owned(), Some(path(inner)?)),
            });
            rest = after;
        }
        parts.push((rest.to_owned(), None));
        Ok(Self(parts))
    }
}

/// A text without its quotes, and anything else as JSON.
pub(crate) fn bare(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

impl Template {
    /// Each thing that a path finds is a line. The text ends with a line end, unless it is empty.
    pub fn fill(&self, value: &Value) -> String {
        let mut text = String::new();
        for (before, path) in &self.0 {
            let found = path.iter().flat_map(|path| path.query(value).all());
            text += before;
            text += &found.map(bare).collect::<Vec<_>>().join("\n");
        }
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text
    }
}
