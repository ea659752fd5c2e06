//! The clock for leases, which keeps running while the machine is suspended.
//!
//! The clocks of `std` and tokio stop during a suspend. With them, an exclusive agent would resume and use the rest of a lease
//! that the managers consider long expired. A machine cannot detect that it was *paused* from outside, as a virtual machine can
//! be; `docs/reference/leases.md` describes what to do about that.

use std::{
    io,
    ops::Add,
    os::fd::{AsFd, BorrowedFd},
    time::Duration,
};

use nix::{
    sys::{
        time::TimeSpec,
        timerfd::{self, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags},
    },
    time::{ClockId, clock_gettime},
};

/// An instant, measured as the time since the machine booted. The default is the boot itself, which is always in the past.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BootInstant(pub Duration);

impl BootInstant {
    /// This moment. Without a clock all moments have passed.
    pub(crate) fn now() -> Self {
        Self(clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::MAX, Duration::from))
    }

    /// How long it is until this moment; zero when it has passed.
    pub(crate) fn left(self) -> Duration {
        self.0.saturating_sub(Self::now().0)
    }

    /// Whether it has passed.
    pub(crate) fn has_passed(self) -> bool {
        self <= Self::now()
    }
}

impl Add<Duration> for BootInstant {
    type Output = Self;

    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(span))
    }
}

/// Wakes a thread at a moment, also when the machine slept over it: then as soon as it is awake.
#[derive(Debug)]
pub(crate) struct Alarm(TimerFd);

impl Alarm {
    /// One that is not set.
    ///
    /// # Errors
    /// When this process has too many files open.
    pub(crate) fn new() -> io::Result<Self> {
        let timer = TimerFd::new(timerfd::ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_CLOEXEC)?;
        Ok(Self(timer))
    }

    /// Sets it anew, for whoever waits already as well. At a moment that has passed it goes off at once.
    pub(crate) fn set(&self, at: BootInstant) -> io::Result<()> {
        // Zero would switch it off, and what is further away than the kernel can count will not be waited for.
        let at =
            at.0.clamp(Duration::from_nanos(1), Duration::from_secs(u32::MAX.into()));
        let once = Expiration::OneShot(TimeSpec::from_duration(at));
        Ok(self.0.set(once, TimerSetTimeFlags::TFD_TIMER_ABSTIME)?)
    }

    /// Waits until it goes off.
    pub(crate) fn wait(&self) -> io::Result<()> {
        Ok(self.0.wait()?)
    }
}

impl AsFd for Alarm {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::fd::AsRawFd, sync::Arc, thread};

    use super::*;

    /// No test can suspend its machine; which clock it is the kernel says.
    #[test]
    fn alarms_and_moments_go_by_the_clock_that_counts_while_the_machine_is_suspended() {
        const CLOCK_BOOTTIME: &str = "clockid: 7";
        let alarm = Alarm::new().unwrap();
        alarm.set(BootInstant::now() + Duration::from_secs(60)).unwrap();
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", alarm.as_fd().as_raw_fd())).unwrap();
        assert!(info.contains(CLOCK_BOOTTIME), "{info}");
        // Set by a moment, it has as much left as that moment: both are of one clock.
        let Expiration::OneShot(left) = alarm.0.get().unwrap().unwrap() else {
            panic!("it repeats itself");
        };
        assert!(Duration::from(left) <= Duration::from_secs(60));
        let uptime = fs::read_to_string("/proc/uptime").unwrap();
        let uptime: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
        assert!(
            BootInstant::now().0.as_secs_f64() >= uptime,
            "the machine is up for {uptime} s"
        );
    }

    #[test]
    fn who_waits_for_an_alarm_follows_when_it_is_set_anew() {
        let alarm = Arc::new(Alarm::new().unwrap());
        alarm.set(BootInstant(Duration::MAX)).unwrap();
        let waiting = thread::spawn({
            let alarm = alarm.clone();
            move || alarm.wait().map(|()| BootInstant::now())
        });
        let at = BootInstant::now() + Duration::from_millis(50);
        alarm.set(at).unwrap();
        assert!(waiting.join().unwrap().unwrap() >= at);
        alarm.set(BootInstant::default()).unwrap();
        alarm.wait().unwrap();
    }
}
