//! Which files stop an update.

use serde_json::json;

use super::*;
use crate::project::compose::PROJECT_LABEL;

#[test]
fn only_databases_uploads_and_declared_files_stop_a_script() {
    let search = Search {
        declared: vec!["/etc/app.json".into()],
        ..Search::default()
    };
    let scratch = "./http_cache.sqlite /app/.mypy_cache/a /app/__pycache__/a /app/logs/today /app/data/app.log.1 /app/nohup.out \
        /app/var/cache/a.db /app/a.egg-info/PKG-INFO /app/staticfiles/media/a.js ./celerybeat-schedule.db";
    let other = "/app/package-lock.json /app/notes.txt ./.langchain.db /root/.pki/cert9.db";
    let data =
        "./.chat.sqlite ./app.db ./blog.sqlite3-wal ./log.db /app/.data/a /app/uploads/a.png /etc/app.json";
    for (paths, expected) in [(scratch, None), (other, Some(false)), (data, Some(true))] {
        for path in paths.split_whitespace() {
            let found = (!is_scratch(path)).then(|| search.is_stopped_by(path));
            assert_eq!(found, expected, "{path}");
        }
    }
}

#[test]
fn a_database_stops_every_update_but_not_a_restart() {
    let code = json!({"code": "0".repeat(64), "writable": true});
    let container = json!({"project": "shop", "mounts": [{"kind": "empty", "target": "/app"}]});
    let service = json!({"image": "a", "container": container, "labels": {PROJECT_LABEL: "shop"}});
    for (mut fields, is_restart) in [
        (json!({"bundles": code}), false),
        (json!({"bundles": code}), true),
        (service, false),
    ] {
        fields["name"] = json!("shop");
        fields["command"] = json!("python3");
        let spec: AgentSpec = serde_json::from_value(fields.clone()).unwrap();
        let invocation = Invocation {
            is_restart,
            ..Invocation::default()
        };
        let searches = Search::all(&spec, None, invocation);
        assert_eq!(searches[0].is_stopped_by("/app/app.db"), !is_restart, "{fields}");
    }
}
