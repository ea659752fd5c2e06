//! The users that an agent's program may become.

use std::{fs, os::unix::fs::MetadataExt, path::PathBuf};

pub(super) const PASSWD: &str = "/etc/passwd";
pub(super) const GROUP: &str = "/etc/group";

/// Reads a file such as [`PASSWD`], which may be missing or contain names that are not UTF-8. Blocks.
pub(super) fn read_table(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

/// A user and its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Account {
    pub user: u32,
    pub group: u32,
}

impl Account {
    pub(crate) fn of_runner() -> Self {
        Self {
            user: nix::unistd::Uid::effective().as_raw(),
            group: nix::unistd::Gid::effective().as_raw(),
        }
    }

    /// A user with a group of its own.
    pub(super) fn alone(id: u32) -> Self {
        Self { user: id, group: id }
    }

    /// A user by its name or number; `table` is the container's `/etc/passwd`. It is read here, because the C library's
    /// way needs parts that a static binary does not have. A number that is not in it is good, too.
    pub(crate) fn find(asked: &str, table: &str) -> Option<Self> {
        let number = asked.parse::<u32>().ok();
        let known = table.lines().find_map(|line| {
            let (name, account) = Self::of_line(line)?;
            (name == asked || number == Some(account.user)).then_some(account)
        });
        known.or(number.map(Self::alone)).filter(Self::is_one)
    }

    /// All users that a table as for [`Self::find`] names.
    pub(crate) fn all(table: &str) -> impl Iterator<Item = Self> {
        table.lines().filter_map(|line| Some(Self::of_line(line)?.1))
    }

    /// Returns the name and home directory of a user id in a table.
    pub(super) fn name_and_home(user: u32, table: &str) -> Option<(&str, &str)> {
        table.lines().find_map(|line| {
            let (name, account) = Self::of_line(line)?;
            (account.user == user).then(|| (name, line.split(':').nth(5).unwrap_or_default()))
        })
    }

    /// Returns its home directory in [`PASSWD`], if that exists and belongs to it. Blocks.
    pub(crate) fn home(self) -> Option<PathBuf> {
        let table = read_table(PASSWD);
        let (_, home) = Self::name_and_home(self.user, &table)?;
        let found = fs::metadata(home).ok()?;
        (found.is_dir() && found.uid() == self.user).then(|| home.into())
    }

    /// Of `name:x:1000:1000:Name:/home/name:/bin/sh`.
    fn of_line(line: &str) -> Option<(&str, Self)> {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let mut numbers = fields.skip(1).map(|field| field.parse().ok());
        let account = Self {
            user: numbers.next()??,
            group: numbers.next()??,
        };
        Some((name, account))
    }

    /// As one word.
    pub(crate) fn word(self) -> String {
        format!("{}:{}", self.user, self.group)
    }

    /// What [`Self::word`] gave.
    pub(super) fn of_word(word: &str) -> Option<Self> {
        let (user, group) = word.split_once(':')?;
        let account = Self {
            user: user.parse().ok()?,
            group: group.parse().ok()?,
        };
        Some(account).filter(Self::is_one)
    }

    /// To the kernel the greatest number is nobody: who is to become that one stays who it is.
    fn is_one(&self) -> bool {
        self.user != u32::MAX && self.group != u32::MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_known_by_name_and_number() {
        let table =
            "root:x:0:0:root:/root:/bin/sh\nbroken\n1000:x:7:8::/:\nweb:x:1000:50:Web,,,:/srv:/bin/false\n";
        for (asked, found) in [
            ("web", Some((1000, 50))),
            ("root", Some((0, 0))),
            ("7", Some((7, 8))),
            ("2000", Some((2000, 2000))),
            ("nobody", None),
            ("", None),
            ("-1", None),
            ("4294967295", None),
        ] {
            let account = found.map(|(user, group)| Account { user, group });
            assert_eq!(Account::find(asked, table), account, "{asked}");
        }
        assert_eq!(
            Account::all(table).map(|known| known.user).collect::<Vec<_>>(),
            [0, 7, 1000]
        );
    }
}
