//! A replica's changes to the files of its image, in new containers and in a used one.

use serde_json::{Value, json};

use super::{
    kept::{read, write},
    *,
};
use crate::{
    files::{
        image::{self, ImageLayout},
        kept::{image::ImageDir, scope::Scope},
        layout::Layout,
    },
    model::{AgentSpec, MountKind},
    save_format::Entry,
};

/// A replica whose container has the `WORKDIR` `app`.
struct Service {
    replica: Replica,
    container: TempDir,
    files: Value,
    home: &'static str,
    mounts: Vec<(MountKind, &'static str)>,
    kept_paths: Vec<&'static str>,
}

impl Service {
    fn new() -> Self {
        Self {
            replica: Replica::new(),
            container: tempfile::tempdir().unwrap(),
            files: json!({"image": true}),
            home: "home",
            mounts: Vec::new(),
            kept_paths: Vec::new(),
        }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.container
            .path()
            .canonicalize()
            .unwrap()
            .join("root")
            .join(path)
    }

    fn spec(&self) -> AgentSpec {
        let mount = |(kind, path): &(MountKind, &str)| json!({"kind": kind, "target": self.path(path)});
        let container = json!({
            "project": "a",
            "mounts": Vec::from_iter(self.mounts.iter().map(mount)),
            "kept_paths": Vec::from_iter(self.kept_paths.iter().map(|path| self.path(path))),
        });
        let spec = json!({"name": "a", "image": "a", "files": self.files, "container": container});
        serde_json::from_value(spec).unwrap()
    }

    fn write(&self, files: &str) {
        write(&self.path(""), files);
    }

    /// Saves, and starts in a new container of an image. Returns the files that the process finds.
    fn deploy(&mut self, files: &str) -> String {
        self.replica.save();
        // The paths stay the same, because a save names directories after them.
        fs::remove_dir_all(self.container.path()).unwrap();
        fs::create_dir(self.container.path()).unwrap();
        fs::create_dir_all(self.path("app")).unwrap();
        for (_, path) in &self.mounts {
            fs::create_dir_all(self.path(path)).unwrap();
        }
        self.write(files);
        self.start()
    }

    /// Starts from the latest save.
    fn start(&mut self) -> String {
        let restored = self.replica.restore();
        let entry = &self.replica.home.path().to_owned();
        let _ = fs::remove_dir_all(entry.join("files"));
        fs::remove_dir_all(self.replica.path("")).unwrap();
        fs::rename(restored, self.replica.path("")).unwrap();
        let spec = &self.spec();
        let layout = Layout {
            entry,
            spec,
            generation: 1,
            bundle: None,
            owner: None,
            is_in_place: false,
        };
        layout.prepare().unwrap();
        let points = Vec::from_iter(self.mounts.iter().map(|(_, path)| self.path(path)));
        let workdir = self.path("app");
        let home = self.path(self.home);
        let find = || {
            Ok(ImageDir::choose(
                spec,
                workdir.to_str().unwrap(),
                home.to_str(),
                spec.mounts(),
                &points,
            ))
        };
        self.with_layout(|layout| layout.restore(find).map(drop));

        // The scope would look for real mounts.
        let unmounted = AgentSpec {
            container: None,
            ..spec.clone()
        };
        let scope = Scope::of(&unmounted, entry, |_| PathBuf::new()).unwrap();
        let tree = self.replica.load().1;
        let replica = &mut self.replica;
        replica.tracker = Tracker::new(&replica.watcher, &replica.path(""), scope, tree, true);
        // Only events may find the next writes.
        replica.save();
        replica.tracker.disable_sweeps();
        read(&self.path(""))
    }

    fn with_layout(&self, step: impl FnOnce(&ImageLayout<'_>) -> io::Result<()>) {
        let layout = ImageLayout {
            entry: self.replica.home.path(),
            originals: &self.container.path().join("originals"),
            spec: &self.spec(),
            owner: None,
        };
        step(&layout).unwrap();
    }

    /// The names of the files in the next save.
    fn saved(&mut self) -> String {
        self.replica.save();
        let tree = self.replica.load().1;
        let files = tree
            .entries()
            .filter(|(path, entry)| matches!(entry, Entry::File(_)) && !path.starts_with(".quorate-files"));
        Vec::from_iter(files.map(|(path, _)| path.file_name().unwrap().to_str().unwrap())).join(" ")
    }

    fn notes(&self) -> String {
        image::notes(self.replica.home.path()).collect()
    }
}

#[test]
fn a_new_image_gets_the_replicas_changes_and_only_those_are_saved() {
    let mut service = Service::new();
    service.deploy("app/code=1 app/orders=0 app/gone=1 app/back=1 app/old/code=1 app/node_modules/a=1");
    service.write("app/orders=7 app/uploads/a=new app/gone= app/back= app/node_modules/b=2 etc/other=1");
    assert_eq!(service.saved(), "orders a");
    let next = "app/code=2 app/orders=0 app/gone=1 app/back=2";
    for _ in 0..2 {
        assert_eq!(
            service.deploy(next),
            "app/back=2 app/code=2 app/orders=7 app/uploads/a=new"
        );
        assert!(!service.path("app/old").exists());
        assert_eq!(service.notes(), "");
    }
}

#[test]
fn a_file_that_both_have_changed_stays_until_the_user_prefers_the_image() {
    let mut service = Service::new();
    service.deploy("app/orders=0 app/same=1 app/package-lock.json=1");
    service.write("app/orders=7 app/same=7 app/package-lock.json=7");
    service.saved();
    service.write("app/same=1");
    assert_eq!(
        service.deploy("app/orders=2 app/same=2 app/package-lock.json=2"),
        "app/orders=7 app/package-lock.json=2 app/same=2"
    );
    service.start();
    assert!(service.notes().contains("own orders is used"));
    service.files["prefer"] = json!({"orders": "bundle"});
    assert!(service.start().contains("app/orders=2"));
    assert_eq!(service.notes(), "");
}

#[test]
fn a_downloaded_copy_in_the_image_does_not_take_the_replicas_file_with_it() {
    let mut service = Service::new();
    service.deploy("");
    service.write("app/orders=7");
    service.deploy("app/orders=7");
    assert_eq!(service.deploy(""), "app/orders=7");
}

#[test]
fn a_database_never_gets_the_log_of_another() {
    let mut service = Service::new();
    service.deploy("app/a.db=#1 app/b.db=#1");
    service.write("app/a.db=#7 app/b.db-wal=7");
    assert_eq!(
        service.deploy("app/a.db=#2 app/a.db-wal=2 app/b.db=#2"),
        "app/a.db=#7 app/b.db=#1 app/b.db-wal=7"
    );
}

#[test]
fn a_used_container_goes_back_to_a_save_and_unsaved_files_can_be_set_aside() {
    let mut service = Service::new();
    service.deploy("app/code=1 app/orders=0 app/static/a=1");
    service.write("app/first=1");
    service.saved();
    let before = read(&service.path(""));
    for is_unsaved in [false, true] {
        service.write("app/first=2 app/orders=7 app/later/a=1 app/static= app/code= app/code/a=1");
        if is_unsaved {
            service.with_layout(|layout| layout.collect());
            let collected = read(&service.replica.path(".quorate-image.workdir"));
            assert_eq!(collected, "code/a=1 first=2 later/a=1 orders=7");
        }
        assert_eq!(service.start(), before);
    }
}

#[test]
fn only_the_listed_copies_of_a_project_are_kept() {
    let mut service = Service::new();
    service.mounts = ["app/files", "app/static"]
        .map(|path| (MountKind::Empty, path))
        .into();
    service.kept_paths = vec!["app/files", "etc/settings"];
    service.deploy("app/files/page=1 app/static/a=1 etc/settings=1 etc/other=1");
    service.write("app/files/made=7 app/static/a=7 etc/settings=7 etc/other=7");
    let next = "app/files/page=2 app/static/a=1 etc/settings=1 etc/other=1";
    assert_eq!(
        service.deploy(next),
        "app/files/made=7 app/files/page=2 app/static/a=1 etc/other=1 etc/settings=7"
    );
    // The files of a mount that was removed by mistake return with it.
    let listed = std::mem::take(&mut service.kept_paths);
    assert!(!service.deploy(next).contains("=7"));
    service.kept_paths = listed;
    assert!(service.deploy(next).contains("made=7"));
}

#[test]
fn a_new_mount_gets_the_files_that_it_hides_or_they_stay_in_the_saves() {
    let mut service = Service::new();
    service.deploy("app/data/orders=0");
    service.write("app/data/orders=7 app/data/new/a=1 app/cache/kept=1");
    service.mounts = vec![(MountKind::Volume, "app/data"), (MountKind::Tmpfs, "app/cache")];
    assert_eq!(
        service.deploy("app/data/orders=0"),
        "app/data/new/a=1 app/data/orders=7"
    );
    assert_eq!(service.saved(), "kept");
    assert!(service.notes().contains("has no place"));
}

#[test]
fn the_home_is_kept_without_its_cache_also_if_it_contains_the_workdir() {
    let mut service = Service::new();
    service.home = "";
    service.deploy("app/code=1 .local/site-packages/a=1");
    service.write("app/orders=7 .config/token=7 .cache/model=7");
    assert_eq!(service.saved(), "token orders");
    assert!(service.start().contains(".cache/model=7"));
    assert_eq!(
        service.deploy("app/code=2 .local/site-packages/a=2"),
        ".config/token=7 .local/site-packages/a=2 app/code=2 app/orders=7"
    );
}
