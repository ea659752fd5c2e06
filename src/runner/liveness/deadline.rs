//! Until when exclusive agents may act, where their shims can read it.
//!
//! A runner may stand still, stopped or starved, while its agents go on. So the end of the lease is in
//! memory that it shares with the shims ([`crate::process::shim`]), and each of them holds its agent to it by
//! itself. A shim looks when the end it knows of has come: renewals wake nobody.
//!
//! Both sides go by one clock ([`BootInstant`]), which goes on while the machine is suspended.

use std::{fs::File, io, os::unix::fs::FileExt, path::Path, time::Duration};

use super::boot_instant::BootInstant;

/// How often a shim reads anew what it met half written. Two reads are one too many already.
const READS: u32 = 1_000;

/// The offset of the notice period, in milliseconds. Runners of release `ccbb41c` write none.
const NOTICE_AT: u64 = 16;

/// The runner's side.
#[derive(Debug)]
pub(crate) struct Deadline(File);

impl Deadline {
    /// Opens it, and leaves what an earlier start has written: its agents may act until then. An empty one has passed.
    ///
    /// # Errors
    /// When the file can't be made.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .map(Self)
    }

    /// Agents may act until then.
    pub(crate) fn set(&self, BootInstant(at): BootInstant) {
        if let Err(error) = self.write(u64::try_from(at.as_nanos()).unwrap_or(u64::MAX)) {
            // Then the last end that was written holds, which is earlier.
            tracing::warn!(%error, "cannot pass the lease expiry time to the agents' shim processes");
        }
    }

    /// Sets how long before the end agents get their stop signal. Call it after [`Self::set`], so that no shim applies a
    /// longer notice to the previous end.
    pub(super) fn set_notice(&self, notice: Duration) {
        let millis = u32::try_from(notice.as_millis()).unwrap_or(u32::MAX);
        // `set` has logged a file that cannot be written.
        let _ = self.0.write_all_at(&millis.to_ne_bytes(), NOTICE_AT);
    }

    fn write(&self, at: u64) -> io::Result<()> {
        let both = [at.to_ne_bytes(), (!at).to_ne_bytes()].concat();
        self.0.write_all_at(&both, 0)
    }
}

/// The shim's side.
#[derive(Debug)]
pub(crate) struct LeaseEnd(File);

impl LeaseEnd {
    /// Reads from here, where a runner put it.
    pub(crate) fn of(memory: File) -> Self {
        Self(memory)
    }

    /// Until when the agent may act; what can't be read has passed.
    pub(crate) fn read(&self) -> BootInstant {
        BootInstant(self.at().unwrap_or_default())
    }

    /// How long before the end the agent gets its stop signal. Call it before [`Self::read`].
    pub(crate) fn notice(&self) -> Duration {
        let mut millis = [0; 4];
        let read = self.0.read_exact_at(&mut millis, NOTICE_AT);
        Duration::from_millis(read.map_or(0, |()| u32::from_ne_bytes(millis).into()))
    }

    fn at(&self) -> Option<Duration> {
        for _ in 0..READS {
            let (mut at, mut check) = ([0; 8], [0; 8]);
            self.0.read_exact_at(&mut at, 0).ok()?;
            self.0.read_exact_at(&mut check, 8).ok()?;
            let at = u64::from_ne_bytes(at);
            if at == !u64::from_ne_bytes(check) {
                return Some(Duration::from_nanos(at));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_sides_mean_the_same_moment() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let deadline = Deadline::open(file.path()).unwrap();
        let end = LeaseEnd::of(deadline.0.try_clone().unwrap());
        assert!(end.read().has_passed(), "none was given yet");
        let until = BootInstant::now() + Duration::from_secs(8);
        deadline.set(until);
        assert_eq!(end.read(), until);
        Deadline::open(file.path()).unwrap();
        assert_eq!(end.read(), until, "the next start takes nothing back");
        deadline.set(BootInstant::now());
        assert!(end.read().has_passed());
    }

    #[test]
    fn what_makes_no_sense_is_no_right_to_act() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let deadline = Deadline::open(file.path()).unwrap();
        let end = LeaseEnd::of(deadline.0.try_clone().unwrap());
        deadline.0.write_all_at(&[0xff; 16], 0).unwrap();
        assert!(end.read().has_passed());
        deadline.0.set_len(0).unwrap();
        assert!(end.read().has_passed());
    }
}
