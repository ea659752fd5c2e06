//! What a process gives up before it becomes an agent's program.
//!
//! It is decided by the runner ([`super::level`]), stands on the command line of the shim, and is done in the
//! second step of [`crate::process::exec`], by the process that it binds. What can't be given up as decided keeps the program
//! from starting: a container's record must not say more than is so.

use std::{
    collections::{BTreeMap, BTreeSet},
    env::consts::ARCH,
    fmt::Display,
    io,
    os::fd::AsFd,
    thread,
};

use caps::CapSet;
use nix::{
    errno::Errno,
    libc,
    sys::{
        prctl::set_no_new_privs,
        resource::{Resource, getrlimit, rlim_t, setrlimit},
        stat::{Mode, fstat, umask},
    },
    unistd::{Gid, Uid, fchown, setgroups, setresgid, setresuid},
};
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule, apply_filter, sock_filter,
};

use super::account::Account;

/// Files that an agent may have open at a time.
const OPEN_FILES: rlim_t = 1 << 16;

/// Processes and threads that an agent may have at a time, at most. [`super::limits`] may allow fewer.
pub(super) const PROCESSES: rlim_t = 4096;

const USER: &str = "--user=";
const UNPRIVILEGED: &str = "--unprivileged";
const FILTERED: &str = "--filtered";

/// For what it means for other processes, for the kernel and for the machine, no agent needs these.
const REFUSED: &[libc::c_long] = &[
    // Other processes.
    libc::SYS_ptrace,
    libc::SYS_process_vm_readv,
    libc::SYS_process_vm_writev,
    libc::SYS_pidfd_getfd,
    libc::SYS_kcmp,
    // What is mounted, and name spaces.
    libc::SYS_mount,
    libc::SYS_umount2,
    libc::SYS_pivot_root,
    libc::SYS_move_mount,
    libc::SYS_open_tree,
    libc::SYS_fsopen,
    libc::SYS_fsconfig,
    libc::SYS_fsmount,
    libc::SYS_fspick,
    libc::SYS_mount_setattr,
    libc::SYS_open_by_handle_at,
    libc::SYS_unshare,
    libc::SYS_setns,
    // Parts of the kernel that have let many a process out.
    libc::SYS_bpf,
    libc::SYS_perf_event_open,
    libc::SYS_userfaultfd,
    libc::SYS_io_uring_setup,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
    libc::SYS_add_key,
    libc::SYS_request_key,
    libc::SYS_keyctl,
    libc::SYS_init_module,
    libc::SYS_finit_module,
    libc::SYS_delete_module,
    libc::SYS_kexec_load,
    // The machine.
    libc::SYS_reboot,
    libc::SYS_swapon,
    libc::SYS_swapoff,
    libc::SYS_acct,
    libc::SYS_quotactl,
    libc::SYS_syslog,
    libc::SYS_settimeofday,
    libc::SYS_clock_settime,
    libc::SYS_clock_adjtime,
    libc::SYS_vhangup,
];

/// On x86-64 programs may make each call by a second number, with this added to it, where the kernel has them (x32).
const SECOND_NUMBERS: u32 = 0x4000_0000;

/// What a program is kept to. By default to nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Confinement {
    /// Whom it becomes.
    pub user: Option<Account>,
    /// It has no capabilities, and can't gain any.
    pub unprivileged: bool,
    /// Some system calls are refused.
    pub filtered: bool,
}

impl Confinement {
    /// As arguments.
    pub(crate) fn words(self) -> impl Iterator<Item = String> {
        let user = self.user.map(|user| format!("{USER}{}", user.word()));
        let flag = |is: bool, word: &str| is.then(|| word.to_owned());
        let rest = [
            flag(self.unprivileged, UNPRIVILEGED),
            flag(self.filtered, FILTERED),
        ];
        user.into_iter().chain(rest.into_iter().flatten())
    }

    /// Takes one of [`Self::words`]; gives whether it is one.
    pub(crate) fn take(&mut self, word: &str) -> bool {
        match word {
            UNPRIVILEGED => self.unprivileged = true,
            FILTERED => self.filtered = true,
            _ => {
                let user = word.strip_prefix(USER).and_then(Account::of_word);
                self.user = user.or(self.user);
                return user.is_some();
            }
        }
        true
    }

    /// Gives up what this process has and its program must not have. The kernel forgets with it what this process is
    /// to be told of its parent's end. If the user changes, `groups` become its supplementary groups.
    ///
    /// # Errors
    /// What can't be given up, and why.
    pub(crate) fn give_up(self, groups: &BTreeSet<u32>) -> Result<(), String> {
        // Our own processes leave nothing to others; programs are used to this.
        umask(Mode::S_IWGRP | Mode::S_IWOTH);
        if let Some(user) = self.user {
            // A program may open `/dev/stdout` anew.
            for output in [io::stdout().as_fd(), io::stderr().as_fd()] {
                fchown(output, Some(Uid::from_raw(user.user)), None)
                    .map_err(failed("change the owner of stdout and stderr"))?;
            }
            // And `/dev/stdin`, if that is a pipe. It may also be /dev/null, which belongs to everybody.
            if fstat(io::stdin()).is_ok_and(|input| input.st_mode & libc::S_IFMT == libc::S_IFIFO) {
                fchown(io::stdin(), Some(Uid::from_raw(user.user)), None)
                    .map_err(failed("change the owner of stdin"))?;
            }
            limit(Resource::RLIMIT_NPROC, PROCESSES)?;
        }
        if self.unprivileged {
            limit(Resource::RLIMIT_CORE, 0)?;
            limit(Resource::RLIMIT_NOFILE, OPEN_FILES)?;
            // Not all are known to each kernel, and who may not do this is kept from getting some back by the last line
            // below.
            for capability in caps::all() {
                let _ = caps::drop(None, CapSet::Bounding, capability);
            }
        }
        if let Some(user) = self.user {
            let (uid, gid) = (Uid::from_raw(user.user), Gid::from_raw(user.group));
            let groups: Vec<_> = groups.iter().copied().map(Gid::from_raw).collect();
            setgroups(&groups).map_err(failed("set the supplementary groups"))?;
            setresgid(gid, gid, gid).map_err(failed("set the group ID"))?;
            setresuid(uid, uid, uid).map_err(failed("set the user ID"))?;
        }
        if self.unprivileged {
            for set in [CapSet::Effective, CapSet::Permitted, CapSet::Inheritable] {
                caps::clear(None, set).map_err(failed("drop capabilities"))?;
            }
            set_no_new_privs().map_err(failed("set no_new_privs"))?;
        }
        Ok(())
    }

    /// From now on some system calls are refused. The last thing before the program: nothing takes it back.
    ///
    /// # Errors
    /// Why there is no filter.
    pub(crate) fn filter(self) -> Result<(), String> {
        if !self.filtered {
            return Ok(());
        }
        for filter in filters().map_err(failed("build the seccomp filter"))? {
            apply_filter(&filter).map_err(failed("apply the seccomp filter"))?;
        }
        Ok(())
    }
}

fn failed<E: Display>(what: &str) -> impl FnOnce(E) -> String {
    move |error| format!("failed to {what}: {error}")
}

/// Lowers a limit; who has less keeps that.
pub(super) fn lower(what: Resource, most: rlim_t) -> nix::Result<()> {
    let (soft, hard) = getrlimit(what)?;
    setrlimit(what, soft.min(most), hard.min(most))
}

fn limit(what: Resource, most: rlim_t) -> Result<(), String> {
    lower(what, most).map_err(failed("lower the resource limits"))
}

/// Whether system calls can be refused here: not by every kernel, nor in every sandbox. Blocks.
pub(super) fn can_filter() -> bool {
    let all = Confinement {
        filtered: true,
        ..Confinement::default()
    };
    // A filter is its thread's alone, and ends with it.
    let tried = thread::Builder::new().spawn(move || all.filter().is_ok());
    tried.is_ok_and(|tried| tried.join().unwrap_or(false))
}

/// Several, as one gives one answer.
fn filters() -> Result<Vec<BpfProgram>, BackendError> {
    let new_users = u64::from(libc::CLONE_NEWUSER.unsigned_abs());
    let asked = SeccompCmpOp::MaskedEq(new_users);
    let asked = SeccompCondition::new(0, SeccompCmpArgLen::Qword, asked, new_users)?;
    let mut refused: BTreeMap<_, _> = REFUSED.iter().map(|call| (*call, Vec::new())).collect();
    refused.insert(libc::SYS_clone, vec![SeccompRule::new(vec![asked])?]);
    // What this one is asked for can't be seen by a filter. Without it programs use the other one.
    let unknown = [(libc::SYS_clone3, Vec::new())].into();
    let mut filters = vec![filter(refused, Errno::EPERM)?, filter(unknown, Errno::ENOSYS)?];
    if ARCH == "x86_64" {
        filters.push(second_numbers());
    }
    Ok(filters)
}

/// Refuses all calls by their second numbers, by which the other filters do not know them. It is written out, as
/// `seccompiler` knows calls one by one.
fn second_numbers() -> BpfProgram {
    let step = |code: u32, k: u32, otherwise: u8| sock_filter {
        code: code as u16,
        jt: 0,
        jf: otherwise,
        k,
    };
    let answer = |action: SeccompAction| step(libc::BPF_RET | libc::BPF_K, action.into(), 0);
    vec![
        // The number is what the kernel shows first.
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K, SECOND_NUMBERS, 1),
        answer(SeccompAction::Errno(Errno::EPERM as u32)),
        answer(SeccompAction::Allow),
    ]
}

/// Answers these calls with an error, and lets all others through.
fn filter(calls: BTreeMap<libc::c_long, Vec<SeccompRule>>, error: Errno) -> Result<BpfProgram, BackendError> {
    let answer = SeccompAction::Errno(error as u32);
    SeccompFilter::new(calls, SeccompAction::Allow, answer, ARCH.try_into()?)?.try_into()
}

#[cfg(test)]
mod tests {
    use nix::{
        sys::time::TimeSpec,
        time::{ClockId, clock_settime},
    };

    use super::*;

    #[test]
    fn what_was_decided_arrives() {
        let all = [
            Confinement::default(),
            Confinement {
                user: Some(Account {
                    user: 61_200,
                    group: 0,
                }),
                unprivileged: true,
                filtered: true,
            },
        ];
        for one in all {
            let mut taken = Confinement::default();
            assert!(one.words().all(|word| taken.take(&word)));
            assert_eq!(taken, one);
        }
        let mut none = Confinement::default();
        for word in [
            "--user=",
            "--user=0",
            "--user=-1:0",
            "--user=4294967295:0",
            "--",
            "--leased",
        ] {
            assert!(!none.take(word), "{word}");
        }
        assert_eq!(none, Confinement::default());
    }

    #[test]
    #[ignore = "make test-system: needs a host without a seccomp filter"]
    fn what_is_refused_is_refused_in_one_thread_alone() {
        assert!(can_filter(), "this kernel filters nothing");
        // A clock that nobody can set.
        let asks = || clock_settime(ClockId::CLOCK_MONOTONIC, TimeSpec::new(1, 0));
        let filtered = thread::spawn(move || {
            let all = Confinement {
                filtered: true,
                ..Confinement::default()
            };
            all.filter().unwrap();
            asks()
        });
        assert_eq!(filtered.join().unwrap(), Err(Errno::EPERM));
        assert_eq!(asks(), Err(Errno::EINVAL));
    }
}
