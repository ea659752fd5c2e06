//! Which faults there are, by family, and what a run makes of the names it is given.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};

use super::blobs::BlobDamage;
use super::clock::{ClockJump, Jump};
use super::container::{ContainerFailure, ContainerFault};
use super::crash::Crash;
use super::damage::{Corruption, Damage};
use super::disk::{DiskFailure, DiskFault};
use super::engine::EngineFault;
use super::files::FilesFault;
use super::kill::Kill;
use super::lasting::Lasting;
use super::leadership::{Rolling, Transfer};
use super::links::{LinkFault, LinkQuality};
use super::machines::{MachineFault, Week};
use super::membership::{Change, Membership};
use super::outage::Outage;
use super::partition::{Cut, Partition};
use super::pause::Pause;
use super::planned::Planned;
use super::power::Power;
use super::restore::Restore;
use super::runner::{RunnerFailure, RunnerFault};
use super::slow::Slow;
use super::target::Target;
use super::{Fault, Tools, is_planned};
use crate::cluster::Guise;

/// The families, each with what it is.
pub const FAMILIES: [(&str, &str); 29] = [
    ("kill", "managers that are killed"),
    ("pause", "managers that stand still"),
    ("partition", "links that are cut"),
    ("links", "links that are slow, lossy, narrow or out of order"),
    ("clock", "wall clocks that jump"),
    ("power", "power cuts: what was not synced is lost"),
    ("disk", "disks that are full, slow or failing"),
    ("damage", "damaged logs and snapshots"),
    ("blob", "lost and damaged checkpoints and message payloads"),
    ("restore", "a restore from a backup"),
    ("member", "managers that come, go and are replaced"),
    ("transfer", "leadership that is handed over"),
    ("crash", "managers that abort at a chosen step (needs failpoints)"),
    ("rolling", "managers that are restarted in turn"),
    (
        "runner",
        "runners that are cut off, stand still, are killed while agents go on, or are copied",
    ),
    ("respawn", "runners that are killed and started again at once"),
    (
        "engine",
        "engines that are replaced, or come back with other containers",
    ),
    (
        "container",
        "containers of an engine that are made again or renamed",
    ),
    (
        "adoption",
        "containers that stand still while a runner is brought in",
    ),
    (
        "outage",
        "accidents that the application of `availability` must survive",
    ),
    ("planned", "changes that must fail no call of `availability`"),
    ("slow", "such changes during slow handlers and failing saves"),
    (
        "host",
        "machines of `files` that die, reboot after a power cut, or fill their disks",
    ),
    ("lasting", "failures of `availability` that must raise an alert"),
    (
        "machine",
        "runners' machines that change address, fill up, lose power or are drained",
    ),
    ("week", "a week passes, with machines on or off"),
    ("quota", "a quota that has no room for the saves of `files`"),
    ("return", "agents of `files` that return to a cached directory"),
    (
        "everything",
        "kills, pauses, partitions, bad links, clocks and slow disks at once",
    ),
];

/// Faults that can be about at the same time as others, each kind in a lane of its own.
const EVERYTHING: [&[&str]; 3] = [
    &[
        "kill-one",
        "kill-leader",
        "pause-one",
        "pause-leader",
        "kill-majority",
        "power-one",
        "transfer",
    ],
    &["partition", "links"],
    &["clock-one", "clock-strobe", "disk-slow", "disk-slow-all"],
];

/// What a run does to its cluster.
pub struct Plan {
    /// Each lane strikes by itself, one fault after the other.
    pub lanes: Vec<Vec<Arc<dyn Fault>>>,
    pub tools: Tools,
    pub left_out: Vec<LeftOut>,
}

/// A fault of a family that this machine can't do.
#[derive(Debug, Clone)]
pub struct LeftOut {
    pub fault: &'static str,
    /// What is missing.
    pub why: String,
}

impl fmt::Display for LeftOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.fault, self.why)
    }
}

impl Plan {
    /// From names of families and faults. `lacks` says what of some tools this machine does not have. Where that is
    /// something, families are taken without the faults that need it.
    ///
    /// # Errors
    /// A name is none; or what it stands for can't be done here, nothing of it.
    pub fn of(names: &[String], lacks: &dyn Fn(Tools) -> Option<String>) -> Result<Self> {
        let mut lanes = vec![Vec::new()];
        let mut left_out = Vec::new();
        for name in names {
            let asked = match name.as_str() {
                "none" => continue,
                "everything" => everything()?,
                name => vec![named(name)?],
            };
            let before = left_out.len();
            let mut asked: Vec<Vec<_>> = asked
                .into_iter()
                .map(|faults| without_lacking(faults, lacks, &mut left_out))
                .collect();
            if let Some(first) = left_out.get(before) {
                let something = asked.iter().any(|faults| !faults.is_empty());
                ensure!(something, "`{name}` can't be done on this machine: {}", first.why);
            }
            if name == "everything" {
                lanes.append(&mut asked);
            } else {
                lanes[0].extend(asked.concat());
            }
        }
        lanes.retain(|lane| !lane.is_empty());
        let tools = lanes.iter().flatten().map(|fault| fault.tools());
        let tools = tools.fold(Tools::default(), Tools::and);
        ensure!(
            !tools.slow_work || lanes.iter().flatten().all(|fault| is_planned(fault.name())),
            "`slow` faults can be combined only with `planned` ones, because an accident may repeat a handler"
        );
        ensure!(
            !(tools.calendar && (tools.clocks || tools.engines)),
            "`week` faults cannot be combined with faults of clocks or engines, which have other clocks"
        );
        Ok(Self {
            lanes,
            tools,
            left_out,
        })
    }
}

/// The lanes of `everything`.
fn everything() -> Result<Vec<Vec<Arc<dyn Fault>>>> {
    let lane = |names: &&[&str]| {
        let faults = names.iter().map(|name| named(name));
        Ok(faults.collect::<Result<Vec<_>>>()?.concat())
    };
    EVERYTHING.iter().map(lane).collect()
}

/// The faults that can be done here; notes the others.
fn without_lacking(
    faults: Vec<Arc<dyn Fault>>,
    lacks: &dyn Fn(Tools) -> Option<String>,
    left_out: &mut Vec<LeftOut>,
) -> Vec<Arc<dyn Fault>> {
    let (mut can, mut cannot) = (Vec::new(), Vec::new());
    for fault in faults {
        match lacks(fault.tools()) {
            None => can.push(fault),
            Some(why) => cannot.push(LeftOut {
                fault: fault.name(),
                why,
            }),
        }
    }
    left_out.append(&mut cannot);
    can
}

/// All faults, by family.
pub fn families() -> BTreeMap<&'static str, Vec<Arc<dyn Fault>>> {
    let mut families: BTreeMap<&'static str, Vec<Arc<dyn Fault>>> = BTreeMap::new();
    for fault in all() {
        let family = fault.name().split('-').next().unwrap_or_default();
        families.entry(family).or_default().push(fault);
    }
    families
}

fn named(name: &str) -> Result<Vec<Arc<dyn Fault>>> {
    let mut families = families();
    if let Some(faults) = families.remove(name) {
        return Ok(faults);
    }
    let one = families
        .into_values()
        .flatten()
        .find(|fault| fault.name() == name);
    match one {
        Some(fault) => Ok(vec![fault]),
        None => bail!("`{name}` is neither a fault nor a family of faults; `jepsen list` has them"),
    }
}

fn all() -> Vec<Arc<dyn Fault>> {
    fn boxed<F: Fault + 'static>(faults: impl IntoIterator<Item = F>) -> Vec<Arc<dyn Fault>> {
        faults
            .into_iter()
            .map(|fault| Arc::new(fault) as Arc<dyn Fault>)
            .collect()
    }
    let target = [Target::One, Target::Majority, Target::All, Target::Leader];
    let power = [
        (Target::One, false),
        (Target::One, true),
        (Target::Leader, false),
        (Target::All, false),
        (Target::All, true),
    ];
    [
        boxed(target.map(Kill)),
        boxed(target.map(Pause)),
        boxed(
            [
                Cut::One,
                Cut::Halves,
                Cut::Ring,
                Cut::Bridge,
                Cut::OneWay,
                Cut::Leader,
                Cut::Clients,
            ]
            .map(Partition),
        ),
        boxed(
            [
                LinkQuality::Slow,
                LinkQuality::Lossy,
                LinkQuality::Mixed,
                LinkQuality::Narrow,
                LinkQuality::Storm,
            ]
            .map(LinkFault),
        ),
        boxed([Jump::One, Jump::All, Jump::Strobe].map(ClockJump)),
        boxed(power.map(|(target, torn)| Power { target, torn })),
        boxed(
            [
                DiskFailure::Full,
                DiskFailure::Slow,
                DiskFailure::SlowAll,
                DiskFailure::Failing,
            ]
            .map(DiskFault),
        ),
        boxed(
            [
                Corruption::FlipLog,
                Corruption::CutLog,
                Corruption::FlipSnapshot,
                Corruption::CutSnapshot,
            ]
            .map(Damage),
        ),
        boxed([Change::Add, Change::Replace, Change::RemoveLeader, Change::Wiped].map(Membership)),
        boxed([BlobDamage::One, BlobDamage::All]),
        boxed([Restore]),
        boxed(Outage::ALL),
        boxed(Planned::ALL),
        boxed(Slow::ALL),
        boxed(FilesFault::ALL),
        boxed(Lasting::ALL),
        boxed(MachineFault::ALL),
        boxed(Week::ALL),
        boxed([Transfer]),
        boxed([Rolling]),
        boxed([Crash]),
        boxed(
            [
                RunnerFailure::Partition,
                RunnerFailure::Minority,
                RunnerFailure::Pause,
                RunnerFailure::Kill,
                RunnerFailure::Respawn,
                RunnerFailure::Copy,
            ]
            .map(RunnerFault),
        ),
        boxed([Guise::Stranger, Guise::Emptied].map(EngineFault)),
        boxed(
            [
                ContainerFailure::Recreate,
                ContainerFailure::Rename,
                ContainerFailure::Pause,
            ]
            .map(ContainerFault),
        ),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn names(plan: &Plan) -> Vec<Vec<&'static str>> {
        let lane = |lane: &Vec<Arc<dyn Fault>>| lane.iter().map(|fault| fault.name()).collect();
        plan.lanes.iter().map(lane).collect()
    }

    #[test]
    fn names_are_unique_and_families_are_listed() {
        let faults = all();
        let unique: BTreeSet<_> = faults.iter().map(|fault| fault.name()).collect();
        assert_eq!(unique.len(), faults.len());
        let listed: BTreeSet<_> = FAMILIES.iter().map(|(name, _)| *name).collect();
        for family in families().keys() {
            assert!(listed.contains(family), "{family}");
        }
    }

    fn planned(text: &str, lacks: &dyn Fn(Tools) -> Option<String>) -> Result<Plan> {
        let names: Vec<_> = text.split(',').map(str::to_owned).collect();
        Plan::of(&names, lacks)
    }

    #[test]
    fn what_a_machine_lacks_is_left_out_of_families_and_refused_by_name() {
        let streams = |tools: Tools| tools.packets.then(|| "no packets".to_owned());
        let links = planned("links", &streams).unwrap();
        assert_eq!(names(&links), [["links-slow", "links-narrow"]]);
        let left_out: Vec<_> = links.left_out.iter().map(LeftOut::to_string).collect();
        assert_eq!(left_out[0], "links-lossy: no packets");
        assert_eq!(left_out.len(), 3);
        let refused = planned("links-slow,links-lossy", &streams).err().unwrap();
        assert_eq!(
            refused.to_string(),
            "`links-lossy` can't be done on this machine: no packets"
        );
        let bare = |tools: Tools| (tools.disks || tools.clocks).then(|| "nothing".to_owned());
        assert!(planned("power", &bare).is_err());
        assert!(planned("kill,power", &bare).is_err());
        // A lane of nothing but disks and clocks is gone.
        let everything = planned("everything", &bare).unwrap();
        assert_eq!(everything.lanes.len(), 2);
        assert!(!everything.tools.disks && !everything.tools.clocks);
        assert_eq!(everything.left_out.len(), 5);
    }

    #[test]
    fn a_plan_takes_families_and_faults_and_nothing_else() {
        let plan = |text: &str| planned(text, &|_| None);
        assert_eq!(
            names(&plan("kill-one,transfer").unwrap()),
            [["kill-one", "transfer"]]
        );
        assert_eq!(names(&plan("partition").unwrap())[0].len(), 7);
        assert!(plan("none").unwrap().lanes.is_empty());
        assert!(plan("everything").unwrap().tools.disks);
        let lies = plan("engine,kill-leader,container,adoption").unwrap();
        assert_eq!(names(&lies)[0].len(), 6);
        assert!(lies.tools.engines && lies.tools.adoption);
        assert!(!plan("engine,container").unwrap().tools.adoption);
        assert!(plan("slow,planned").unwrap().tools.slow_work);
        assert!(plan("slow,outage").is_err());
        assert!(plan("kil").is_err());
    }
}
