//! Tests of the ids that are found in A2A requests.

use serde_json::Value;

use super::{
    contexts::Contexts,
    references::{Confined, confine},
};
use crate::http::Problem;

fn ada() -> Contexts {
    Contexts::of(Some("ada".into()))
}

fn confined(target: &str, body: &str) -> Result<Confined, Problem> {
    confine(&ada(), &target.parse().unwrap(), body.as_bytes())
}

fn rpc(method: &str, params: &str) -> String {
    format!(r#"{{"jsonrpc": "2.0", "id": 1, "method": "{method}", "params": {params}}}"#)
}

#[test]
fn a_task_is_found_however_a_server_may_read_the_request() {
    for (target, body, expected) in [
        (
            "/",
            rpc("GetTask", r#"{"id": "a", "taskId": "b", "ID": "c"}"#),
            "a b c",
        ),
        (
            "/",
            rpc("GetTaskPushNotificationConfig", r#"{"id": "a", "task_id": "b"}"#),
            "b",
        ),
        (
            "/",
            rpc("tasks/pushNotificationConfig/get", r#"{"id": "a"}"#),
            "a",
        ),
        (
            "/",
            rpc(
                "SendMessage",
                r#"{"message": {"taſkId": "a"}, "message": {"referenceTaskIds": ["b"]}}"#,
            ),
            "a b",
        ),
        (
            "/",
            rpc("SendMessage", r#"{"message": {"metadata": {"taskId": "a"}}}"#),
            "",
        ),
        ("/v1%2FT%61sks/a:cancel?id=b", r#"{"id": "c"}"#.into(), "a b c"),
        (
            "/tasks/a/pushNotificationConfigs",
            r#"{"id": "b", "config": {"name": "tasks/c/x"}}"#.into(),
            "a c",
        ),
        (
            "/message:send",
            r#"{"method": "GetTask", "request": {"taskId": "a"}}"#.into(),
            "a",
        ),
        ("/upload", "--boundary".into(), ""),
    ] {
        let tasks = confined(target, &body).unwrap().tasks;
        let ids: Vec<_> = tasks.iter().map(|(id, _)| id.as_str()).collect();
        assert_eq!(ids.join(" "), expected, "{target} {body}");
    }
}

#[test]
fn a_body_that_only_a_server_could_read_is_rejected() {
    let call = rpc("GetTask", r#"{"id": "a"}"#);
    for body in [
        format!("[{call}]"),
        format!("\u{feff}{call}"),
        call.chars().flat_map(|one| [one, '\0']).collect(),
        call.chars().flat_map(|one| ['\0', one]).collect(),
        rpc("GetTask", r#"{"id": "a", "historyLength": NaN}"#),
        rpc("GetTask", r#"["a"]"#),
        rpc("GetTask", r#"{"id": 7}"#),
        rpc("Other", r#"{"id": "a"}, "Method": "GetTask""#),
    ] {
        assert!(confined("/", &body).is_err(), "{body}");
    }
}

#[test]
fn every_message_reaches_the_agent_in_a_context_of_its_caller() {
    for message in [
        "{ }",
        r#"{"contextId": null}"#,
        r#"{"a": 1}"#,
        r#"{"contextId": "trip"}"#,
    ] {
        let request = confined("/message:send", &format!(r#"{{"message": {message}}}"#)).unwrap();
        let sent: Value = serde_json::from_str(&request.body.unwrap()).unwrap();
        assert!(
            ada().contains(sent["message"]["contextId"].as_str().unwrap()),
            "{sent}"
        );
        assert_eq!(request.new_context.is_some(), !message.contains("trip"));
    }
    let continued = confined("/message:send", r#"{"message": {"taskId": "a"}}"#).unwrap();
    assert_eq!(continued.body, None);
    let list = confined("/tasks?context_id=tr%69p&pageSize=1", "").unwrap();
    let expected = format!("/tasks?context_id={}&pageSize=1", ada().resolve("trip"));
    assert_eq!((list.uri.to_string(), list.lists_tasks), (expected, true));
    assert!(confine(&Contexts::of(None), &"/tasks?contextId=1".parse().unwrap(), b"").is_err());
}
