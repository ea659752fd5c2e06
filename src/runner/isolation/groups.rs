//! The supplementary groups of an agent that runs as a different user from its runner. Everything here blocks.

use std::{collections::BTreeSet, fs, os::unix::fs::MetadataExt};

use nix::unistd::{Gid, getgroups};

use super::account::{Account, GROUP, PASSWD, read_table};

pub(crate) struct Groups {
    /// The groups of `docker run --group-add`, except those of GPUs.
    added: BTreeSet<u32>,
    /// The groups that own GPU devices.
    gpus: BTreeSet<u32>,
}

impl Groups {
    /// `inherit` says that the runner's groups were given to its container for the agents.
    pub(crate) fn find(inherit: bool) -> Self {
        let (gpus, roots) = (of_gpu_devices(), memberships(0));
        let own = getgroups().unwrap_or_default().into_iter().map(Gid::as_raw);
        // The engine also gives the runner root's groups in the image, such as `disk` and `wheel`.
        let added = own.filter(|id| inherit && *id != 0 && !roots.contains(id) && !gpus.contains(id));
        Self {
            added: added.collect(),
            gpus,
        }
    }

    /// Returns the groups of an agent. As in Docker, they include its primary group.
    pub(crate) fn of(&self, account: Account, has_gpus: bool) -> BTreeSet<u32> {
        let mut groups = memberships(account.user);
        groups.insert(account.group);
        groups.extend(&self.added);
        groups.extend(self.gpus.iter().filter(|_| has_gpus));
        groups
    }
}

/// The groups whose line in `/etc/group`, such as `video:x:44:ann,bob`, lists a user.
fn memberships(user: u32) -> BTreeSet<u32> {
    let passwd = read_table(PASSWD);
    let Some((name, _)) = Account::name_and_home(user, &passwd) else {
        return BTreeSet::new();
    };
    let group = |line: &str| {
        let mut fields = line.split(':').skip(2);
        let id: u32 = fields.next()?.parse().ok()?;
        fields
            .next()?
            .split(',')
            .any(|member| member.trim() == name)
            .then_some(id)
    };
    read_table(GROUP).lines().filter_map(group).collect()
}

/// Root's group is left out, because it gives access to much more than a GPU.
fn of_gpu_devices() -> BTreeSet<u32> {
    let devices = [
        ("/dev", "nvidia"),
        ("/dev", "kfd"),
        ("/dev/dri", "renderD"),
        ("/dev/dri", "card"),
    ];
    devices
        .into_iter()
        .flat_map(|(dir, prefix)| {
            let entries = fs::read_dir(dir).into_iter().flatten().flatten();
            entries.filter(move |entry| entry.file_name().to_string_lossy().starts_with(prefix))
        })
        .filter_map(|device| Some(device.metadata().ok()?.gid()))
        .filter(|group| *group != 0)
        .collect()
}
