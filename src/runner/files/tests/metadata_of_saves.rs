//! Tests of the metadata in a save, and of the files that a restore reuses.

use std::{
    fs::{File, Permissions},
    os::unix::{
        fs::{FileExt, PermissionsExt, symlink},
        net::UnixListener,
    },
};

use super::*;
use crate::files::{kept::scope::Scope, restore::leftovers};

#[test]
fn a_directorys_time_starts_no_save_but_joins_the_next_one() {
    let mut replica = Replica::new();
    fs::create_dir(replica.path("dir")).unwrap();
    replica.save();
    fs::write(replica.path("dir/journal"), "x").unwrap();
    fs::remove_file(replica.path("dir/journal")).unwrap();
    File::open(replica.path("dir"))
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH + std::time::Duration::new(5, 6))
        .unwrap();
    assert_eq!(replica.cut().unwrap(), Cut::Unchanged);
    fs::write(replica.path("other"), "x").unwrap();
    replica.save();
    assert_eq!(
        directory_times(&replica.restore()),
        directory_times(&replica.path(""))
    );
}

#[test]
fn a_tar_archive_keeps_special_bits_and_the_times_of_directories() {
    let mut replica = Replica::new();
    let long = format!("dir/{}", "n".repeat(120));
    fs::create_dir(replica.path("dir")).unwrap();
    fs::write(replica.path(&long), "content").unwrap();
    for (name, mode) in [("dir", 0o3770), (&long, 0o4750)] {
        fs::set_permissions(replica.path(name), Permissions::from_mode(mode)).unwrap();
    }
    // A tar archive has whole seconds.
    for (name, seconds) in [("dir", 5), (&long, 9)] {
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(seconds);
        File::open(replica.path(name))
            .unwrap()
            .set_modified(time)
            .unwrap();
    }
    replica.save();
    let exported = replica.export();
    assert_eq!(contents(&exported), contents(&replica.path("")));
    assert_eq!(directory_times(&exported), directory_times(&replica.path("")));
}

#[test]
fn a_restore_downloads_only_the_blocks_that_its_directory_lacks() {
    for is_known in [false, true] {
        let mut replica = Replica::new();
        fs::write(replica.path("large"), distinct(1, 1 << 20)).unwrap();
        fs::hard_link(replica.path("large"), replica.path("same")).unwrap();
        fs::write(replica.path("old"), "old").unwrap();
        replica.save();
        assert_eq!(replica.restore_over(None), (1 << 20) + 3);
        let known = is_known.then(|| replica.load().1);

        let large = File::options().write(true).open(replica.path("large")).unwrap();
        large.write_all_at(b"new", 100_000).unwrap();
        fs::remove_file(replica.path("old")).unwrap();
        replica.save();
        assert_eq!(replica.restore_over(known.as_ref()), 16 << 10);
        assert_eq!(
            contents(&replica.home.path().join("restored")),
            contents(&replica.path(""))
        );
    }
}

#[test]
fn a_restore_repairs_a_stale_copy_and_writes_through_no_link() {
    let mut replica = Replica::new();
    fs::create_dir(replica.path("dir")).unwrap();
    for name in ["damaged", "dir/inner", "linked", "shared"] {
        fs::write(replica.path(name), "right").unwrap();
    }
    replica.save();
    let copy = replica.restore();
    let outside = replica.home.path().join("outside");
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("inner"), "other").unwrap();
    fs::set_permissions(outside.join("inner"), Permissions::from_mode(0o444)).unwrap();
    // A power cut can leave other content under the same size and time.
    let time = copy.join("damaged").metadata().unwrap().modified().unwrap();
    fs::write(copy.join("damaged"), "wrong").unwrap();
    File::open(copy.join("damaged"))
        .unwrap()
        .set_modified(time)
        .unwrap();
    fs::remove_dir_all(copy.join("dir")).unwrap();
    symlink(&outside, copy.join("dir")).unwrap();
    fs::remove_file(copy.join("linked")).unwrap();
    symlink(outside.join("inner"), copy.join("linked")).unwrap();
    fs::remove_file(copy.join("shared")).unwrap();
    fs::hard_link(outside.join("inner"), copy.join("shared")).unwrap();

    assert_eq!(contents(&replica.restore()), contents(&replica.path("")));
    assert_eq!(fs::read_to_string(outside.join("inner")).unwrap(), "other");
}

#[test]
fn a_cached_directory_loses_the_sockets_that_a_move_would_lose() {
    let mut replica = Replica::new();
    fs::create_dir(replica.path("run")).unwrap();
    fs::write(replica.path("run/data"), "kept").unwrap();
    UnixListener::bind(replica.path("run/socket")).unwrap();
    replica.save_last();
    let tree = replica.load().1;
    leftovers::remove(&replica.path(""), &Scope::default(), &tree).unwrap();
    assert_eq!(
        Vec::from_iter(walk(&replica.path("")).into_keys()),
        ["run", "run/data"].map(PathBuf::from)
    );
}
