//! Measures the CPU time and memory of one agent's processes, on request.

use std::{fs, path::Path};

use nix::unistd::Pid;

use crate::{isolation::memory_watch, model::ProcessUsage, process::stray};

/// The unit of times in `/proc`, which Linux fixes at a hundredth of a second.
const TICK_MILLIS: u64 = 10;

/// Measures the descendants of a shim. Blocks.
pub(super) fn measure(shim: i32) -> ProcessUsage {
    // The shim inherits orphans, so it has the time of those that have exited.
    let mut total = ticks(shim)[1];
    stray::visit_descendants(Path::new("/proc"), shim, |pid| {
        total += ticks(pid).iter().sum::<u64>()
    });
    ProcessUsage {
        cpu_time_millis: total * TICK_MILLIS,
        memory_bytes: memory_watch::resident_below(Pid::from_raw(shim)),
    }
}

/// The CPU time of a process, and that of the children it has waited for. Both are zero if it has exited.
fn ticks(pid: i32) -> [u64; 2] {
    let stat = fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
    let stat = String::from_utf8_lossy(&stat);
    // The command's name can contain spaces and parentheses. Fields 14 to 17 are the 12th to 15th after it.
    let fields = stat
        .rsplit_once(')')
        .map_or("", |(_, fields)| fields)
        .split_whitespace();
    let mut times = fields.skip(11).map(|field| field.parse::<u64>().unwrap_or(0));
    [(); 2].map(|()| times.by_ref().take(2).sum())
}
