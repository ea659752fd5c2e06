//! Reads what an A2A request is about, and builds the request that asks a replica whether it has that.

use axum::{
    body::Bytes,
    http::{Method, StatusCode, Uri},
};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::json;

use crate::{
    gateway::recent::{Fingerprint, fingerprint},
    http::json_text::{find, string},
    model::AgentId,
};

const CARD_PATHS: [&str; 3] = [
    "/.well-known/agent-card.json",
    "/.well-known/agent.json",
    "/extendedAgentCard",
];
const CARD_METHODS: [&str; 2] = ["GetExtendedAgentCard", "agent/getAuthenticatedExtendedCard"];
pub(super) const MESSAGE_METHODS: [&str; 4] = [
    "SendMessage",
    "SendStreamingMessage",
    "message/send",
    "message/stream",
];

/// The longest id of a task or a context.
pub(in crate::gateway) const MAX_ID_BYTES: usize = 1024;

/// What ties a request to a replica.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::gateway) enum Subject {
    Task(String),
    Context(String),
}

impl Subject {
    pub fn fingerprint(&self, agent: AgentId) -> Fingerprint {
        match self {
            Self::Task(id) => fingerprint(agent, 0, id),
            Self::Context(id) => fingerprint(agent, 1, id),
        }
    }
}

/// A request that reads a task, or the first task of a context.
#[derive(Debug)]
pub(in crate::gateway) struct Probe {
    pub method: Method,
    pub uri: Uri,
    pub body: Bytes,
    /// The protocol version that it needs, if that may differ from the caller's.
    pub version: Option<&'static str>,
    pub accept: &'static str,
    /// The member of the response that is present and not empty if the replica has the subject.
    evidence: &'static [&'static str],
}

#[derive(Debug)]
pub(super) enum Operation {
    /// The response is an agent card, or a JSON-RPC response with one.
    Card {
        is_rpc: bool,
    },
    About(Subject, Box<Probe>),
    Other,
}

impl Operation {
    pub fn of(uri: &Uri, body: &str) -> Self {
        let method = string(body, &["method"]).filter(|_| find(body, &["jsonrpc"]).is_some());
        let about = match method {
            Some(method) if CARD_METHODS.contains(&method.as_str()) => return Self::Card { is_rpc: true },
            Some(method) => of_rpc(uri, &method, find(body, &["params"]).unwrap_or_default()),
            None if CARD_PATHS.iter().any(|path| uri.path().ends_with(path)) => {
                return Self::Card { is_rpc: false };
            }
            None => of_rest(uri, body),
        };
        about.map_or(Self::Other, |(subject, probe)| Self::About(subject, probe.into()))
    }
}

impl Probe {
    /// A JSON-RPC call in the version of `method`, with the tenant of `params`.
    pub(super) fn of_rpc(uri: &Uri, method: &str, params: &str, subject: &Subject) -> Self {
        // The methods of version 0.3 are named like paths.
        let get_task = if method.contains('/') {
            "tasks/get"
        } else {
            "GetTask"
        };
        let (method, mut asked, evidence) = match subject {
            Subject::Task(id) => (get_task, json!({"id": id}), &["result"][..]),
            Subject::Context(id) => (
                "ListTasks",
                json!({"contextId": id, "pageSize": 1}),
                &["result", "tasks"][..],
            ),
        };
        asked["historyLength"] = 0.into();
        if let Some(tenant) = id_in(params, &["tenant"]) {
            asked["tenant"] = tenant.into();
        }
        let body = json!({"jsonrpc": "2.0", "id": "quorate-gateway", "method": method, "params": asked});
        Self {
            method: Method::POST,
            uri: uri.clone(),
            body: body.to_string().into(),
            version: (method == "ListTasks").then_some("1.0"),
            accept: "application/json",
            evidence,
        }
    }

    /// A request of the REST binding that is served below `base`.
    pub(super) fn of_rest(base: &str, subject: &Subject) -> Option<Self> {
        let encoded = |id| utf8_percent_encode(id, NON_ALPHANUMERIC);
        let (target, evidence) = match subject {
            // A server could resolve these to another path.
            Subject::Task(id) if id.split(['/', '\\']).any(|part| matches!(part, "." | "..")) => return None,
            Subject::Task(id) => (
                format!("{base}/tasks/{}?historyLength=0", encoded(id)),
                &["id"][..],
            ),
            Subject::Context(id) => {
                let query = format!("contextId={}&pageSize=1&historyLength=0", encoded(id));
                (format!("{base}/tasks?{query}"), &["tasks"][..])
            }
        };
        Some(Self {
            method: Method::GET,
            uri: target.parse().ok()?,
            body: Bytes::new(),
            version: None,
            accept: "application/json",
            evidence,
        })
    }

    /// An MCP call that has a result only on a replica that has the subject.
    pub fn of_mcp(uri: Uri, body: Bytes) -> Self {
        Self {
            method: Method::POST,
            uri,
            body,
            version: None,
            accept: "application/json, text/event-stream",
            evidence: &["result"],
        }
    }

    /// Whether a response shows that the replica has the subject. There is no verdict if the replica failed.
    pub fn verdict(&self, status: StatusCode, response: &str) -> Option<bool> {
        // In an event stream, the response is the last message.
        let last_event = response.lines().rev().find_map(|line| line.strip_prefix("data:"));
        let response = last_event.unwrap_or(response);
        let has_failed = status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED
            || status == StatusCode::TOO_MANY_REQUESTS
            || find(response, &["error", "code"]) == Some("-32603");
        let is_empty = |text: &str| text == "null" || text.trim_matches(['[', ']']).trim().is_empty();
        let has_it = find(response, self.evidence).is_some_and(|value| !is_empty(value));
        (!has_failed).then_some(status.is_success() && has_it)
    }
}

/// Whether a request sends a message.
pub(super) fn is_message(uri: &Uri, body: &str) -> bool {
    uri.path().contains("/message:")
        || string(body, &["method"]).is_some_and(|method| MESSAGE_METHODS.contains(&method.as_str()))
}

/// The context that the response to a message names, or an event of its stream.
pub(super) fn context_of(response: &str) -> Option<Subject> {
    let result = find(response, &["result"]).unwrap_or(response);
    // Version 1.0 wraps the object in a member that names its type.
    let wrappers = [
        "task",
        "message",
        "statusUpdate",
        "artifactUpdate",
        "status_update",
        "artifact_update",
    ];
    let object = wrappers.iter().find_map(|name| find(result, &[name]));
    id_in(object.unwrap_or(result), &["contextId", "context_id"]).map(Subject::Context)
}

/// The first of these members that is an id. The JSON form of Protocol Buffers allows two spellings of each name.
fn id_in(object: &str, names: &[&str]) -> Option<String> {
    let mut ids = names.iter().filter_map(|name| string(object, &[name]));
    ids.find(|id| (1..=MAX_ID_BYTES).contains(&id.len()))
}

/// The subject of the parameters of a call. In those about push notifications, `id` names the configuration.
fn subject_in(params: &str) -> Option<Subject> {
    let message = find(params, &["message"]);
    let (object, task_names) = match message {
        Some(message) => (message, &["taskId", "task_id"][..]),
        None => (params, &["taskId", "task_id", "id"][..]),
    };
    let referenced = || {
        let ids = find(object, &["referenceTaskIds"]).or_else(|| find(object, &["reference_task_ids"]))?;
        if ids.len() > 16 * MAX_ID_BYTES {
            return None;
        }
        let ids: Vec<String> = serde_json::from_str(ids).ok()?;
        ids.into_iter().next().map(Subject::Task)
    };
    id_in(object, task_names)
        .map(Subject::Task)
        .or_else(|| id_in(object, &["contextId", "context_id"]).map(Subject::Context))
        .or_else(referenced)
}

fn of_rpc(uri: &Uri, method: &str, params: &str) -> Option<(Subject, Probe)> {
    let subject = subject_in(params)?;
    let probe = Probe::of_rpc(uri, method, params, &subject);
    Some((subject, probe))
}

fn of_rest(uri: &Uri, body: &str) -> Option<(Subject, Probe)> {
    let decoded = |text: &str| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());
    let path = uri.path();
    let (base, subject) = if let Some((base, rest)) = path.rsplit_once("/tasks/") {
        let segment = rest.split('/').next()?;
        let id = [":cancel", ":subscribe"]
            .iter()
            .find_map(|verb| segment.strip_suffix(verb));
        (base, Subject::Task(decoded(id.unwrap_or(segment))?))
    } else if let Some(base) = path.strip_suffix("/tasks") {
        let mut pairs = uri.query()?.split('&');
        (
            base,
            Subject::Context(decoded(pairs.find_map(|pair| pair.strip_prefix("contextId="))?)?),
        )
    } else {
        (path.rsplit_once("/message:")?.0, subject_in(body)?)
    };
    let probe = Probe::of_rest(base, &subject)?;
    Some((subject, probe))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn about(path: &str, body: &Value) -> Option<(Subject, Probe)> {
        match Operation::of(&path.parse().unwrap(), &body.to_string()) {
            Operation::About(subject, probe) => Some((subject, *probe)),
            _ => None,
        }
    }

    #[test]
    fn a_json_rpc_call_is_about_its_task_or_else_its_context() {
        let (task, context) = (
            || Some(Subject::Task("t".into())),
            Some(Subject::Context("c".into())),
        );
        for (params, expected) in [
            (json!({"id": "t"}), task()),
            (json!({"taskId": "t", "id": "configuration"}), task()),
            (json!({"message": {"task_id": "t", "contextId": "c"}}), task()),
            (json!({"message": {"referenceTaskIds": ["t"]}}), task()),
            (json!({"message": {"taskId": "", "contextId": "c"}}), context),
            (json!({"message": {"messageId": "m"}}), None),
        ] {
            let call = json!({"jsonrpc": "2.0", "id": "x", "method": "Any", "params": params});
            assert_eq!(
                about("/", &call).map(|(subject, _)| subject),
                expected,
                "{params}"
            );
        }
    }

    #[test]
    fn the_context_is_read_from_the_responses_of_each_version_and_binding() {
        for response in [
            json!({"result": {"kind": "task", "contextId": "c", "status": {"message": {}}}}),
            json!({"result": {"message": {"contextId": "c"}}}),
            json!({"result": {"statusUpdate": {"context_id": "c"}}}),
            json!({"task": {"contextId": "c"}}),
        ] {
            assert_eq!(
                context_of(&response.to_string()),
                Some(Subject::Context("c".into())),
                "{response}"
            );
        }
        assert_eq!(context_of(r#"{"error": {"contextId": "c"}}"#), None);
    }

    #[test]
    fn a_replica_that_fails_may_still_have_the_task() {
        let (_, probe) = about(
            "/",
            &json!({"jsonrpc": "2.0", "method": "GetTask", "params": {"id": "t"}}),
        )
        .unwrap();
        let verdict =
            |status, body: Value| probe.verdict(StatusCode::from_u16(status).unwrap(), &body.to_string());
        assert_eq!(verdict(200, json!({"result": {"id": "t"}})), Some(true));
        assert_eq!(verdict(200, json!({"error": {"code": -32001}})), Some(false));
        assert_eq!(verdict(200, json!({"error": {"code": -32603}})), None);
        assert_eq!(verdict(503, json!({})), None);
    }

    #[test]
    fn a_rest_probe_keeps_the_base_path_and_cannot_leave_it() {
        let probe = |path, body| about(path, &body).map(|(_, probe)| probe.uri.to_string());
        let expected = Some("/v1/acme/tasks/a%3Ab?historyLength=0".to_owned());
        assert_eq!(probe("/v1/acme/tasks/a:b:cancel", json!({})), expected);
        assert_eq!(
            probe("/v1/acme/tasks/a%3Ab/pushNotificationConfigs/1", json!({})),
            expected
        );
        assert_eq!(
            probe("/v1/acme/message:send", json!({"message": {"taskId": "a:b"}})),
            expected
        );
        assert_eq!(
            probe("/message:send", json!({"message": {"taskId": "../admin"}})),
            None
        );
    }
}
