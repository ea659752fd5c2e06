//! Which saved files a change endangers.

use serde_json::{Value, json};

use super::*;

const SAVE: [&str; 11] = [
    "counter",
    "data%app.db-wal",
    ".quorate-files/code/notes",
    ".quorate-files/code/media/a.png",
    ".quorate-files/code/server.log",
    ".quorate-files/code.index",
    ".quorate-files/checkpoint",
    ".quorate-files/home/.history",
    ".quorate-volume.rows/table",
    ".quorate-image.workdir/orders",
    ".quorate-image.%srv%files/made",
];

fn lost(current: &Value, next: &Value) -> String {
    let [current, next] = [current, next].map(|fields| {
        let mut fields = fields.clone();
        fields["name"] = json!("shop");
        serde_json::from_value::<AgentSpec>(fields).unwrap()
    });
    let Some(loss) = Loss::between(&current, &next) else {
        return String::new();
    };
    let files = SAVE.iter().filter_map(|path| DataFile::at(path, false));
    Vec::from_iter(files.filter(|file| loss.includes(file)).map(|file| file.path)).join(" ")
}

#[test]
fn a_change_loses_the_files_that_only_the_current_spec_keeps() {
    let code =
        |id: &str, files| json!({"bundles": {"code": id.repeat(64), "writable": true}, "files": files});
    let kept = code("a", json!({}));
    let directory = json!({"checkpoint": {"directory": true}});
    let listed = |paths: Value, files: Value, directory: bool| {
        let bundles = json!({"code": "a".repeat(64), "writable": true, "kept_files": paths});
        json!({"bundles": bundles, "files": files, "checkpoint": {"directory": directory}})
    };
    let linked = listed(json!(["data/app.db"]), json!(null), true);
    let service = |source: &str, files| {
        let mounts = json!([{"kind": "volume", "source": source, "target": "/data"}]);
        json!({"image": "a", "files": files, "container": {"project": "shop", "mounts": mounts}})
    };
    let volume = service("rows", json!({}));
    let image = |name: &str, files, paths| json!({"image": name, "files": files, "container": {"project": "shop", "kept_paths": paths}});
    let mounted = image("a", json!({"image": true}), json!(["/srv/files"]));
    for (current, next, expected) in [
        (
            &mounted,
            &image("b", json!({"image": true}), json!(["/srv/files"])),
            "",
        ),
        (&mounted, &image("a", json!({"image": true}), json!([])), "made"),
        (
            &mounted,
            &image("a", json!({"image": false}), json!([])),
            ".history orders made",
        ),
        (&kept, &code("b", json!({})), ""),
        (&code("a", json!({"keep": false})), &kept, ""),
        (
            &kept,
            &code("a", json!({"keep": false})),
            "notes media/a.png .history",
        ),
        (
            &kept,
            &code("a", json!({"exclude": ["media/", "*.log"]})),
            "media/a.png",
        ),
        (
            &kept,
            &json!({"command": "true", "files": {}}),
            "notes media/a.png",
        ),
        (&directory, &json!({"files": {}}), "counter data%app.db-wal"),
        (&linked, &listed(json!([]), json!(null), true), "data%app.db-wal"),
        (
            &linked,
            &listed(json!(["data/app.db"]), json!({}), false),
            "counter",
        ),
        (&volume, &service("rows", json!({"exclude": ["table"]})), ""),
        (&volume, &service("other", json!({})), "table"),
        (
            &volume,
            &service("rows", json!({"exclude_volumes": ["/data"]})),
            "table",
        ),
    ] {
        assert_eq!(lost(current, next), expected, "{current} to {next}");
    }
}

#[test]
fn a_file_of_the_startup_is_a_replicas_own_only_if_it_is_a_database() {
    for (path, is_from_startup, expected) in [
        (".quorate-files/code/orders.json", false, true),
        (".quorate-files/code/assets.json", true, false),
        (".quorate-files/code/app.sqlite3-wal", true, true),
        (".quorate-volume.rows/table", false, false),
    ] {
        let file = DataFile::at(path, is_from_startup).unwrap();
        assert_eq!(is_own_data(&file), expected, "{path}");
    }
}
