//! Saves real directories into memory, and compares each restore with the original.

mod baseline;
mod cuts;
mod image;
mod kept;
mod metadata_of_saves;
mod overlayfs;
mod property;
mod rewrites;
mod room;
mod unseen_writes;
mod wal;

use std::{
    collections::BTreeMap,
    fs,
    io::{self, BufRead, BufReader, Write},
    os::unix::{ffi::OsStringExt, fs::MetadataExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
};

use futures::future::BoxFuture;
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::{
    archive::{self, Kind},
    files::{
        changes::watch::Watcher,
        cut::{Cut, Tracker},
        restore::{plan::Plan, write::Writer},
    },
    model::{
        digest,
        save::{Segment, SegmentRead},
    },
    process::shims::{Membership, Shims},
    save_format::{Catalog, Export, Fold, Source, Template, Tree},
};

#[derive(Default)]
struct Chain(Vec<Vec<u8>>);

impl Source for Chain {
    fn sizes(&self) -> Vec<u32> {
        self.0.iter().map(|segment| segment.len() as u32).collect()
    }

    fn read(&mut self, request: SegmentRead) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        let parts = request
            .ranges
            .iter()
            .map(|range| &self.0[range.segment as usize][range.offset as usize..][..range.bytes as usize]);
        Box::pin(std::future::ready(Ok(Vec::from_iter(parts).concat())))
    }
}

/// A state directory with its tracker and its saves.
struct Replica {
    home: TempDir,
    watcher: Arc<Watcher>,
    tracker: Tracker,
    chain: Chain,
    shims: Shims,
    runtime: Runtime,
}

impl Replica {
    fn new() -> Self {
        // A user has few inotify instances.
        static WATCHER: std::sync::LazyLock<Arc<Watcher>> = std::sync::LazyLock::new(Arc::default);
        let (home, watcher) = (tempfile::tempdir().unwrap(), WATCHER.clone());
        fs::create_dir(home.path().join("state")).unwrap();
        let tracker = Tracker::new(
            &watcher,
            &home.path().join("state"),
            Default::default(),
            Tree::default(),
            true,
        );
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        Self {
            home,
            watcher,
            tracker,
            chain: Chain::default(),
            shims: Shims::default(),
            runtime,
        }
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.home.path().join("state").join(name)
    }

    fn cut(&mut self) -> Result<Cut, String> {
        self.tracker.pauses = Default::default();
        self.tracker.cut(Some(&self.shims), false)
    }

    /// Returns the size of the delta.
    fn save(&mut self) -> usize {
        assert_ne!(self.cut().unwrap(), Cut::Deferred);
        self.send()
    }

    /// Whether output would pass without a cut.
    fn is_saved(&self) -> bool {
        self.tracker.witness().upgrade().unwrap().is_saved()
    }

    /// Takes the save that follows an exit.
    fn save_last(&mut self) {
        self.tracker.cut(None, true).unwrap();
        self.send();
    }

    fn send(&mut self) -> usize {
        let delta = self.tracker.scanner.draft.take_delta().unwrap();
        self.chain
            .0
            .extend((0..delta.sizes().len()).map(|at| delta.segment(at).unwrap()));
        self.tracker.commit();
        delta.sizes().iter().sum()
    }

    fn load(&mut self) -> (Catalog, Tree) {
        self.runtime.block_on(Catalog::load(&mut self.chain)).unwrap()
    }

    /// Returns the size of the segments that did not exist before.
    fn fold(&mut self) -> usize {
        let (catalog, tree) = self.load();
        let places = Vec::from_iter(
            self.chain
                .0
                .iter()
                .map(|one| Segment::whole(digest::of(&one[..]).unwrap())),
        );
        let plan = Fold::plan(&catalog, &tree, &places);
        let mut folded = Vec::from_iter(plan.kept.iter().map(|at| self.chain.0[*at].clone()));
        for header in plan.new {
            folded.push(
                self.runtime
                    .block_on(catalog.fill(&mut self.chain, Arc::new(header.template().unwrap())))
                    .unwrap(),
            );
        }
        let new = folded
            .iter()
            .filter(|one| !self.chain.0.contains(one))
            .map(Vec::len)
            .sum();
        self.chain.0 = folded;
        new
    }

    /// Restores the latest save over whatever an earlier restore has left.
    fn restore(&mut self) -> PathBuf {
        self.restore_over(None);
        self.home.path().join("restored")
    }

    /// Returns the number of bytes that it has downloaded.
    fn restore_over(&mut self, known: Option<&Tree>) -> usize {
        let (catalog, tree) = self.load();
        let to = self.home.path().join("restored");
        fs::create_dir_all(&to).unwrap();
        let mut plan = Plan::new(tree.into(), None);
        plan.reuse(&to, known).unwrap();
        let parts = Template::of_blocks(plan.missing());
        let parts = parts.map(|part| {
            self.runtime
                .block_on(catalog.fill(&mut self.chain, part))
                .unwrap()
        });
        let blocks = Vec::from_iter(parts).concat();
        Writer::run(&plan, &to, None, &blocks[..]).unwrap();
        blocks.len()
    }

    /// Unpacks the tar archive of the latest save into a new directory.
    fn export(&mut self) -> PathBuf {
        let ((catalog, tree), to) = (self.load(), self.home.path().join("exported"));
        let parts = Export::new(&tree).map(|part| {
            self.runtime
                .block_on(catalog.fill(&mut self.chain, part))
                .unwrap()
        });
        let archive = Vec::from_iter(parts).concat();
        assert_eq!(archive.len() as u64, tree.archive_bytes());
        let _ = fs::remove_dir_all(&to);
        archive::unpack(&archive[..], &to, Kind::StateDirectory { owner: None }).unwrap();
        to
    }

    fn save_and_compare(&mut self) -> usize {
        let bytes = self.save();
        assert_eq!(contents(&self.restore()), contents(&self.path("")));
        bytes
    }

    /// Starts a Python program in the directory, below a shell that stands for its shim.
    fn run(&self, script: &str) -> Program {
        let mut command = Command::new("sh");
        command
            .args(["-c", "python3 -uS -c \"$0\"; true", script])
            .current_dir(self.path(""))
            .process_group(0);
        let child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Program {
            _membership: self.shims.add(child.id().cast_signed()),
            child,
        }
    }
}

struct Program {
    child: Child,
    _membership: Membership,
}

/// Runs each line that it reads, and then prints one.
const INTERPRETER: &str = "import mmap, os, sys\nfor line in sys.stdin:\n exec(line)\n print()";

impl Program {
    fn ask(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
        let read = BufReader::new(self.child.stdout.as_mut().unwrap()).read_line(&mut String::new());
        assert_eq!(read.unwrap(), 1, "{line}");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = killpg(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGKILL);
        let _ = self.child.wait();
    }
}

/// The type, permissions, content, attributes and first name of everything in a directory, and the times of all but directories.
fn contents(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut all = BTreeMap::new();
    let mut names = BTreeMap::new();
    for (path, found) in walk(root) {
        let at = root.join(&path);
        let content = match found.is_file() {
            true => fs::read(&at).unwrap(),
            false => fs::read_link(&at).unwrap_or_default().into_os_string().into_vec(),
        };
        let time = (!found.is_dir()).then(|| found.modified().unwrap());
        let attributes = ["user.0", "user.1"].map(|name| {
            let mut value = [0; 1024];
            rustix::fs::lgetxattr(&at, name, &mut value)
                .ok()
                .map(|size| value[..size].to_vec())
        });
        let first = found
            .is_file()
            .then(|| names.entry(found.ino()).or_insert(path.clone()));
        let hash = digest::of(&content[..]).unwrap();
        let described = format!("{:o} {time:?} {hash:?} {attributes:?} {first:?}", found.mode());
        all.insert(path, described);
    }
    all
}

fn directory_times(root: &Path) -> BTreeMap<PathBuf, std::time::SystemTime> {
    let dirs = walk(root).into_iter().filter(|(_, found)| found.is_dir());
    dirs.map(|(path, found)| (path, found.modified().unwrap()))
        .collect()
}

/// Everything below a directory, by its relative path.
fn walk(root: &Path) -> BTreeMap<PathBuf, fs::Metadata> {
    let mut all = BTreeMap::new();
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
            let found = fs::symlink_metadata(&path).unwrap();
            dirs.extend(found.is_dir().then_some(path.clone()));
            all.insert(path.strip_prefix(root).unwrap().to_owned(), found);
        }
    }
    all
}

/// Bytes in which no two blocks are equal.
fn distinct(seed: u8, size: usize) -> Vec<u8> {
    let mut bytes = vec![seed; size];
    for (number, page) in bytes.as_chunks_mut::<4096>().0.iter_mut().enumerate() {
        page[..8].copy_from_slice(&(number as u64).to_le_bytes());
    }
    bytes
}
