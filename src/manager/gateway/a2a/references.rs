//! Finds every task and context that an A2A request names, and confines the request to its caller's contexts.
//!
//! Servers read one request in different ways: they ignore the case of names, take the first or the last of two members, or decode a
//! path before they route it. So this collects the ids of all readings, and rejects a body that it cannot read but a server might.

use std::ops::Range;

use axum::http::Uri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::json;

use super::{
    contexts::Contexts,
    subject::{MAX_ID_BYTES, MESSAGE_METHODS, Probe, Subject},
};
use crate::http::{Code, Problem, json_text};

/// The most tasks and contexts that one request may name.
const MAX_IDS: usize = 64;

/// Only its id protects the context of an anonymous caller, so an id such as `1` would be shared with strangers.
const MIN_ANONYMOUS_ID_BYTES: usize = 16;

/// The depth to which the objects that can hold ids are nested.
const MAX_DEPTH: usize = 4;

/// A request that names only contexts of its caller.
#[derive(Debug, Default)]
pub(super) struct Confined {
    pub uri: Uri,
    /// The new body, if it has changed.
    pub body: Option<String>,
    /// The tasks that it names, whose owner has yet to be checked, and how to read each.
    pub tasks: Vec<(String, Probe)>,
    /// The context that it names: the id that the caller gave, and the one that the agent gets.
    pub context: Option<(String, String)>,
    /// The id in the body, if it is a message that got a new context. It names no replica yet.
    pub new_context: Option<String>,
    pub lists_tasks: bool,
}

/// Returns the request with the caller's own context ids.
pub(super) fn confine(contexts: &Contexts, uri: &Uri, body: &[u8]) -> Result<Confined, Problem> {
    let mut reader = Reader {
        contexts,
        body: json_object(body)?,
        edits: Vec::new(),
        ids: Vec::new(),
        count: 0,
        found: Confined {
            uri: uri.clone(),
            ..Confined::default()
        },
    };
    reader.read_rpc(uri)?;
    reader.read_rest(uri)?;
    Ok(reader.finish())
}

fn invalid(why: &str) -> Problem {
    Problem::new(
        Code::InvalidRequest,
        format!("{why}; nothing was sent to the agent"),
    )
}

fn unreadable() -> Problem {
    invalid("an A2A request must be one JSON object in UTF-8, without compression")
}

/// The body, or an empty object in place of a form or an upload, which no server takes for JSON.
fn json_object(body: &[u8]) -> Result<&str, Problem> {
    match body.trim_ascii_start() {
        [b'{', ..] => str::from_utf8(body).map_err(|_| unreadable()),
        [] | [b'-' | b'a'..=b'z' | b'A'..=b'Z', ..] => Ok("{}"),
        _ => Err(unreadable()),
    }
}

/// A name without its case and its underscores. Go also takes `ſ` for `s`, which the round trip covers.
fn folded(name: &str) -> String {
    name.to_uppercase().to_lowercase().replace('_', "")
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Calls `read` with the folded name and the JSON text of each member of an object.
fn each_member<'a>(
    object: &'a str,
    mut read: impl FnMut(&str, &'a str) -> Result<(), Problem>,
) -> Result<(), Problem> {
    let mut result = Ok(());
    let parsed = json_text::members(object, |name, value| {
        if result.is_ok() {
            result = read(&folded(name), value);
        }
    });
    parsed.ok_or_else(unreadable).and(result)
}

/// The id in a JSON value, which is empty for `null`.
fn id_in(value: &str) -> Result<String, Problem> {
    let id: Option<String> = serde_json::from_str(value).map_err(|_| invalid("an id must be a string"))?;
    Ok(id.unwrap_or_default())
}

/// What the members of an object mean.
#[derive(Clone, Copy, Default)]
struct Shape {
    /// Otherwise `id` names something else, such as a configuration of push notifications.
    id_is_task: bool,
    /// Whether it holds a message to send.
    sends: bool,
    is_message: bool,
    depth: usize,
}

struct Reader<'a> {
    contexts: &'a Contexts,
    body: &'a str,
    /// The ranges of the body to replace, and their new text.
    edits: Vec<(Range<usize>, String)>,
    /// The tasks that have no probe yet.
    ids: Vec<String>,
    count: usize,
    found: Confined,
}

impl<'a> Reader<'a> {
    fn read_rpc(&mut self, uri: &Uri) -> Result<(), Problem> {
        let mut method = None;
        let mut params = None;
        each_member(self.body, |name, value| {
            let is_repeated = match name {
                "method" => method.replace(value).is_some(),
                "params" => params.replace(value).is_some(),
                _ => false,
            };
            if is_repeated {
                return Err(invalid("the request has two members `method` or `params`"));
            }
            Ok(())
        })?;
        let Some(method) = method.and_then(|method| serde_json::from_str::<String>(method).ok()) else {
            return Ok(());
        };
        let name = folded(&method);
        self.found.lists_tasks = matches!(name.as_str(), "listtasks" | "tasks/list");
        let shape = Shape {
            id_is_task: name.contains("task") && !name.contains("taskpushnotificationconfig"),
            sends: MESSAGE_METHODS.contains(&method.as_str()),
            ..Shape::default()
        };
        let params = params.filter(|params| *params != "null").unwrap_or("{}");
        self.read_object(params, shape)?;
        self.add_probes(|task| Some(Probe::of_rpc(uri, &method, params, task)))
    }

    fn read_rest(&mut self, uri: &Uri) -> Result<(), Problem> {
        let path = decoded(uri.path());
        let segments: Vec<&str> = path.split(['/', '\\']).filter(|one| !one.is_empty()).collect();
        // Java servers drop what follows a semicolon.
        let names: Vec<String> = segments
            .iter()
            .map(|one| folded(one.split(';').next().unwrap_or_default()))
            .collect();
        let is_operation = |name: &String| name == "tasks" || name.starts_with("message:");
        let Some(start) = names.iter().position(is_operation) else {
            return Ok(());
        };
        for (name, next) in names.iter().zip(segments.iter().skip(1)) {
            if name == "tasks" {
                let mut verbs = [":cancel", ":subscribe"].into_iter();
                let id = verbs.find_map(|verb| next.strip_suffix(verb));
                self.add_task(id.unwrap_or(next).to_owned())?;
            }
        }
        self.found.lists_tasks |= names.last().is_some_and(|name| name == "tasks");
        let shape = Shape {
            id_is_task: !names.iter().any(|name| name == "pushnotificationconfigs"),
            sends: names[start] != "tasks",
            ..Shape::default()
        };
        self.read_query(uri, shape)?;
        self.read_object(self.body, shape)?;
        let mut base = String::new();
        for segment in &segments[..start] {
            base.push('/');
            base.push_str(&reencoded(segment));
        }
        self.add_probes(|task| Probe::of_rest(&base, task))
    }

    fn read_query(&mut self, uri: &Uri, shape: Shape) -> Result<(), Problem> {
        let Some(query) = uri.query() else { return Ok(()) };
        let mut pairs = Vec::new();
        for pair in query.split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = decoded(&value.replace('+', " "));
            let kind = folded(&decoded(name));
            if kind == "contextid" && !value.is_empty() {
                pairs.push(format!("{name}={}", self.add_context(value)?));
                continue;
            } else if kind == "taskid" || kind == "id" && shape.id_is_task {
                self.add_task(value)?;
            }
            pairs.push(pair.to_owned());
        }
        let target = format!("{}?{}", uri.path(), pairs.join("&"));
        self.found.uri = target.parse().map_err(|_| invalid("the query is too long"))?;
        Ok(())
    }

    fn read_object(&mut self, object: &'a str, shape: Shape) -> Result<(), Problem> {
        if shape.depth > MAX_DEPTH {
            return Err(unreadable());
        }
        let mut is_placed = false;
        let mut empty_context = None;
        each_member(object, |name, value| {
            match name {
                "contextid" if id_in(value)?.is_empty() => empty_context = Some(value),
                "contextid" => {
                    let own = self.add_context(id_in(value)?)?;
                    self.edits.push((self.range_of(value), json!(own).to_string()));
                    is_placed = true;
                }
                "taskid" => {
                    let id = id_in(value)?;
                    is_placed |= !id.is_empty();
                    self.add_task(id)?;
                }
                _ => self.read_other(name, value, shape)?,
            }
            Ok(())
        })?;
        if shape.is_message && !is_placed {
            self.start_context(object, empty_context)?;
        }
        Ok(())
    }

    fn read_other(&mut self, name: &str, value: &'a str, shape: Shape) -> Result<(), Problem> {
        match name {
            "id" if shape.id_is_task => self.add_task(id_in(value)?),
            "referencetaskids" if value.len() > MAX_IDS * MAX_ID_BYTES => Err(too_many()),
            "referencetaskids" => {
                let ids: Option<Vec<String>> = serde_json::from_str(value)
                    .map_err(|_| invalid("`referenceTaskIds` must be a list of strings"))?;
                ids.into_iter().flatten().try_for_each(|id| self.add_task(id))
            }
            // Version 0.3 of the REST binding has resource names, such as `tasks/ID/pushNotificationConfigs/1`.
            "name" | "parent" => {
                let name = id_in(value).unwrap_or_default();
                let rest = name.strip_prefix("tasks/").unwrap_or_default();
                self.add_task(rest.split('/').next().unwrap_or_default().to_owned())
            }
            "message" | "request" | "configuration" | "config" | "taskpushnotificationconfig"
                if value.starts_with('{') =>
            {
                let inner = Shape {
                    is_message: shape.sends && matches!(name, "message" | "request"),
                    depth: shape.depth + 1,
                    ..Shape::default()
                };
                self.read_object(value, inner)
            }
            _ => Ok(()),
        }
    }

    /// Gives a message a new context. The agent would otherwise generate an id that belongs to no caller.
    fn start_context(&mut self, message: &str, empty_context: Option<&str>) -> Result<(), Problem> {
        self.count_id("")?;
        let new_context = &mut self.found.new_context;
        let id = json!(new_context.get_or_insert_with(|| self.contexts.generate(0)));
        let edit = if let Some(value) = empty_context {
            (self.range_of(value), id.to_string())
        } else {
            let at = self.range_of(message).start + 1;
            let is_empty = message[1..].trim_start().starts_with('}');
            let comma = if is_empty { "" } else { "," };
            (at..at, format!(r#""contextId":{id}{comma}"#))
        };
        self.edits.push(edit);
        Ok(())
    }

    fn count_id(&mut self, id: &str) -> Result<(), Problem> {
        self.count += 1;
        if self.count > MAX_IDS || id.len() > MAX_ID_BYTES {
            return Err(too_many());
        }
        Ok(())
    }

    fn add_task(&mut self, id: String) -> Result<(), Problem> {
        if !id.is_empty() && !self.ids.contains(&id) {
            self.count_id(&id)?;
            self.ids.push(id);
        }
        Ok(())
    }

    /// Returns the id that the agent gets.
    fn add_context(&mut self, given: String) -> Result<String, Problem> {
        self.count_id(&given)?;
        if self.contexts.is_anonymous() && given.len() < MIN_ANONYMOUS_ID_BYTES {
            return Err(invalid(&format!(
                "a caller without a token must omit `contextId`, or choose a random one of at least \
                 {MIN_ANONYMOUS_ID_BYTES} characters"
            )));
        }
        let own = self.contexts.resolve(&given);
        self.found.context = Some((given, own.clone()));
        Ok(own)
    }

    fn add_probes(&mut self, probe: impl Fn(&Subject) -> Option<Probe>) -> Result<(), Problem> {
        for id in self.ids.drain(..) {
            let probe =
                probe(&Subject::Task(id.clone())).ok_or_else(|| invalid("a task's id is not valid"))?;
            self.found.tasks.push((id, probe));
        }
        Ok(())
    }

    /// The position of a slice of the body.
    fn range_of(&self, part: &str) -> Range<usize> {
        let start = part.as_ptr().addr() - self.body.as_ptr().addr();
        start..start + part.len()
    }

    fn finish(mut self) -> Confined {
        self.edits.sort_by_key(|(range, _)| range.start);
        let mut body = String::new();
        let mut copied = 0;
        for (range, text) in &self.edits {
            body += &self.body[copied..range.start];
            body += text;
            copied = range.end;
        }
        self.found.body = (!self.edits.is_empty()).then(|| body + &self.body[copied..]);
        self.found
    }
}

fn too_many() -> Problem {
    invalid(&format!(
        "a request may name at most {MAX_IDS} tasks and contexts, with ids of up to {MAX_ID_BYTES} bytes"
    ))
}

/// A segment of a path. Unreserved characters stay as they are, because some servers do not decode a path before they route it.
fn reencoded(segment: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(segment, ESCAPED).to_string()
}
