//! Random file operations, with saves, folds, failed saves and crashes in between.

use std::{
    ffi::OsStr,
    fs::{File, Permissions},
    os::unix::{
        ffi::OsStrExt,
        fs::{FileExt, PermissionsExt, symlink},
    },
};

use proptest::{prelude::*, sample::select};

use super::*;

const NAMES: [&[u8]; 6] = [b"a", b"a.b", b"z", b"\xff\n *\\", b"a-shm", &[b'n'; 120]];

/// Each applies to an existing entry, a name in an existing directory, or both.
#[derive(Debug, Clone, Copy)]
enum Operation {
    Create,
    Write,
    Append,
    Resize,
    MakeDirectory,
    Rename,
    HardLink,
    Symlink,
    Remove,
    ChangeMode,
    SetAttribute,
    RemoveAttribute,
    SetTime,
    Map,
    WriteMapped,
    Save,
    FailedSave,
    Fold,
    RunnerCrash,
    MachineDeath,
}

#[derive(Debug, Clone, Copy)]
struct Step {
    kind: Operation,
    entry: usize,
    name: usize,
    offset: u64,
    size: usize,
    byte: u8,
}

fn step() -> impl Strategy<Value = Step> {
    use self::Operation::*;
    let kind = prop_oneof![
        6 => select(&[Create, Write, Rename, MakeDirectory, Save][..]),
        5 => select(&[Append, Resize, HardLink, Symlink, Remove, ChangeMode, Map, WriteMapped][..]),
        2 => select(&[SetAttribute, RemoveAttribute, SetTime][..]),
        1 => select(&[FailedSave, Fold, RunnerCrash, MachineDeath][..]),
    ];
    let (offset, size) = (
        select(&[0, 1, 16_383, 16_384, 40_000, 700_000][..]),
        select(&[0, 1, 512, 16_384, 50_000][..]),
    );
    (kind, 0..60_usize, 0..360_usize, offset, size, 0..4_u8).prop_map(
        |(kind, entry, name, offset, size, byte)| Step {
            kind,
            entry,
            name,
            offset,
            size,
            byte,
        },
    )
}

fn entries(dir: PathBuf) -> Vec<PathBuf> {
    let mut all = Vec::from_iter(fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()));
    all.sort();
    let below = Vec::from_iter(all.iter().filter(|path| path.is_dir()).cloned().flat_map(entries));
    [all, below].concat()
}

/// Many steps are impossible, such as renaming a directory into itself. Those fail and change nothing.
fn apply(replica: &mut Replica, program: &mut Option<Program>, step: Step) -> io::Result<()> {
    let all = entries(replica.path(""));
    let dirs = Vec::from_iter(
        all.iter()
            .filter(|path| path.is_dir() && path.as_os_str().len() < 200)
            .cloned()
            .chain([replica.path("")]),
    );
    let new =
        dirs[step.name / NAMES.len() % dirs.len()].join(OsStr::from_bytes(NAMES[step.name % NAMES.len()]));
    let (old, data) = (
        all.get(step.entry % all.len().max(1)).unwrap_or(&new),
        vec![step.byte; step.size],
    );
    let open = || File::options().write(true).open(old);
    match step.kind {
        Operation::Create => fs::write(new, data)?,
        Operation::Write => open()?.write_all_at(&data, step.offset)?,
        Operation::Append => File::options().append(true).open(old)?.write_all(&data)?,
        Operation::Resize => open()?.set_len(step.offset)?,
        Operation::MakeDirectory => fs::create_dir(new)?,
        Operation::Rename => fs::rename(old, &new)?,
        Operation::HardLink => fs::hard_link(old, &new)?,
        Operation::Symlink => symlink("./missing//".repeat(1 + 5 * usize::from(step.byte)) + "x", new)?,
        Operation::Remove => fs::remove_file(old).or_else(|_| fs::remove_dir_all(old))?,
        Operation::ChangeMode => fs::set_permissions(
            old,
            Permissions::from_mode([0o700, 0o1701, 0o2750, 0o4755][usize::from(step.byte)]),
        )?,
        Operation::SetAttribute => {
            let name = format!("user.{}", step.name % 2);
            rustix::fs::lsetxattr(
                old,
                name,
                &data[..step.size.min(512)],
                rustix::fs::XattrFlags::empty(),
            )?
        }
        Operation::RemoveAttribute => rustix::fs::lremovexattr(old, format!("user.{}", step.name % 2))?,
        Operation::SetTime => {
            let time = std::time::Duration::new(1 + step.offset, step.size as u32);
            File::open(old)?.set_modified(std::time::UNIX_EPOCH + time)?
        }
        Operation::Map if open()?.metadata()?.len() > 0 => {
            let path = old.as_os_str().as_bytes();
            let line = format!(
                "fd = os.open(bytes({path:?}), os.O_RDWR); m = mmap.mmap(fd, 0); os.close(fd); m[0] = 9"
            );
            program.get_or_insert_with(|| replica.run(INTERPRETER)).ask(&line);
        }
        Operation::Map | Operation::WriteMapped => program
            .iter_mut()
            .for_each(|program| program.ask("if m.size(): m[0] += 1")),
        Operation::Save => _ = replica.save_and_compare(),
        Operation::FailedSave => {
            replica.cut().unwrap();
            replica.tracker.scanner.discard();
        }
        Operation::Fold => _ = replica.fold(),
        Operation::RunnerCrash | Operation::MachineDeath => {
            let is_restored = matches!(step.kind, Operation::MachineDeath);
            if is_restored {
                *program = None;
                fs::remove_dir_all(replica.path("")).unwrap();
                fs::rename(replica.restore(), replica.path("")).unwrap();
            }
            let (_, tree) = replica.load();
            replica.tracker = Tracker::new(
                &replica.watcher,
                &replica.path(""),
                Default::default(),
                tree,
                is_restored,
            );
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 4, ..ProptestConfig::default() })]

    /// Sweeps would hide a missed event, so half of the cases have none. Only sweeps find writes through short-lived hard links.
    #[test]
    fn every_restore_equals_the_directory(steps in proptest::collection::vec(step(), 1..80), has_sweeps in any::<bool>()) {
        let (mut replica, mut program) = (Replica::new(), None);
        for step in steps.into_iter().filter(|step| has_sweeps || !matches!(step.kind, Operation::HardLink)) {
            let _ = apply(&mut replica, &mut program, step);
            if !has_sweeps {
                replica.tracker.disable_sweeps();
            }
        }
        replica.save_and_compare();
        drop(program);
        replica.save_last();
        prop_assert_eq!(directory_times(&replica.restore()), directory_times(&replica.path("")));
    }
}
