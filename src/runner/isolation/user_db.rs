//! Registers each agent's own user and group, so that `getpwuid` finds them. Everything here blocks.
//!
//! The name and the home are the replica's in every container, because programs record them. Only the number differs.
//!
//! An entry lasts as long as its placement's directory, so entries that a crashed runner left behind are removed by the next one.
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
use crate::{
    files::disk::{entries, ignore_absent},
    model::ReplicaId,
};

/// The full name of agents' users. Entries without it are never removed.
const MARK: &str = "Quorate agent";

/// The separators between [`MARK`] and the placement's directory, which is the "other" field of passwd(5). Programs show only
/// the first field.
const OTHER: &str = ",,,,";

/// The name of a replica's own user and group.
pub(crate) fn user_name(replica: ReplicaId) -> String {
    let id = replica.agent.to_string();
    format!(
        "agent-{}-{}",
        id.strip_prefix("a-").unwrap_or(&id),
        replica.ordinal
    )
}

/// One user, with a group of the same name and number.
pub(crate) struct User<'a> {
    pub id: u32,
    pub name: String,
    /// As the program sees it.
    pub home: &'a Path,
    pub placement: &'a Path,
}

/// The directory with which an entry ends, if it is an agent's. Runners before version 0.5 used its home.
fn placement_of<'a>(full_name: &'a str, home: &'a str) -> Option<&'a Path> {
    match full_name.strip_prefix(MARK)? {
        "" => Some(home.as_ref()),
        rest => rest.strip_prefix(OTHER).map(Path::new),
    }
}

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
    pub(crate) fn add(self, user: &User<'_>) {
        let [home, placement] =
            [user.home, user.placement].map(|path| path.to_str().filter(|path| !path.contains([':', '\n'])));
        update(|| {
            let invalid = || io::Error::other("`data_dir` is not a valid home directory");
            let (home, placement) = home.zip(placement).ok_or_else(invalid)?;
            let full_name = format!("{MARK}{OTHER}{placement}");
            match self {
                Self::Files => add_lines(user, &full_name, home),
                Self::Systemd => add_records(user, &full_name, home),
            }
        });
    }

    /// Removes the agents' users whose placement's directory matches.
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

fn group_line(name: &str, id: &str) -> String {
    format!("{name}:x:{id}:")
}

/// The user is added first and removed last, so that a crash never leaves a group without its user.
fn add_lines(User { id, name, .. }: &User<'_>, full_name: &str, home: &str) -> io::Result<()> {
    let (_lock, number) = (lock_tables()?, id.to_string());
    let user = format!("{name}:*:{id}:{id}:{full_name}:{home}:/bin/sh");
    for (table, line) in [(PASSWD, user), (GROUP, group_line(name, &number))] {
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
        if let [name, _, id, _, full_name, home, _] = line.split(':').collect::<Vec<_>>()[..]
            && placement_of(full_name, home).is_some_and(matches)
        {
            unwanted.extend([line.to_owned(), group_line(name, id)].map(String::into_bytes));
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

/// The records have the number as their name, because two runners of a machine may briefly have the same replica.
fn add_records(User { id, name, .. }: &User<'_>, full_name: &str, home: &str) -> io::Result<()> {
    if fs::create_dir(DROP_INS).is_ok() {
        fs::set_permissions(DROP_INS, Permissions::from_mode(0o755))?;
    }
    let group = json!({"groupName": name, "gid": id, "disposition": "dynamic"});
    let user = json!({
        "userName": name, "uid": id, "gid": id, "realName": full_name, "homeDirectory": home,
        "shell": "/bin/sh", "locked": true, "disposition": "dynamic",
    });
    for (kind, record) in [("user", user), ("group", group)] {
        let path = format!("{DROP_INS}/{id}.{kind}");
        if Path::new(&path).exists() {
            continue;
        }
        replace(&path, record.to_string().as_bytes())?;
        let link = format!("{DROP_INS}/{name}.{kind}");
        ignore_absent(fs::remove_file(&link))?;
        symlink(format!("{id}.{kind}"), link)?;
    }
    Ok(())
}

fn remove_records(matches: &dyn Fn(&Path) -> bool) -> io::Result<()> {
    let is_unwanted = |path: &Path| {
        let record: Value = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        placement_of(record["realName"].as_str()?, record["homeDirectory"].as_str()?).map(matches)
    };
    let users = entries(DROP_INS.as_ref()).filter(|path| path.extension().is_some_and(|kind| kind == "user"));
    let mut unwanted = Vec::from_iter(users.filter(|path| is_unwanted(path) == Some(true)));
    // A link goes first, because it is found only through its record.
    unwanted.sort_by_key(|path| !path.is_symlink());
    for path in unwanted {
        ignore_absent(fs::remove_file(path.with_extension("group")))?;
        ignore_absent(fs::remove_file(path))?;
    }
    Ok(())
}
