//! Round trips, and archives that must be refused.

use std::{
    fs,
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
    process::Command,
};

use tar::{EntryType, Header};

use super::*;
use crate::model::{MAX_BUNDLE_BYTES, digest, error_chain};

fn sample<W: Write>(out: W) -> W {
    let mut packer = Packer::new(out, 100);
    let attributes = Attributes {
        mode: 0o750,
        modified: 1_000_000,
    };
    packer.directory("bin".as_ref(), attributes).unwrap();
    packer
        .file("bin/run".as_ref(), attributes, 2, &b"hi"[..])
        .unwrap();
    packer.link("bin/again".as_ref(), "../bin/run".as_ref()).unwrap();
    let long = "n".repeat(200);
    packer
        .file(long.as_ref(), Attributes::of_bundle(false), 0, io::empty())
        .unwrap();
    packer.finish().unwrap()
}

/// Headers that are written without the checks of the `tar` crate: type, path, link target and size.
fn raw(entries: &[(EntryType, &str, &str, u64)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (kind, path, target, size) in entries {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(*size);
        header.set_mode(0o4777);
        header.set_cksum();
        bytes.extend(header.as_bytes());
    }
    bytes
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

#[test]
fn a_bundle_is_read_only_and_a_state_directory_keeps_its_attributes() {
    let dir = tempfile::tempdir().unwrap();
    let (bundle, state) = (dir.path().join("bundle"), dir.path().join("state"));
    let compressed = sample(compress(Vec::new()).unwrap()).finish().unwrap();
    unpack(&*compressed, &bundle, Kind::Bundle).unwrap();
    assert_eq!(fs::read(bundle.join("bin/again")).unwrap(), b"hi");
    let modes = ["", "bin", "bin/run", &"n".repeat(200)].map(|path| mode(&bundle.join(path)));
    assert_eq!(modes, [0o555, 0o555, 0o555, 0o444]);

    unpack(&*sample(Vec::new()), &state, Kind::StateDirectory { owner: None }).unwrap();
    assert_eq!(
        ["", "bin", "bin/run"].map(|path| mode(&state.join(path))),
        [0o700, 0o750, 0o750]
    );
    assert_eq!(fs::metadata(state.join("bin/run")).unwrap().mtime(), 1_000_000);
}

#[test]
fn the_output_of_tar_with_gzip_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("from/a")).unwrap();
    fs::write(dir.path().join("from/a/one"), "same").unwrap();
    fs::hard_link(dir.path().join("from/a/one"), dir.path().join("from/two")).unwrap();
    for format in ["--format=gnu", "--format=pax"] {
        let mut tar = Command::new("tar");
        let packed = tar.args([format, "-czf-", "-Cfrom", "."]).current_dir(dir.path());
        let to = dir.path().join(format);
        unpack(&*packed.output().unwrap().stdout, &to, Kind::Bundle).unwrap();
        assert_eq!(
            ["a/one", "two"].map(|path| fs::read(to.join(path)).unwrap()),
            [b"same"; 2]
        );
    }
}

#[test]
fn hostile_archives_are_refused_and_write_nothing_outside() {
    use EntryType::{Char, GNULongName, Link, Regular, Symlink};
    let long_name = [raw(&[(GNULongName, "x", "", 1 << 30)]), vec![b'a'; 1 << 20]].concat();
    for (archive, expected) in [
        (raw(&[(Regular, "../out", "", 0)]), "contains `..`"),
        (raw(&[(Regular, "/out", "", 0)]), "is absolute"),
        (raw(&[(Link, "a", "../secret", 0)]), "contains `..`"),
        (raw(&[(Symlink, "a", "/etc", 0)]), "outside the bundle"),
        (raw(&[(Symlink, "a/b", "../..", 0)]), "outside the bundle"),
        (
            raw(&[(Symlink, "a", ".", 0), (Symlink, "b", "a/..", 0)]),
            "outside the bundle",
        ),
        (
            raw(&[(Symlink, "a", ".", 0), (Symlink, "a/b", "..", 0)]),
            "File exists",
        ),
        (
            raw(&[(Regular, "a", "", 0), (Regular, "a", "", 0)]),
            "File exists",
        ),
        (raw(&[(Char, "null", "", 0)]), "not a regular file"),
        (
            raw(&[(Regular, "bomb", "", MAX_BUNDLE_BYTES + 1)]),
            "limit of 2048 MiB",
        ),
        (raw(&[(Regular, "short", "", 9)]), "is truncated"),
        (long_name, "exceed 64 KiB"),
        (b"not an archive".to_vec(), "not a valid tar archive"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let error = error_chain(&unpack(&*archive, &dir.path().join("to"), Kind::Bundle).unwrap_err());
        assert!(error.contains(expected), "{expected}: {error}");
        assert!(!dir.path().join("out").exists());
    }
}

#[test]
fn a_state_directory_is_not_written_through_its_links() {
    let dir = tempfile::tempdir().unwrap();
    let archive = raw(&[
        (EntryType::Symlink, "up", "..", 0),
        (EntryType::Regular, "up/out", "", 0),
    ]);
    unpack(
        &*archive,
        &dir.path().join("to"),
        Kind::StateDirectory { owner: None },
    )
    .unwrap_err();
    assert!(!dir.path().join("out").exists());
}

#[test]
fn packing_refuses_what_unpacking_would() {
    let file = |bytes, content: &[u8]| {
        let packed =
            Packer::new(io::sink(), 4).file("a".as_ref(), Attributes::of_bundle(false), bytes, content);
        packed.unwrap_err().to_string()
    };
    assert!(file(5, b"12345").contains("exceed the limit"));
    assert!(file(3, b"12").contains("changed while it was read"));
    let mut budget = Budget::new(0);
    let accepted = (0..).take_while(|_| budget.add("a".as_ref(), None, 0).is_ok());
    assert_eq!(accepted.count(), MAX_ARCHIVE_ENTRIES);
}

#[test]
fn the_digest_covers_what_is_appended_meanwhile() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_owned();
    let (blob, ()) = resume_digest_during(&path, &digest::Digest::default(), || {
        for piece in ["one, ", "two"] {
            // The hashing thread reaches the end of the file first.
            thread::sleep(Duration::from_millis(30));
            file.write_all(piece.as_bytes()).unwrap();
        }
    });
    assert_eq!(blob.unwrap(), digest::of(&b"one, two"[..]).unwrap());
}

#[test]
fn a_name_that_begins_like_compressed_data_is_only_a_name() {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt};
    for name in [&b"\x1f\x8b.bin"[..], b"\x28\xb5\x2f\xfd"].map(OsStr::from_bytes) {
        let (dir, mut packer) = (tempfile::tempdir().unwrap(), Packer::new(Vec::new(), 100));
        packer
            .file(name.as_ref(), Attributes::of_bundle(false), 2, &b"hi"[..])
            .unwrap();
        let to = dir.path().join("out");
        unpack(
            &packer.finish().unwrap()[..],
            &to,
            Kind::StateDirectory { owner: None },
        )
        .unwrap();
        assert_eq!(fs::read(to.join(name)).unwrap(), b"hi");
    }
}
