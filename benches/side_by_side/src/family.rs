//! A process and its descendants, read from `/proc`.

use std::{fs, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    time::clock_getcpuclockid,
    unistd::Pid,
};

/// The ids of `root` and of all processes below it.
fn of(root: i32) -> Vec<i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let parents: Vec<(i32, u64)> = ids
        .filter_map(|id| Some((id, field(id, "status", "PPid:")?)))
        .collect();
    let (mut family, mut next) = (vec![root], 0);
    while let Some(&parent) = family.get(next) {
        family.extend(
            parents
                .iter()
                .filter(|(_, of)| *of == parent as u64)
                .map(|(id, _)| id),
        );
        next += 1;
    }
    family
}

/// Processes that are stopped, and as silent as those of a dead machine. Dropping it kills them.
pub struct Frozen(Vec<i32>);

/// Stops `root` and its descendants.
pub fn freeze(root: i32) -> Frozen {
    // First, so that it starts no more processes.
    signal(&[root], Signal::SIGSTOP);
    let all = of(root);
    signal(&all, Signal::SIGSTOP);
    Frozen(all)
}

impl Drop for Frozen {
    fn drop(&mut self) {
        signal(&self.0, Signal::SIGKILL);
    }
}

fn signal(ids: &[i32], signal: Signal) {
    for id in ids {
        // It may have exited already.
        let _ = kill(Pid::from_raw(*id), signal);
    }
}

/// The proportional set size of `root` and its descendants in bytes, without the tasks themselves, which are `sleep`.
pub fn overhead(root: i32) -> u64 {
    let is_task =
        |id: &i32| fs::read_to_string(format!("/proc/{id}/comm")).is_ok_and(|name| name.trim() == "sleep");
    let helpers = of(root).into_iter().filter(|id| !is_task(id));
    helpers
        .filter_map(|id| field(id, "smaps_rollup", "Pss:"))
        .sum::<u64>()
        * 1024
}

/// The processor time of `root` and its living descendants. Unlike `/proc`, their clocks are finer than a tick.
pub fn processor_time(root: i32) -> Duration {
    let used = |id| clock_getcpuclockid(Pid::from_raw(id)).ok()?.now().ok();
    of(root).into_iter().filter_map(used).map(Duration::from).sum()
}

fn field(id: i32, file: &str, key: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{id}/{file}")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    line.split_whitespace().next()?.parse().ok()
}
