//! Collects the names that [inotify](https://man7.org/linux/man-pages/man7/inotify.7.html) reports as changed.
//!
//! All directories of a runner share one instance, because a user has only 128 by default. A thread keeps the kernel's queue short.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ffi::OsStr,
    fs::File,
    io,
    mem::{self, MaybeUninit},
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    thread,
    time::{Duration, Instant},
};

use nix::poll::{PollFd, PollFlags, poll};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use tokio::sync::Notify;

use super::{
    Check,
    recent::{Name, Recent},
};

/// With more changed names than this, a directory is scanned instead.
const MAX_NAMES: usize = 50_000;

/// The pause between the thread's reads, in which the kernel merges repeated events.
const PAUSE: Duration = Duration::from_millis(20);

/// The smallest event.
const EVENT_BYTES: u64 = 16;

/// A runner's inotify instance, which is created with the first watch.
#[derive(Default)]
pub(crate) struct Watcher(Mutex<Shared>);

#[derive(Default)]
struct Shared {
    instance: Option<Arc<OwnedFd>>,
    /// Each watch descriptor with its subscribers. Two placements of a replica may briefly watch the same directory.
    watches: BTreeSet<(i32, u64)>,
    events: HashMap<u64, Events>,
    recent: HashMap<u64, Recent>,
    last_id: u64,
}

#[derive(Default)]
struct Events {
    names: HashMap<Name, Check>,
    has_overflowed: bool,
    /// When the first and the last of them were read.
    times: Option<(Instant, Instant)>,
    written: Arc<Notify>,
}

impl Events {
    /// `None` stands for events that were lost.
    fn add(&mut self, event: Option<(Name, Check)>, now: Instant) {
        self.written.notify_one();
        self.times = Some((self.times.map_or(now, |(first, _)| first), now));
        match event.filter(|_| self.names.len() < MAX_NAMES) {
            Some((name, check)) => check.raise(self.names.entry(name).or_insert(check)),
            None => self.has_overflowed = true,
        }
    }
}

impl Watcher {
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn subscribe(self: &Arc<Self>) -> Subscription {
        let mut shared = self.lock();
        shared.last_id += 1;
        let id = shared.last_id;
        shared.events.insert(id, Events::default());
        shared.recent.insert(id, Recent::default());
        Subscription {
            watcher: self.clone(),
            id,
            paths: imbl::HashMap::new(),
            added: 0,
            descriptors: BTreeMap::new(),
            unwatched: BTreeSet::new(),
        }
    }

    fn add(self: &Arc<Self>, dir: &File, subscriber: u64) -> io::Result<i32> {
        // The lock keeps the thread from reading an event before its subscriber is known.
        let mut shared = self.lock();
        let instance = match shared.instance.clone() {
            Some(instance) => instance,
            None => {
                let instance = Arc::new(inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?);
                let (watcher, polled) = (Arc::downgrade(self), instance.clone());
                thread::Builder::new()
                    .name("inotify".into())
                    .spawn(move || keep_draining(&watcher, &polled))?;
                shared.instance.insert(instance).clone()
            }
        };
        // A file is closed only after its last mapping, whose writes raise no event.
        let written = WatchFlags::MODIFY | WatchFlags::CLOSE_WRITE | WatchFlags::ATTRIB;
        let moved = WatchFlags::DELETE | WatchFlags::MOVE | WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF;
        let flags = written | moved | WatchFlags::CREATE | WatchFlags::OPEN;
        // The agent could replace a part of the directory's own path with a link.
        let descriptor = inotify::add_watch(&instance, format!("/proc/self/fd/{}", dir.as_raw_fd()), flags)?;
        shared.watches.insert((descriptor, subscriber));
        Ok(descriptor)
    }

    fn remove(&self, descriptor: i32, subscriber: u64) {
        let mut shared = self.lock();
        shared.watches.remove(&(descriptor, subscriber));
        if let Some(instance) = shared
            .instance
            .as_ref()
            .filter(|_| subscribers(&shared.watches, descriptor).next().is_none())
        {
            // The kernel has already removed the watch of a deleted directory.
            let _ = inotify::remove_watch(instance, descriptor);
        }
    }
}

fn subscribers(watches: &BTreeSet<(i32, u64)>, descriptor: i32) -> impl Iterator<Item = u64> {
    watches
        .range((descriptor, 0)..=(descriptor, u64::MAX))
        .map(|(_, id)| *id)
}

fn keep_draining(watcher: &Weak<Watcher>, instance: &OwnedFd) {
    while watcher.upgrade().map(|watcher| watcher.lock().drain()).is_some() {
        thread::sleep(PAUSE);
        // The timeout lets the thread end after its watcher.
        let _ = poll(&mut [PollFd::new(instance.as_fd(), PollFlags::POLLIN)], 5_000_u16);
    }
}

impl Shared {
    /// Reads at least all events that are queued now. It returns even if programs keep adding more.
    fn drain(&mut self) {
        let Some(instance) = &self.instance else { return };
        let mut left = rustix::io::ioctl_fionread(instance).unwrap_or(u64::MAX) / EVENT_BYTES;
        let (mut buffer, now) = ([MaybeUninit::uninit(); 8 << 10], Instant::now());
        let mut reader = inotify::Reader::new(instance, &mut buffer);
        while (left > 0 || !reader.is_buffer_empty())
            && let Ok(event) = reader.next()
        {
            left = left.saturating_sub(1);
            let flags = event.events();
            if flags.contains(ReadFlags::QUEUE_OVERFLOW) {
                self.events.values_mut().for_each(|events| events.add(None, now));
                self.recent.values_mut().for_each(|recent| recent.forget(now));
            }
            if flags == ReadFlags::OPEN | ReadFlags::ISDIR {
                continue;
            }
            let name = event.file_name().map_or(&[][..], |name| name.to_bytes());
            let name = (event.wd(), OsStr::from_bytes(name).to_owned());
            // The parent of a directory reports what happens to the directory itself.
            let check = check_after(flags).filter(|_| !name.1.is_empty());
            for id in subscribers(&self.watches, event.wd()) {
                self.recent.entry(id).or_default().add(&name, flags, now);
                if let Some(check) = check {
                    self.events
                        .entry(id)
                        .or_default()
                        .add(Some((name.clone(), check)), now);
                }
            }
        }
    }
}

fn check_after(flags: ReadFlags) -> Option<Check> {
    match flags {
        ReadFlags::OPEN => None,
        ReadFlags::CLOSE_WRITE => Some(Check::Closed),
        _ if flags == ReadFlags::ATTRIB | ReadFlags::ISDIR => Some(Check::Mode),
        _ => Some(Check::Content),
    }
}

/// Where each watched directory was last found.
pub(crate) type Directories = imbl::HashMap<i32, Arc<Path>>;

/// Reads the recent events of a subscription, without taking them.
pub(crate) struct Observer {
    watcher: Arc<Watcher>,
    id: u64,
}

impl Observer {
    /// Calls `read` with the events of all system calls that have returned, unless the subscription has ended. It must be quick.
    pub(crate) fn with_recent<T>(&self, read: impl FnOnce(&mut Recent) -> T) -> Option<T> {
        let mut shared = self.watcher.lock();
        shared.drain();
        shared.recent.get_mut(&self.id).map(read)
    }
}

/// The watches of one state directory.
pub(crate) struct Subscription {
    watcher: Arc<Watcher>,
    id: u64,
    paths: Directories,
    /// How many directories have got a watch.
    added: u64,
    descriptors: BTreeMap<Arc<Path>, i32>,
    unwatched: BTreeSet<Arc<Path>>,
}

impl Subscription {
    /// Watches an open directory. Call it before listing the directory, so that each entry is in the list or in an event.
    pub(crate) fn watch(&mut self, dir: &File, path: &Arc<Path>) {
        let added = self.watcher.add(dir, self.id).ok();
        if added.is_none() || self.descriptors.get(path) != added.as_ref() {
            self.unwatch(path);
        }
        let Some(descriptor) = added else {
            self.unwatched.insert(path.clone());
            return;
        };
        if self.descriptors.get(path) == Some(&descriptor) {
            return;
        }
        self.added += 1;
        // A renamed directory keeps its descriptor, which must outlive the removal of its old path.
        if let Some(old) = self.paths.insert(descriptor, path.clone()) {
            self.descriptors.remove(&old);
        }
        self.descriptors.insert(path.clone(), descriptor);
    }

    /// Watches the state directory itself, whose parent has no watch. Returns whether it has been replaced by another one.
    pub(crate) fn watch_root(&mut self, root: &File) -> bool {
        let path = Arc::from(Path::new(""));
        let before = self.descriptors.get(&path).copied();
        self.watch(root, &path);
        self.descriptors.get(&path).copied() != before
    }

    pub(crate) fn unwatch(&mut self, path: &Path) {
        self.unwatched.remove(path);
        if let Some(descriptor) = self.descriptors.remove(path) {
            self.paths.remove(&descriptor);
            self.watcher.remove(descriptor, self.id);
        }
    }

    pub(crate) fn observer(&self) -> Observer {
        Observer {
            watcher: self.watcher.clone(),
            id: self.id,
        }
    }

    pub(crate) fn directories(&self) -> Directories {
        self.paths.clone()
    }

    /// A number that grows whenever a directory gets a watch.
    pub(crate) fn added(&self) -> u64 {
        self.added
    }

    /// Whether every directory has a watch.
    pub(crate) fn is_complete(&self) -> bool {
        self.unwatched.is_empty()
    }

    /// The times of the first and the last event that have not been taken.
    pub(crate) fn pending(&self) -> Option<(Instant, Instant)> {
        self.watcher.lock().events.get(&self.id)?.times
    }

    /// Notified as soon as there is an event that has not been taken. It is valid until the next [`Self::take`].
    pub(crate) fn written(&self) -> Option<Arc<Notify>> {
        Some(self.watcher.lock().events.get(&self.id)?.written.clone())
    }

    /// Returns the paths that were changed by all system calls that have returned, and the time of the first change.
    pub(crate) fn take(&mut self) -> (Vec<(Arc<Path>, Check)>, Option<Instant>) {
        let events = {
            let mut shared = self.watcher.lock();
            shared.drain();
            shared.recent.entry(self.id).or_default().taken = Some(Instant::now());
            mem::take(shared.events.entry(self.id).or_default())
        };
        let named = events.names.into_iter();
        let named =
            named.filter_map(|((dir, name), check)| Some((self.paths.get(&dir)?.join(name).into(), check)));
        let all = events
            .has_overflowed
            .then(|| (Path::new("").into(), Check::Stamp));
        (named.chain(all).collect(), events.times.map(|(first, _)| first))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.paths
            .keys()
            .for_each(|descriptor| self.watcher.remove(*descriptor, self.id));
        let mut shared = self.watcher.lock();
        shared.events.remove(&self.id);
        shared.recent.remove(&self.id);
    }
}
