//! The rows of the matrix: which workloads run under which faults.

use crate::nemesis::{BLOB_ALL, MACHINE_DRAIN, RESPAWN, RESTORE};
use crate::workload::{
    AVAILABILITY, BACKLOG, BANK, BUNDLES, CHECKPOINTS, FILES, FILES_LINK, FILES_SYNC, JOBS, MOVES, ROLLOUTS,
};

/// The fault sets: a name, its faults, and whether it belongs to the quick matrix.
const SETS: [(&str, &[&str], bool); 36] = [
    ("none", &["none"], false),
    ("kill one", &["kill-one"], false),
    ("kill leader", &["kill-leader"], true),
    ("kill majority", &["kill-majority"], false),
    ("kill all", &["kill-all"], false),
    ("pause leader", &["pause-leader"], true),
    ("pause any", &["pause-one", "pause-majority"], false),
    ("pause all", &["pause-all"], false),
    ("partition one", &["partition-one"], false),
    ("partition halves", &["partition-halves"], false),
    ("partition ring", &["partition-ring", "partition-bridge"], false),
    ("partition one way", &["partition-one-way"], false),
    ("leader in minority", &["partition-leader"], true),
    ("clients from leader", &["partition-clients"], false),
    ("slow links", &["links-slow", "links-narrow"], false),
    (
        "lossy links",
        &["links-lossy", "links-mixed", "links-storm"],
        false,
    ),
    ("clocks", &["clock"], false),
    (
        "power one",
        &["power-one", "power-one-torn", "power-leader"],
        false,
    ),
    ("power all", &["power-all", "power-all-torn"], true),
    ("damaged log", &["damage-log-bits", "damage-log-end"], false),
    (
        "damaged snapshot",
        &["damage-snapshot-bits", "damage-snapshot-end"],
        false,
    ),
    ("disk full", &["disk-full"], false),
    ("slow disks", &["disk-slow", "disk-slow-all"], false),
    ("failing fsync", &["disk-failing"], true),
    (
        "members",
        &[
            "member-add",
            "member-replace",
            "member-remove-leader",
            "member-wiped",
        ],
        false,
    ),
    ("transfer", &["transfer"], false),
    ("runner with minority", &["runner-minority"], true),
    ("runners cut off", &["runner-partition"], false),
    ("runners stopped", &["runner-pause", "runner-kill"], false),
    ("runners copied", &["runner-copy"], false),
    ("engines replaced", &["engine-replace"], false),
    ("engines emptied", &["engine-others"], false),
    (
        "containers made again",
        &["container-recreate", "container-rename"],
        false,
    ),
    ("adoption paused", &["adoption-pause"], false),
    ("rolling restart", &["rolling-restart"], false),
    ("everything", &["everything"], true),
];

/// The fault sets of the workload `rollouts`, which runs by itself.
const ROLLOUT_SETS: [(&str, &[&str], bool); 3] = [
    ("rollouts, runners killed", &[RESPAWN], false),
    ("rollouts, leader killed", &["kill-leader"], false),
    (
        "rollouts, leader silent",
        &["partition-leader", "pause-leader"],
        false,
    ),
];

/// The same of `checkpoints`.
const CHECKPOINT_SETS: [(&str, &[&str], bool); 1] =
    [("checkpoints, power all", &["power-all", "power-all-torn"], false)];

/// The same of `moves`.
const MOVE_SETS: [(&str, &[&str], bool); 2] = [
    ("moves, kills", &["kill-leader", "runner-kill", RESPAWN], false),
    ("moves, runners cut off", &["runner-partition"], false),
];

/// The same of `bundles`.
const BUNDLE_SETS: [(&str, &[&str], bool); 4] = [
    ("bundles, leader killed", &["kill-leader"], true),
    ("bundles, runners restarted", &[RESPAWN], false),
    (
        "bundles, runners lost",
        &["runner-kill", "runner-partition"],
        false,
    ),
    ("bundles, power all", &["power-all", "power-all-torn"], false),
];

/// The only faults under which the quick matrix runs `bank`.
const QUICK_BANK: &[&str] = &["kill-leader"];

/// The same of `backlog` together with `checkpoints`.
const BLOB_SETS: [(&str, &[&str], bool); 2] = [
    ("blobs lost on one manager", &["blob-one"], false),
    ("blobs lost on all managers", &[BLOB_ALL], false),
];

/// The same of `backlog` alone: the workloads of `all` do not allow for the loss of acknowledged writes.
const RESTORE_SETS: [(&str, &[&str], bool); 1] = [("restore", &[RESTORE], true)];

/// The fault sets of `availability`. Each fault strikes at least once, however long that takes.
const SERVICE_SETS: [(&str, &[&str], bool); 14] = [
    (
        "availability, a machine and the quorum",
        &["outage-machine", "outage-quorum"],
        true,
    ),
    ("availability, restarts", &["planned-restart"], true),
    (
        "availability, machines",
        &[
            "outage-machines",
            "outage-reboot",
            "outage-partition",
            "outage-everything",
        ],
        false,
    ),
    ("availability, managers", &["outage-manager", "disk-full"], false),
    (
        "availability, application",
        &["outage-database", "outage-deploy"],
        false,
    ),
    (
        "availability, planned",
        &[
            "planned-replace",
            "planned-readdress",
            "planned-drain",
            "planned-update",
        ],
        false,
    ),
    (
        "availability, slow work, agents change",
        &["slow-update", "slow-scale"],
        false,
    ),
    (
        "availability, slow work, maintenance",
        &["slow-drain", "slow-restart"],
        false,
    ),
    ("availability, lasting outage", &["lasting-unready"], false),
    (
        "availability, lasting schedule failures",
        &["lasting-hung-run", "lasting-failed-runs"],
        false,
    ),
    (
        "availability, a week with everything off",
        &["week-all-off"],
        false,
    ),
    (
        "availability, a week with a machine off",
        &["week-machine-off", "week-stale-copy"],
        false,
    ),
    ("availability, a week with everything on", &["week-all-on"], false),
    (
        "availability, address, clone and full disk",
        &["machine-address", "runner-copy", "machine-disk-full"],
        false,
    ),
];

/// The fault sets that only `files` and `files-sync` have.
const FILE_SETS: [(&str, &[&str], bool); 7] = [
    ("machines die and reboot", &["host-death", "host-reboot"], true),
    ("reboots", &["host-reboot", "host-blackout"], false),
    ("power cut of everything", &["host-power-all"], false),
    ("machines' disks full", &["host-disk-full", "host-death"], false),
    ("quota full", &["quota"], false),
    ("cached directories", &["return"], false),
    (
        "machines and managers",
        &["host-death", "kill-all", "partition-leader", "power-all", RESPAWN],
        false,
    ),
];

/// The fault sets of `files-link`, which strike both ends of a link and the managers between them.
const LINK_SETS: [(&str, &[&str]); 5] = [
    ("machines die and reboot", &["host-death", "host-reboot"]),
    ("power cut of everything", &["host-power-all"]),
    ("moves and failing saves", &["return-moves", "quota-death"]),
    ("runners", &["runner-partition", "runner-pause", RESPAWN]),
    ("managers", &["kill-leader", "kill-all", "partition-leader"]),
];

/// The fault sets that only `jobs` has.
const JOB_SETS: [(&str, &[&str], bool); 4] = [
    (
        "a reboot and a week off",
        &["machine-reboot", "week-all-off"],
        true,
    ),
    ("machines", &["machine"], false),
    ("drains", &[MACHINE_DRAIN], false),
    (
        "planned",
        &["planned-restart", "planned-replace", "planned-readdress"],
        false,
    ),
];

/// One run of the matrix.
pub(super) struct Set {
    pub name: String,
    pub workloads: &'static str,
    pub faults: &'static [&'static str],
    pub is_quick: bool,
}

/// The runs of the tables above, and `bank`, `files`, `files-sync` and `jobs` under each of their distinct fault sets that needs no application.
pub(super) fn sets() -> Vec<Set> {
    let all = SETS.into_iter().map(|set| ("all", set));
    let all = all
        .chain(ROLLOUT_SETS.map(|set| (ROLLOUTS, set)))
        .chain(CHECKPOINT_SETS.map(|set| (CHECKPOINTS, set)))
        .chain(MOVE_SETS.map(|set| (MOVES, set)))
        .chain(BUNDLE_SETS.map(|set| (BUNDLES, set)))
        .chain(BLOB_SETS.map(|set| ("backlog,checkpoints", set)))
        .chain(RESTORE_SETS.map(|set| (BACKLOG, set)));
    let (mut sets, mut bank) = (Vec::new(), Vec::<Set>::new());
    for (workloads, (name, faults, is_quick)) in all {
        sets.push(Set {
            name: name.to_owned(),
            workloads,
            faults,
            is_quick,
        });
        if bank.iter().all(|set| set.faults != faults) {
            bank.push(Set {
                name: format!("{BANK}, {}", faults.join("+")),
                workloads: BANK,
                faults,
                is_quick: faults == QUICK_BANK,
            });
        }
    }
    for (workloads, own) in [
        (FILES, &FILE_SETS[..]),
        (FILES_SYNC, &FILE_SETS[..]),
        (JOBS, &JOB_SETS[..]),
    ] {
        // A restore forgets the attempts since its backup.
        let shared = bank
            .iter()
            .filter(|set| workloads != JOBS || set.faults != [RESTORE]);
        let shared = shared.map(|set| {
            (
                format!("{workloads}, {}", set.faults.join("+")),
                set.faults,
                false,
            )
        });
        let own = own
            .iter()
            .map(|&(name, faults, is_quick)| (format!("{workloads}, {name}"), faults, is_quick));
        sets.extend(own.chain(shared).map(|(name, faults, is_quick)| Set {
            name,
            // `jobs` alone writes too few entries for a snapshot, and stores no blob.
            workloads: match workloads {
                JOBS if faults.iter().any(|fault| fault.starts_with("damage-snapshot")) => "jobs,register",
                JOBS if faults.iter().any(|fault| fault.starts_with("blob-")) => "jobs,checkpoints",
                _ => workloads,
            },
            faults,
            is_quick,
        }));
    }
    sets.extend(LINK_SETS.map(|(name, faults)| Set {
        name: format!("{FILES_LINK}, {name}"),
        workloads: FILES_LINK,
        faults,
        is_quick: false,
    }));
    sets.push(Set {
        name: "jobs and stored data, weeks".to_owned(),
        workloads: "jobs,register,checkpoints",
        faults: &["week"],
        is_quick: false,
    });
    sets.append(&mut bank);
    sets.extend(SERVICE_SETS.map(|(name, faults, is_quick)| Set {
        name: name.to_owned(),
        workloads: AVAILABILITY,
        faults,
        is_quick,
    }));
    sets
}
