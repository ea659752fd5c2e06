//! Registers each agent's own user and group as `agent-UID`, so that `getpwuid` finds them. Everything here blocks.
//!
//! An entry lasts as long as its home directory, so entries that a crashed runner left behind are removed by the next one.
//! Failures are logged and do not stop the agent, because most programs never look their user up.

use std::{
    collections::BTreeSet,
    fs::{self, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt, PermissionsExt, fchown, symlink},
    path::Path,
    sync::{Mutex, Once},
    thread,
    time::Duration,
};

use rustix::fs::{FlockOperation, fcntl_lock};
use serde_json::{Value, json};

use super::account::{GROUP, PASSWD, read_table};

/// The full name of agents' users. Entries without it are never removed.
const MARK: &str = "Quorate agent";

/// The directory of user records that nss-systemd(8) reads.
const DROP_INS: &str = "/run/userdb";

#[derive(Debug, Clone, Copy)]
pub(crate) enum UserDb {
    /// A container's `/etc/passwd` and `/etc/group`.
    Files,
    /// systemd's user records. Outside a container, `/etc` is left alone.
    Systemd,
}

impl UserDb {
    /// Returns the database that can be used here, without its stale entries.
    pub(crate) fn open(in_container: bool) -> Option<Self> {
        let has_systemd = |line: &str| line.starts_with("passwd:") && line.contains("systemd");
        let db = match in_container {
            true => Self::Files,
            false => read_table("/etc/nsswitch.conf")
                .lines()
                .any(has_systemd)
                .then_some(Self::Systemd)?,
        };
        db.remove(&|home| !home.exists());
        Some(db)
    }

    /// Adds a user and its group, unless they are there already.
    pub(crate) fn add(self, id: u32, home: &Path) {
        let home = home.to_str().filter(|home| !home.contains([':', '\n']));
        update(|| match (self, home) {
            (_, None) => Err(io::Error::other("`data_dir` is not a valid home directory")),
            (Self::Files, Some(home)) => add_lines(id, home),
            (Self::Systemd, Some(home)) => add_records(id, home),
        });
    }

    /// Removes the agents' users whose home directory matches.
    pub(crate) fn remove(self, matches: &dyn Fn(&Path) -> bool) {
        update(|| match self {
            Self::Files => remove_lines(matches),
            Self::Systemd => remove_records(matches),
        });
    }
}

fn update(change: impl FnOnce() -> io::Result<()>) {
    // File locks do not exclude the threads of one process.
    static TURN: Mutex<()> = Mutex::new(());
    static WARNING: Once = Once::new();
    let _turn = TURN.lock();
    if let Err(error) = change() {
        WARNING.call_once(|| {
            tracing::warn!(%error, "cannot register agents' users; set `user` for an agent that needs a passwd entry");
        });
    }
}

fn group_line(id: &str) -> String {
    format!("agent-{id}:x:{id}:")
}

/// The user is added first and removed last, so that a crash never leaves a group without its user.
fn add_lines(id: u32, home: &str) -> io::Result<()> {
    let (_lock, number) = (lock_tables()?, id.to_string());
    let user = format!("agent-{id}:*:{id}:{id}:{MARK}:{home}:/bin/sh");
    for (table, line) in [(PASSWD, user), (GROUP, group_line(&number))] {
        let mut bytes = read_or_empty(table)?;
        if String::from_utf8_lossy(&bytes)
            .lines()
            .any(|line| line.split(':').nth(2) == Some(&number))
        {
            continue;
        }
        if bytes.last().is_some_and(|last| *last != b'\n') {
            bytes.push(b'\n');
        }
        writeln!(bytes, "{line}")?;
        replace(table, &bytes)?;
    }
    Ok(())
}

fn remove_lines(matches: &dyn Fn(&Path) -> bool) -> io::Result<()> {
    let mut unwanted = BTreeSet::new();
    for line in read_table(PASSWD).lines() {
        if let [_, _, id, _, MARK, home, _] = line.split(':').collect::<Vec<_>>()[..]
            && matches(Path::new(home))
        {
            unwanted.extend([line.to_owned(), group_line(id)].map(String::into_bytes));
        }
    }
    if unwanted.is_empty() {
        return Ok(());
    }
    let _lock = lock_tables()?;
    for table in [GROUP, PASSWD] {
        let bytes = read_or_empty(table)?;
        let lines = bytes.split_inclusive(|byte| *byte == b'\n');
        let kept: Vec<_> = lines
            .filter(|line| !unwanted.contains(line.trim_ascii_end()))
            .collect();
        replace(table, &kept.concat())?;
    }
    Ok(())
}

/// Takes the lock of lckpwdf(3), which `useradd` takes too. Waits for about a second.
fn lock_tables() -> io::Result<File> {
    let file = File::options().create(true).append(true).open("/etc/.pwd.lock")?;
    for _ in 0..50 {
        if fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive).is_ok() {
            return Ok(file);
        }
        thread::sleep(Duration::from_millis(20));
    }
    Err(io::Error::other("another program holds /etc/.pwd.lock"))
}

fn read_or_empty(path: &str) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other,
    }
}

/// Replaces a file atomically, and keeps its owner and mode. This fails for a file that is mounted from the host.
fn replace(path: &str, bytes: &[u8]) -> io::Result<()> {
    let (temporary, old) = (format!("{path}.quorate"), fs::metadata(path).ok());
    let write = || {
        let mut file = File::create(&temporary)?;
        file.write_all(bytes)?;
        fchown(
            &file,
            old.as_ref().map(MetadataExt::uid),
            old.as_ref().map(MetadataExt::gid),
        )?;
        file.set_permissions(Permissions::from_mode(
            old.as_ref().map_or(0o644, MetadataExt::mode),
        ))?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    write().inspect_err(|_| _ = fs::remove_file(&temporary))
}

fn add_records(id: u32, home: &str) -> io::Result<()> {
    if fs::create_dir(DROP_INS).is_ok() {
        fs::set_permissions(DROP_INS, Permissions::from_mode(0o755))?;
    }
    let name = format!("agent-{id}");
    let group = json!({"groupName": name, "gid": id, "disposition": "dynamic"});
    let user = json!({
        "userName": name, "uid": id, "gid": id, "realName": MARK, "homeDirectory": home,
        "shell": "/bin/sh", "locked": true, "disposition": "dynamic",
    });
    for (kind, record) in [("user", user), ("group", group)] {
        replace(
            &format!("{DROP_INS}/{name}.{kind}"),
            record.to_string().as_bytes(),
        )?;
        match symlink(format!("{name}.{kind}"), format!("{DROP_INS}/{id}.{kind}")) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

fn remove_records(matches: &dyn Fn(&Path) -> bool) -> io::Result<()> {
    let unwanted = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let id: u32 = name.strip_prefix("agent-")?.strip_suffix(".user")?.parse().ok()?;
        let record: Value = serde_json::from_slice(&fs::read(entry.path()).ok()?).ok()?;
        (record["realName"] == MARK && matches(Path::new(record["homeDirectory"].as_str()?))).then_some(id)
    };
    for id in fs::read_dir(DROP_INS)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(unwanted)
    {
        for kind in ["group", "user"] {
            let (name, link) = (format!("agent-{id}.{kind}"), format!("{DROP_INS}/{id}.{kind}"));
            if fs::read_link(&link).is_ok_and(|target| target == Path::new(&name)) {
                fs::remove_file(link)?;
            }
            match fs::remove_file(Path::new(DROP_INS).join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
    }
    Ok(())
}
