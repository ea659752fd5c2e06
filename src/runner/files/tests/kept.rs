//! Code, homes and volumes in saves. Each deploy is tried both in place and from a restored save, which must give the same files.

use std::os::unix::fs::{PermissionsExt, lchown};

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::{
    files::{
        kept::{scope::Scope, volumes::Volume, written::has_own_files},
        layout::{self, Layout},
    },
    model::{AgentSpec, BundleId, Mount, MountKind},
    save_format::{self, Entry},
};

/// Files as `PATH=TEXT`, separated by spaces. `#` stands for the header of an SQLite database, and `PATH=` deletes.
pub(super) fn write(root: &Path, files: &str) {
    for (path, text) in files.split_whitespace().map(|one| one.split_once('=').unwrap()) {
        let path = root.join(path);
        if path.is_dir() {
            fs::remove_dir_all(&path).unwrap();
        }
        if text.is_empty() {
            let _ = fs::remove_file(path);
        } else if fs::create_dir_all(path.parent().unwrap()).is_ok() {
            fs::write(&path, text.replace('#', "SQLite format 3\0")).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
        }
    }
}

pub(super) fn read(root: &Path) -> String {
    let files = contents(root)
        .into_keys()
        .filter(|path| !root.join(path).is_dir());
    let files = files.map(|path| {
        format!(
            "{}={}",
            path.display(),
            String::from_utf8_lossy(&fs::read(root.join(&path)).unwrap())
        )
    });
    Vec::from_iter(files).join(" ").replace("SQLite format 3\0", "#")
}

struct Project {
    replica: Replica,
    spec: AgentSpec,
    generation: u64,
    is_in_place: bool,
}

impl Project {
    fn both(files: Value, kept: &[&str]) -> [Self; 2] {
        let spec = json!({"name": "a", "files": files, "bundles": {"code": "0".repeat(64), "writable": true, "kept_files": kept}});
        [true, false].map(|is_in_place| Self {
            replica: Replica::new(),
            spec: serde_json::from_value(spec.clone()).unwrap(),
            generation: 0,
            is_in_place,
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.replica.home.path().join("files").join(name)
    }

    fn write(&self, files: &str) {
        write(&self.path("code"), files);
    }

    /// Returns the files that the next process finds.
    fn deploy(&mut self, files: &str) -> String {
        self.replica.save();
        if !self.is_in_place {
            let restored = self.replica.restore();
            let _ = fs::remove_dir_all(self.path(""));
            fs::remove_dir_all(self.replica.path("")).unwrap();
            fs::rename(restored, self.replica.path("")).unwrap();
        }
        self.lay_out(files).unwrap();
        let (tree, replica) = (self.replica.load().1, &mut self.replica);
        let scope = Scope::of(&self.spec, replica.home.path(), |_| PathBuf::new()).unwrap();
        replica.tracker = Tracker::new(
            &replica.watcher,
            &replica.path(""),
            scope,
            tree,
            !self.is_in_place,
        );
        // Only events may find the next writes.
        replica.save();
        replica.tracker.disable_sweeps();
        read(&self.path("code"))
    }

    fn lay_out(&mut self, files: &str) -> io::Result<()> {
        let bundle = tempfile::tempdir().unwrap();
        write(bundle.path(), files);
        self.generation += 1;
        let layout = Layout {
            entry: self.replica.home.path(),
            spec: &self.spec,
            generation: self.generation as _,
            bundle: Some(crate::bundles::code::Code::whole(
                BundleId(digest::of(files.as_bytes()).unwrap().id),
                bundle.path(),
            )),
            owner: None,
            is_in_place: self.is_in_place,
        };
        layout.prepare().map(drop)
    }

    fn saved(&mut self, dir: &str) -> String {
        self.replica.save();
        read(&self.replica.restore().join(".quorate-files").join(dir))
    }

    fn notes(&self) -> String {
        layout::notes(&self.path("")).collect()
    }
}

#[test]
fn a_deploy_replaces_the_code_and_keeps_writes_and_deletions() {
    for mut project in Project::both(json!({}), &[]) {
        project.deploy("app=1 data=0 first-run=1 old/lib=1 pages/a=1 pages/b=1 untracked=0");
        assert!(!has_own_files(project.replica.home.path()));
        project.write("data=9 first-run= pages= media/up=9 untracked=9 old/__pycache__/lib=1");
        assert!(has_own_files(project.replica.home.path()));
        let next = "app=2 data=0 first-run=1 pages/a=1 pages/b=2";
        for _ in 0..2 {
            assert_eq!(
                project.deploy(next),
                "app=2 data=9 media/up=9 pages/b=2 untracked=9"
            );
        }
        assert!(!project.path("code/old").exists() && project.notes().is_empty());
    }
}

#[test]
fn a_file_that_both_sides_changed_stays_until_the_bundle_is_chosen() {
    for mut project in Project::both(json!({}), &[]) {
        project.deploy("app=1 gone=0 orders=0 settings=0");
        project.write("created=9 gone=9 orders=9 settings=9");
        for version in 2..4 {
            let next = format!("app={version} created={version} orders={version} settings=3");
            assert_eq!(
                project.deploy(&next),
                format!("app={version} created=9 gone=9 orders=9 settings=9")
            );
            assert!(project.notes().contains("own created, orders, settings is used"));
        }
        // The choice alone is enough, without another bundle.
        project.spec.files = serde_json::from_value(json!({"prefer": {"settings": "bundle"}})).unwrap();
        let same = "app=3 created=3 orders=3 settings=3";
        assert_eq!(project.deploy(same), "app=3 created=9 gone=9 orders=9 settings=3");
        assert!(project.notes().contains("own created, orders is used"));
        project.write("settings=8");
        assert_eq!(project.deploy(same), "app=3 created=9 gone=9 orders=9 settings=8");
        assert_eq!(project.saved("replaced"), "3/settings=9");
    }
}

#[test]
fn a_choice_for_a_directory_spares_the_files_that_the_replica_created() {
    for mut project in Project::both(json!({"prefer": {"d": "bundle", "queue": "replica"}}), &[]) {
        project.deploy("d/a=1 queue/a=1");
        project.write("d/a=9 d/upload=9 queue/a=");
        assert_eq!(project.deploy("queue/a=2"), "d/upload=9");
    }
}

#[test]
fn lock_files_and_excluded_files_follow_the_bundle() {
    for mut project in Project::both(json!({"exclude": ["built/"]}), &[]) {
        project.deploy("app.log=1 built/a=1 uv.lock=1");
        project.write("app.log=9 built/a=9 uv.lock=9");
        let next = "app.log=2 built/a=2 uv.lock=2";
        assert_eq!(project.deploy(next), "app.log=9 built/a=2 uv.lock=2");
    }
}

#[test]
fn a_replaced_file_is_named_and_retained_and_returns_with_a_rollback() {
    for mut project in Project::both(json!({"prefer": {"d": "bundle", "settings": "bundle"}}), &[]) {
        project.deploy("app=1 settings=0");
        project.write("d/memory=9 settings=9");
        assert_eq!(
            project.deploy("app=2 d/memory=1 settings=1"),
            "app=2 d/memory=1 settings=1"
        );
        assert!(project.notes().contains("replaced d/memory, settings"));
        assert_eq!(project.saved("replaced"), "2/d/memory=9 2/settings=9");
        project.write("d/memory=2");
        assert_eq!(project.deploy("app=1 settings=0"), "app=1 d/memory=9 settings=9");
    }
}

#[test]
fn a_rollback_does_not_bring_back_the_first_content_of_a_written_file() {
    for mut project in Project::both(json!({}), &[]) {
        project.deploy("copied=0 dropped=0");
        project.write("copied=9 dropped=9");
        project.deploy("copied=9");
        assert_eq!(project.deploy("copied=0 dropped=0"), "copied=9 dropped=9");
    }
}

#[test]
fn an_upload_outlives_a_bundle_that_had_a_copy_of_it() {
    for mut project in Project::both(json!({}), &[]) {
        project.deploy("app=1");
        project.write("media/a=9");
        project.deploy("app=2 media/a=9");
        project.deploy("app=3 media/a=9");
        assert_eq!(project.deploy("app=4"), "app=4 media/a=9");
    }
}

#[test]
fn a_written_database_is_never_replaced_or_mixed_with_a_bundled_one() {
    for mut project in Project::both(json!({}), &[]) {
        project.deploy("logged=#1 read=#1 written=#1");
        project.write("logged-wal=9 written=#9");
        fs::write(project.path("code/read-wal"), "").unwrap();
        // The second bundle has a downloaded copy of the replica's database.
        for (version, written) in [(2, 2), (3, 9), (4, 4)] {
            let found = project.deploy(&format!(
                "logged=#2 read=#{version} written=#{written} written-wal=2"
            ));
            assert_eq!(
                found,
                format!("logged=#1 logged-wal=9 read=#{version} read-wal= written=#9")
            );
        }
        assert!(project.notes().contains("own logged, written"));
    }
}

#[test]
fn listed_files_and_directories_get_only_their_first_content() {
    for mut project in Project::both(json!({"exclude": ["media"]}), &["media", "d/linked"]) {
        write(&project.replica.path(""), "d%linked=9 d%linked-wal=9");
        project.deploy("d/linked=1 d/linked-journal=1 media/a=1");
        assert_eq!(
            project.deploy("d/linked=2 media/a=2 media/b=2"),
            "d/linked=9 d/linked-wal=9 media/a=1"
        );
        project.spec.files = None;
        project.lay_out("").unwrap();
        assert!(read(&project.replica.path("")).ends_with(" d%linked=9 d%linked-wal=9 media/a=1"));
    }
}

#[test]
fn a_listed_file_is_in_the_state_directory_whether_or_not_files_are_kept() {
    for mut project in Project::both(json!({}), &["data/a"]) {
        project.spec.checkpoint.get_or_insert_default().directory = true;
        let stored = project.replica.path("data%a");
        project.deploy("main=1");
        assert_eq!(project.deploy("main=2"), "main=2");
        fs::write(&stored, "own").unwrap();
        assert_eq!(project.saved("code"), "data/a=own");
        assert_eq!(project.deploy("main=3"), "data/a=own main=3");
        assert!(!project.replica.restore().join("data%a").is_symlink());
        project.spec.files = None;
        project.lay_out("main=4").unwrap();
        assert_eq!(fs::read_to_string(stored).unwrap(), "own");
    }
}

#[test]
fn a_save_has_neither_the_bundle_nor_caches_nor_exclusions() {
    for mut project in Project::both(json!({"exclude": ["*.log", "/tmp/"]}), &[]) {
        project.deploy("app=1 node_modules/lib=1");
        project.write(
            "a=1 d/000003.log=1 d/a.log=1 d/a.log-wal=1 d/tmp/a=1 tmp/a=1 __pycache__/a=1 node_modules/a=1 tagged/a=1",
        );
        write(&project.path("home"), ".cache/a=1 .config/a=1");
        assert_eq!(project.saved("home"), ".config/a=1");
        fs::write(
            project.path("code/tagged/CACHEDIR.TAG"),
            "Signature: 8a477f597d28d172789f06886806bc55",
        )
        .unwrap();
        assert_eq!(project.saved("code"), "a=1 d/000003.log=1 d/tmp/a=1");
        assert!(
            project
                .deploy("node_modules/lib=2")
                .contains("node_modules/lib=2")
        );
    }
}

#[test]
fn a_mapped_write_to_a_bundled_file_is_saved() {
    let [mut project, _] = Project::both(json!({}), &[]);
    project.deploy("counter=1");
    let mut program = project.replica.run(INTERPRETER);
    program.ask(
        "file = open('../files/code/counter', 'r+b'); memory = mmap.mmap(file.fileno(), 0); memory[0] = 49",
    );
    assert_eq!(project.saved("code"), "");
    program.ask("memory[0] = 50");
    assert_eq!(project.saved("code"), "counter=2");
}

#[test]
fn a_rollback_undoes_an_interrupted_deploy() {
    let [mut project, _] = Project::both(json!({"prefer": {"z": "bundle"}}), &[]);
    project.deploy("app=1 z=1");
    project.write("z=9 ../replaced/2=obstacle");
    project.lay_out("added=2 app=2 z=2").unwrap_err();
    assert_eq!(read(&project.path("code")), "added=2 app=2 z=9");
    project.lay_out("app=1 z=1").unwrap();
    assert_eq!(read(&project.path("code")), "app=1 z=9");
}

#[test]
fn a_deploy_does_not_write_through_the_replicas_links() {
    for mut project in Project::both(json!({"prefer": {"lib": "bundle"}}), &[]) {
        let outside = tempfile::tempdir().unwrap();
        project.deploy("lib/a=1");
        project.write("lib=");
        std::os::unix::fs::symlink(outside.path(), project.path("code/lib")).unwrap();
        assert_eq!([project.deploy("lib/a=2"), read(outside.path())], ["lib/a=2", ""]);
    }
}

#[test]
fn a_new_volume_gets_its_save_with_owners_and_an_interrupted_restore_is_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    write(&root, "of-image=1 d/mounted/a=1 .quorate-restore/pending=1");
    let own = root.metadata().map(|found| (found.uid(), found.gid())).unwrap();
    let owner = lchown(root.join("of-image"), Some(70), Some(71)).map_or(own, |()| (70, 71));
    let mount = Mount::of(MountKind::Volume, "data", root.to_str().unwrap());
    let volume = Volume::open(&mount, &[root.clone(), root.join("d/mounted")]).unwrap();

    let (mut replica, mut segments) = (Replica::new(), save_format::Layout::default());
    for path in [
        volume.name.clone(),
        volume.name.join("d"),
        volume.name.join("d/e"),
    ] {
        segments.add_change(
            &path,
            None,
            Some(&Entry::Directory {
                mode: 0o2750,
                owner,
                details: Default::default(),
            }),
        );
    }
    replica.chain.0.push(
        segments.finish()[0]
            .template()
            .unwrap()
            .fill(|_, _| Ok(()))
            .unwrap(),
    );
    let plan = Plan::new(replica.load().1.into(), Some(volume.name.clone()));
    let unpack = |root: &Path| Writer::run(&plan, root, None, io::empty());
    volume
        .restore(|root| unpack(root).and(Err(io::ErrorKind::StorageFull.into())))
        .unwrap_err();
    assert!(volume.is_new().unwrap());
    volume.restore(unpack).unwrap();
    assert!(!volume.is_new().unwrap());
    assert_eq!(read(&root), "d/mounted/a=1");
    for found in ["", "d", "d/e"].map(|path| root.join(path).metadata().unwrap()) {
        assert_eq!(
            (found.mode() & 0o7777, (found.uid(), found.gid())),
            (0o2750, owner)
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_restored_replica_has_the_same_files_as_one_that_stayed(
        steps in prop::collection::vec(("([ab](/[ab])?(-wal)?=#?[12] ){0,4}", "([ab](/[ab])?(-wal)?=(#?[19])? ){0,3}"), 2..5),
        prefer in prop::collection::btree_map("[ab](/a)?", "bundle|replica", 0..3),
    ) {
        let mut projects = Project::both(json!({"prefer": prefer}), &[]);
        for (bundle, writes) in &steps {
            let [stayed, restored] = projects.each_mut().map(|project| project.deploy(bundle));
            prop_assert_eq!(stayed, restored);
            projects.iter().for_each(|project| project.write(writes));
        }
    }
}

#[test]
fn a_virtual_environment_is_saved_although_it_gets_a_cache_tag_first() {
    const TAG: &str = "Signature: 8a477f597d28d172789f06886806bc55";
    for mut project in Project::both(json!({}), &[]) {
        project.deploy("app=1");
        project.write(".venv/lib/package=1 target/object=1");
        for dir in [".venv", "target"] {
            fs::write(project.path("code").join(dir).join("CACHEDIR.TAG"), TAG).unwrap();
        }
        assert_eq!(project.saved("code"), "");
        project.write(".venv/pyvenv.cfg=1");
        let saved = project.saved("code");
        assert!(
            saved.contains(".venv/lib/package=1") && !saved.contains("target"),
            "{saved}"
        );
        let note = project.replica.tracker.note().unwrap();
        assert_eq!(note, "directories with a CACHEDIR.TAG are not saved (target)");
    }
}

#[test]
fn a_bundled_file_keeps_its_time_until_a_deploy_changes_it() {
    for mut project in Project::both(json!({}), &[]) {
        let times = |project: &Project| {
            ["same", "changed"].map(|name| {
                project
                    .path("code")
                    .join(name)
                    .metadata()
                    .unwrap()
                    .modified()
                    .unwrap()
            })
        };
        project.deploy("same=1 changed=1");
        let first = times(&project);
        project.deploy("same=1 changed=2");
        let second = times(&project);
        assert!(second[0] == first[0] && second[1] > first[1]);
        project.deploy("same=1 changed=2");
        assert_eq!(times(&project), second);
    }
}
