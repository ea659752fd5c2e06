//! Merges the Compose files of a project, as in <https://docs.docker.com/reference/compose-file/merge/>.
//!
//! Maps are merged by key and lists are appended. Commands and single values are replaced.

use serde_json::{Value, json};

use super::{network, values};

/// Merges the value that a later file has at `path` into that of the earlier files.
pub(super) fn merge(path: &[&str], earlier: &mut Value, mut later: Value) {
    // The rules depend on the whole path, because a service or a variable can be named `command` too.
    let key = match path {
        ["services", _, key @ ..] => key,
        _ => &[],
    };
    let is_replaced = matches!(
        key,
        ["command" | "entrypoint"]
            | ["healthcheck", "test"]
            | ["environment" | "labels", _]
            | ["build", "args", _]
    );
    // Null counts here: it selects the image's command, or inherits a variable. Elsewhere it changes nothing.
    if is_replaced {
        *earlier = later;
        return;
    }
    expand(key, earlier);
    expand(key, &mut later);
    match (earlier, later) {
        (_, Value::Null) => {}
        (Value::Object(earlier), Value::Object(later)) => {
            for (inner, value) in later {
                match earlier.get_mut(&inner) {
                    Some(existing) => merge(&[path, &[inner.as_str()]].concat(), existing, value),
                    None => drop(earlier.insert(inner, value)),
                }
            }
        }
        // `x-quorate` has commands too.
        (Value::Array(earlier), Value::Array(later)) if !matches!(key, [.., "command" | "args"]) => {
            earlier.extend(later)
        }
        (earlier, later) => *earlier = later,
    }
}

/// Converts a key that has two spellings to the one that can be merged. An invalid value stays, and is reported with its service.
fn expand(key: &[&str], value: &mut Value) {
    let expanded = match (key, &*value) {
        ([.., "environment" | "labels"] | ["build", "args"], Value::Array(_)) => {
            values::pairs(value.clone()).map(Value::from)
        }
        (["depends_on" | "networks"], Value::Array(_)) => values::named(value.clone()).map(Value::from),
        (["extra_hosts"], Value::Object(_)) => network::extra_hosts(value.clone()).map(Value::from),
        (["build"], Value::String(context)) => Ok(json!({"context": context})),
        (["env_file" | "tmpfs"], Value::String(one)) => Ok(json!([one])),
        _ => return,
    };
    if let Ok(expanded) = expanded {
        *value = expanded;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are those of `docker compose config`.
    #[test]
    fn null_and_short_forms_merge_as_in_compose() {
        let project = |service: Value| json!({"services": {"command": service}});
        let mut merged = project(json!({
            "command": ["a"], "entrypoint": "e", "user": "u", "tmpfs": "/a", "extra_hosts": ["a:10.0.0.1"],
            "build": {"args": ["A=1", "B=1"]},
        }));
        let later = project(json!({
            "command": null, "entrypoint": null, "user": null, "tmpfs": "/b", "extra_hosts": {"b": "10.0.0.2"},
            "build": {"args": {"A": null}},
        }));
        merge(&[], &mut merged, later);
        let expected = project(json!({
            "command": null, "entrypoint": null, "user": "u", "tmpfs": ["/a", "/b"],
            "extra_hosts": ["a:10.0.0.1", "b:10.0.0.2"], "build": {"args": {"A": null, "B": "1"}},
        }));
        assert_eq!(merged, expected);
    }
}
