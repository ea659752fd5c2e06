//! Where in each answer a released client may meet something that it rejects, and how that is removed.

use std::collections::BTreeMap;

use axum::http::{Method, StatusCode};
use serde_json::{Value, value::RawValue};

use super::Rules;
use crate::model::unknown::stand_in;

/// The schemas of the data in streams, which OpenAPI cannot express.
const STREAMS: [(&str, &str); 3] = [
    ("/api/v1/agents/{name}/logs", "LogLine"),
    ("/api/v1/events", "EventView"),
    ("/api/v1/hub/watch", "MessageView"),
];

/// Bounds the descent into a schema that refers to itself.
const MAX_DEPTH: usize = 24;

/// The parts of a JSON value that may have to change. Parts that never do have no shape.
#[derive(Debug)]
pub(super) enum Shape {
    /// An enum, by its name and its known values.
    Enum(&'static str, &'static [&'static str]),
    /// An object that may have only these fields.
    Only(&'static [&'static str]),
    /// A map with at most so many entries.
    Limit(usize),
    /// An address or an address pattern, from which the key is removed.
    Address,
    /// An object, by the shapes of its fields.
    Fields(BTreeMap<String, Self>),
    /// An array or a map, by the shape of its elements.
    Each(Box<Self>),
    /// Several shapes, applied in turn.
    All(Vec<Self>),
}

impl Shape {
    fn all(mut shapes: Vec<Self>) -> Option<Self> {
        if shapes.len() > 1 {
            Some(Self::All(shapes))
        } else {
            shapes.pop()
        }
    }

    /// The reduced JSON, or `None` if nothing has to change. It works on text, so that payloads stay as they are.
    pub fn reduce(&self, json: &str) -> Option<String> {
        match self {
            Self::Enum(kind, known) => {
                let value: &str = serde_json::from_str(json)
                    .ok()
                    .filter(|value| !known.contains(value))?;
                stand_in(kind, value, known).map(|other| format!("\"{other}\""))
            }
            Self::Only(known) => retain(json, &|_, field| known.contains(&field)),
            Self::Limit(most) => retain(json, &|at, _| at < *most),
            Self::Address => {
                let address: String = serde_json::from_str(json).ok()?;
                address
                    .split_once('@')
                    .map(|(agent, _)| Value::from(agent).to_string())
            }
            Self::Fields(shapes) => reduce_members(json, &|field| shapes.get(field)),
            Self::Each(shape) if json.starts_with('[') => {
                let elements: Vec<&RawValue> = serde_json::from_str(json).ok()?;
                let reduced: Vec<_> = elements.iter().map(|one| shape.reduce(one.get())).collect();
                reduced.iter().any(Option::is_some).then(|| {
                    let each = reduced.iter().zip(elements);
                    let each: Vec<_> = each
                        .map(|(new, old)| new.as_deref().unwrap_or(old.get()))
                        .collect();
                    format!("[{}]", each.join(","))
                })
            }
            Self::Each(shape) => reduce_members(json, &|_| Some(&**shape)),
            Self::All(shapes) => shapes.iter().fold(None, |reduced: Option<String>, shape| {
                shape.reduce(reduced.as_deref().unwrap_or(json)).or(reduced)
            }),
        }
    }
}

fn members(json: &str) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(json).ok()
}

fn member(field: &str, value: &str) -> String {
    format!("{}:{value}", Value::from(field))
}

/// An object with the members that `keeps` accepts by position and name; `None` if that is all of them.
fn retain(json: &str, keeps: &dyn Fn(usize, &str) -> bool) -> Option<String> {
    let all = members(json)?;
    let kept: Vec<_> = (0..)
        .zip(&all)
        .filter(|(at, (field, _))| keeps(*at, field))
        .map(|(_, (field, value))| member(field, value.get()))
        .collect();
    (kept.len() < all.len()).then(|| format!("{{{}}}", kept.join(",")))
}

fn reduce_members<'a>(json: &str, shape_of: &dyn Fn(&str) -> Option<&'a Shape>) -> Option<String> {
    let (mut changed, mut all) = (false, Vec::new());
    for (field, value) in members(json)? {
        let reduced = shape_of(&field).and_then(|shape| shape.reduce(value.get()));
        changed |= reduced.is_some();
        all.push(member(&field, reduced.as_deref().unwrap_or(value.get())));
    }
    changed.then(|| format!("{{{}}}", all.join(",")))
}

/// The shapes of all answers and schemas, for one release.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// By path template, and then by method and status, such as `GET 200`.
    answers: BTreeMap<String, BTreeMap<String, Shape>>,
    schemas: BTreeMap<String, Shape>,
}

impl Plan {
    /// Compares the OpenAPI description with a release's rules.
    pub fn new(api: &Value, rules: &'static Rules) -> Self {
        let schemas = &api["components"]["schemas"];
        let comparison = Comparison { schemas, rules };
        let mut plan = Self::default();
        for (name, _) in entries(schemas) {
            plan.schemas
                .extend(comparison.named(name, 0).map(|shape| (name.clone(), shape)));
        }
        for (path, operations) in entries(&api["paths"]) {
            let answers = plan.answers.entry(path.clone()).or_default();
            for (method, operation) in entries(operations) {
                for (status, answer) in entries(&operation["responses"]) {
                    let shape = comparison.shape("", &answer["content"]["application/json"]["schema"], 0);
                    answers.extend(shape.map(|shape| (format!("{} {status}", method.to_uppercase()), shape)));
                }
            }
        }
        plan
    }

    pub fn of_answer(&self, method: &Method, path: &str, status: StatusCode) -> Option<&Shape> {
        // As in the router, a literal path wins over a template.
        let by_template = || self.answers.iter().find(|(template, _)| fits(template, path));
        let (_, answers) = self.answers.get_key_value(path).or_else(by_template)?;
        answers.get(&format!("{method} {}", status.as_u16()))
    }

    pub fn of_stream(&self, path: &str) -> Option<&Shape> {
        let (_, schema) = STREAMS.iter().find(|(template, _)| fits(template, path))?;
        self.of_schema(schema)
    }

    pub fn of_schema(&self, name: &str) -> Option<&Shape> {
        self.schemas.get(name)
    }
}

fn fits(template: &str, path: &str) -> bool {
    let mut steps = path.split('/');
    let matches = |wanted: &str| {
        steps
            .next()
            .is_some_and(|step| wanted.starts_with('{') || wanted == step)
    };
    template.split('/').all(matches) && steps.next().is_none()
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn elements(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Walks the current schemas with the rules of a release.
struct Comparison<'a> {
    schemas: &'a Value,
    rules: &'static Rules,
}

impl Comparison<'_> {
    fn named(&self, name: &str, depth: usize) -> Option<Shape> {
        let (schema, rules) = (&self.schemas[name], self.rules);
        if let Some((kind, known)) = rules.enums.get_key_value(name) {
            let mut values = elements(&schema["enum"]).filter_map(Value::as_str);
            return values
                .any(|value| !known.contains(&value))
                .then_some(Shape::Enum(kind, known));
        }
        if matches!(name, "Address" | "AddressPattern") {
            return Some(Shape::Address);
        }
        let mut shapes = Vec::new();
        shapes.extend(rules.objects.get(name).map(|known| Shape::Only(known)));
        shapes.extend(self.shape(name, schema, depth));
        Shape::all(shapes)
    }

    fn shape(&self, name: &str, schema: &Value, depth: usize) -> Option<Shape> {
        if !schema.is_object() || depth > MAX_DEPTH {
            return None;
        }
        if let Some(reference) = schema["$ref"].as_str() {
            return self.named(reference.rsplit('/').next()?, depth + 1);
        }
        let inner = |schema: &Value| self.shape("", schema, depth + 1);
        let parts = elements(&schema["oneOf"]).chain(elements(&schema["allOf"]));
        let mut shapes: Vec<_> = parts.filter_map(inner).collect();
        let each = inner(&schema["items"]).or_else(|| inner(&schema["additionalProperties"]));
        shapes.extend(each.map(|shape| Shape::Each(Box::new(shape))));
        let fields: BTreeMap<_, _> = entries(&schema["properties"])
            .filter_map(|(field, schema)| {
                let limit = self.rules.limits.get(format!("{name}.{field}").as_str());
                let shape = limit.map(|most| Shape::Limit(*most)).or_else(|| inner(schema))?;
                Some((field.clone(), shape))
            })
            .collect();
        shapes.extend((!fields.is_empty()).then_some(Shape::Fields(fields)));
        Shape::all(shapes)
    }
}
