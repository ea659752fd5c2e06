//! The host information that a runner detects inside its container.
//!
//! The information is untrusted, because a runner may lie. [`HostInfo::bounded`] limits any report so that it cannot flood the
//! state, a log or a terminal. Nothing here verifies that a value is true.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    FirewallState, Isolation, Resources,
    encoding::named::named,
    primitives::text::{is_plain, sanitize},
};

/// What constraints call a declared capability: `capability/NAME`.
const CAPABILITY: &str = "capability/";

/// What constraints call an interpreter; its value is the version: `interpreter/NAME`.
const INTERPRETER: &str = "interpreter/";

/// The prefix of the constraint keys for [`HostInfo::platform`].
const PLATFORM: &str = "platform/";

/// The keys of [`HostInfo::platform`].
const PLATFORM_KEYS: [&str; 3] = ["arch", "glibc", "musl"];

/// The constraint key for a container's machine. A label with this key overrides what the runner reports.
pub const MACHINE_KEY: &str = "quorate.machine";

/// Declared capabilities at most.
pub const MAX_DECLARED: usize = 64;

/// Bytes of a declared capability, or of an interpreter's name or version, at most.
const MAX_WORD: usize = 64;

const MAX_INTERPRETERS: usize = 32;
const MAX_GPUS: usize = 64;

/// Characters of any other text at most.
const MAX_TEXT: usize = 128;

/// More processors than any machine has.
const MAX_CPUS: u32 = 1 << 16;

/// More memory than any machine has: 1 PiB.
const MAX_MEMORY: u64 = 1 << 50;

/// More disk than any machine has: 1 EiB.
const MAX_DISK: u64 = 1 << 60;

/// How much of a disk has to become free or full until it is worth telling: a twentieth.
const DISK_STEPS: u64 = 20;

/// The same as a part of the free space: an eighth.
const FREE_STEPS: u64 = 8;

/// A disk is full with less free space than this, or than a twentieth of its size if that is less.
const MIN_FREE_DISK: u64 = 128 << 20;

/// The host information that a runner detects from inside its container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(remote = "Self")]
#[schema(as = Assessment)]
pub struct HostInfo {
    /// A sequence number that increases with each inspection by the same runner process.
    pub number: u64,
    /// The kernel's release, such as `6.1.0`.
    #[serde(default)]
    pub kernel: String,
    /// The number of CPUs that the runner may use.
    pub cpus: u32,
    /// The cgroup CPU quota, in thousandths of a CPU; null if there is none.
    pub cpu_limit_millis: Option<u64>,
    /// The machine's memory, in bytes.
    pub memory_bytes: u64,
    /// The cgroup memory limit, in bytes; null if there is none.
    pub memory_limit_bytes: Option<u64>,
    /// The size of the disk that holds the runner's data directory, in bytes.
    pub disk_bytes: u64,
    /// The free space available to the runner on that disk, in bytes.
    pub disk_free_bytes: u64,
    /// Descriptions of the GPUs whose devices are present. An empty list means that none were found.
    #[serde(default)]
    pub gpus: Vec<String>,
    /// The interpreters on the runner's `PATH` and their versions. The version is empty if the interpreter does not report one.
    #[serde(default)]
    pub interpreters: BTreeMap<String, String>,
    /// The capabilities declared in the runner's configuration.
    #[serde(default)]
    pub declared: Vec<String>,
    /// How agents are isolated from the runner and from each other.
    #[serde(default)]
    pub separation: Isolation,
    /// The platform for native code: `arch` is the architecture, such as `x86_64`, and `glibc` or `musl` is the version of
    /// the C library, if there is one. Empty in a report that was stored before cluster version 2.
    #[serde(default)]
    pub platform: BTreeMap<String, String>,
    /// The name of the machine that hosts the container: the runner's `machine` setting, or else the start of the kernel's boot id.
    /// Null in a report that was stored before cluster version 3.
    #[serde(default)]
    pub machine: Option<String>,
    /// The directory in which the runner has set aside unsaved state directories; null if there are none.
    #[serde(default)]
    pub set_aside: Option<String>,
    /// Whether the disk is out of space or inodes, so that the container gets no new agents. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disk_full: bool,
    /// Where replicas see their files, if the runner cannot provide `/var/lib/quorate/runner/agents`. A move to or from this
    /// container then changes their paths. Absent otherwise, and before cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_path: Option<String>,
    /// Whether the runner closes its agents' ports. Absent for a runner older than 0.5, and before cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firewall: Option<FirewallState>,
}

named!(
    HostInfo,
    omit & [
        "kernel",
        "cpu_limit_millis",
        "memory_limit_bytes",
        "gpus",
        "interpreters",
        "declared",
        "separation",
        "platform",
        "machine",
        "set_aside",
        "disk_full",
        "other_path",
        "firewall"
    ]
);

impl HostInfo {
    /// Whether `name` can be a declared capability: what a selector's key may be made of, and short.
    pub fn is_capability(name: &str) -> bool {
        let allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
        !name.is_empty() && name.len() <= MAX_WORD && name.bytes().all(allowed)
    }

    /// The free space below which a disk of this size is full, in bytes.
    pub fn min_free_disk(size: u64) -> u64 {
        MIN_FREE_DISK.min(size / DISK_STEPS)
    }

    /// Like `disk_full`, but also correct for a report that was stored before cluster version 4. Apply must use the field.
    pub fn is_disk_full(&self) -> bool {
        self.disk_full || self.disk_free_bytes < Self::min_free_disk(self.disk_bytes)
    }

    /// Whether two inspections found the same. Free space changes all the time, so it counts only if it differs by a twentieth of
    /// the disk or an eighth of the free space, or if only one of them found the disk full.
    pub fn says_the_same(&self, other: &Self) -> bool {
        let alike = |one: &Self| Self {
            number: 0,
            disk_free_bytes: 0,
            ..one.clone()
        };
        let moved = self.disk_free_bytes.abs_diff(other.disk_free_bytes);
        // The scheduler compares the free space with the size of files, so it needs more precision as the disk fills.
        let free = self.disk_free_bytes.max(other.disk_free_bytes);
        moved <= (self.disk_bytes / DISK_STEPS).min(free / FREE_STEPS)
            && self.is_disk_full() == other.is_disk_full()
            && alike(self) == alike(other)
    }

    /// The value that constraints see for `key`, such as `capability/gpu`, `interpreter/python3`, `platform/glibc`.
    pub fn fact(&self, key: &str) -> Option<&str> {
        if key == MACHINE_KEY {
            return self.machine.as_deref();
        }
        if let Some(name) = key.strip_prefix(PLATFORM) {
            return self.platform.get(name).map(String::as_str);
        }
        if let Some(name) = key.strip_prefix(INTERPRETER) {
            return self.interpreters.get(name).map(String::as_str);
        }
        let name = key.strip_prefix(CAPABILITY)?;
        let found = name == "gpu" && !self.gpus.is_empty();
        (found || self.declared.iter().any(|declared| declared == name)).then_some("")
    }

    /// Whether a term of constraints is about something that runners find.
    pub fn decides(term: &str) -> bool {
        term.starts_with(INTERPRETER) || term.starts_with(CAPABILITY) || term.starts_with(PLATFORM)
    }

    /// The same within all bounds, and the fields that were outside them.
    #[must_use]
    pub fn bounded(mut self) -> (Self, Vec<&'static str>) {
        let mut cut = Vec::new();
        let mut note = |is_cut: bool, field| {
            if is_cut && cut.last() != Some(&field) {
                cut.push(field);
            }
        };
        note(clean(&mut self.kernel, MAX_TEXT), "kernel");
        note(lower(&mut self.cpus, MAX_CPUS), "cpus");
        let most_cpu = u64::from(MAX_CPUS) * 1000;
        note(
            lower_some(&mut self.cpu_limit_millis, most_cpu),
            "cpu_limit_millis",
        );
        note(lower(&mut self.memory_bytes, MAX_MEMORY), "memory_bytes");
        let limit = &mut self.memory_limit_bytes;
        note(lower_some(limit, MAX_MEMORY), "memory_limit_bytes");
        note(lower(&mut self.disk_bytes, MAX_DISK), "disk_bytes");
        note(
            lower(&mut self.disk_free_bytes, self.disk_bytes),
            "disk_free_bytes",
        );
        note(self.gpus.len() > MAX_GPUS, "gpus");
        self.gpus.truncate(MAX_GPUS);
        for gpu in &mut self.gpus {
            note(clean(gpu, MAX_TEXT), "gpus");
        }
        let interpreters = self.interpreters.len();
        self.interpreters.retain(|name, _| Self::is_capability(name));
        while self.interpreters.len() > MAX_INTERPRETERS {
            self.interpreters.pop_last();
        }
        note(self.interpreters.len() < interpreters, "interpreters");
        for version in self.interpreters.values_mut() {
            note(clean(version, MAX_WORD), "interpreters");
        }
        let declared = self.declared.len();
        self.declared.retain(|name| Self::is_capability(name));
        self.declared.truncate(MAX_DECLARED);
        note(self.declared.len() < declared, "declared");
        note(clean(&mut self.separation.reason, MAX_TEXT), "separation");
        let keys = self.platform.len();
        self.platform
            .retain(|key, _| PLATFORM_KEYS.contains(&key.as_str()));
        note(self.platform.len() < keys, "platform");
        for value in self.platform.values_mut() {
            note(clean(value, MAX_WORD), "platform");
        }
        note(
            self.machine.take_if(|name| !Self::is_capability(name)).is_some(),
            "machine",
        );
        note(
            self.set_aside
                .as_mut()
                .is_some_and(|path| clean(path, 4 * MAX_TEXT)),
            "set_aside",
        );
        note(
            self.other_path
                .as_mut()
                .is_some_and(|path| clean(path, 4 * MAX_TEXT)),
            "other_path",
        );
        (self, cut)
    }
}

impl Resources {
    /// No more than any machine has.
    #[must_use]
    pub fn bounded(self) -> Self {
        Self {
            cpu_millis: self.cpu_millis.min(u64::from(MAX_CPUS) * 1000),
            memory_bytes: self.memory_bytes.min(MAX_MEMORY),
            gpus: self.gpus.min(MAX_GPUS as u64),
        }
    }
}

/// Lowers a figure to `most`; gives whether it was above.
fn lower<T: Copy + Ord>(figure: &mut T, most: T) -> bool {
    let above = *figure > most;
    *figure = most.min(*figure);
    above
}

fn lower_some(figure: &mut Option<u64>, most: u64) -> bool {
    figure.as_mut().is_some_and(|figure| lower(figure, most))
}

/// Makes a plain line of no more than `most` characters of a text; gives whether it was none.
fn clean(text: &mut String, most: usize) -> bool {
    let fine = text.chars().nth(most).is_none() && is_plain(text);
    if !fine {
        *text = sanitize(text, most);
    }
    !fine
}

#[cfg(test)]
mod tests {
    use super::*;

    fn honest() -> HostInfo {
        HostInfo {
            number: 3,
            kernel: "6.1.0-13-amd64".into(),
            cpus: 8,
            cpu_limit_millis: Some(500),
            memory_bytes: 16 << 30,
            memory_limit_bytes: Some(128 << 20),
            disk_bytes: 100 << 30,
            disk_free_bytes: 40 << 30,
            gpus: vec![],
            interpreters: [("python3".into(), "3.11.2".into())].into(),
            declared: vec!["camera".into()],
            separation: Isolation::default(),
            platform: [("glibc".into(), "2.36".into())].into(),
            machine: Some("host-1".into()),
            set_aside: None,
            disk_full: false,
            other_path: None,
            firewall: None,
        }
    }

    #[test]
    fn an_honest_one_is_left_as_it_is() {
        assert_eq!(honest().bounded(), (honest(), vec![]));
    }

    #[test]
    fn a_lie_is_cut_to_what_can_be_kept_and_named() {
        let liar = HostInfo {
            machine: Some("a b".into()),
            set_aside: Some("a\nb".into()),
            disk_full: true,
            other_path: None,
            firewall: None,
            number: u64::MAX,
            kernel: format!("6.1\u{1b}[2J{}", "x".repeat(1 << 20)),
            cpus: u32::MAX,
            cpu_limit_millis: Some(u64::MAX),
            memory_bytes: u64::MAX,
            memory_limit_bytes: Some(u64::MAX),
            disk_bytes: u64::MAX,
            disk_free_bytes: u64::MAX,
            gpus: vec!["g\n".repeat(1 << 10); 1 << 12],
            interpreters: (0..1000)
                .map(|n| (format!("i{n}"), "9".repeat(1 << 12)))
                .chain([("../sh".to_owned(), String::new())])
                .collect(),
            declared: (0..100_000)
                .map(|n| format!("c{n}"))
                .chain(["a b".into()])
                .collect(),
            separation: Isolation {
                reason: "r\n".repeat(1 << 20),
                ..Isolation::default()
            },
            platform: ["arch", "other"]
                .map(|key| (key.into(), "a\n".repeat(1 << 20)))
                .into(),
        };
        let (kept, cut) = liar.bounded();
        let all = [
            "kernel",
            "cpus",
            "cpu_limit_millis",
            "memory_bytes",
            "memory_limit_bytes",
            "disk_bytes",
            "disk_free_bytes",
            "gpus",
            "interpreters",
            "declared",
            "separation",
            "platform",
            "machine",
            "set_aside",
        ];
        assert_eq!(cut, all);
        let size = postcard::to_vec(&kept).unwrap().len();
        assert!(size < 20_000, "{size} bytes are kept");
        let text = serde_json::to_string(&kept).unwrap();
        assert!(
            !text.contains("\\u001b") && !text.contains("\\n"),
            "no control characters"
        );
        assert_eq!((kept.disk_bytes, kept.memory_bytes), (MAX_DISK, MAX_MEMORY));
        assert_eq!(
            kept.clone().bounded(),
            (kept, vec![]),
            "what is kept is within the bounds"
        );
    }

    #[test]
    fn only_what_matters_is_a_difference() {
        let one = honest();
        let mut other = HostInfo {
            number: 9,
            disk_free_bytes: one.disk_free_bytes - (4 << 30),
            ..one.clone()
        };
        assert!(one.says_the_same(&other), "a little less disk");
        other.disk_free_bytes -= 2 << 30;
        assert!(!one.says_the_same(&other));
        let with_free = |gib: u64| HostInfo {
            disk_free_bytes: gib << 30,
            ..honest()
        };
        assert!(!with_free(1).says_the_same(&with_free(4)), "a nearly full disk");
        other = HostInfo {
            interpreters: [("python3".into(), "3.12.0".into())].into(),
            ..one.clone()
        };
        assert!(!one.says_the_same(&other));
    }

    #[test]
    fn constraints_may_ask_for_what_was_declared_or_found() {
        let mut found = honest();
        let facts = |found: &HostInfo| {
            [
                "capability/camera",
                "capability/gpu",
                "interpreter/python3",
                "interpreter/node",
                "camera",
            ]
            .map(|key| found.fact(key).map(str::to_owned))
        };
        let some = |text: &str| Some(text.to_owned());
        assert_eq!(facts(&found), [some(""), None, some("3.11.2"), None, None]);
        let libc = (found.fact("platform/glibc"), found.fact("platform/musl"));
        assert_eq!(libc, (Some("2.36"), None));
        found.gpus.push("nvidia0".into());
        assert_eq!(facts(&found)[1], some(""));
    }
}
