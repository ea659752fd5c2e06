//! One wall clock for all managers and runners, which can jump ahead by weeks.
//!
//! Linux has no namespace for the wall clock, and libfaketime has no effect on the static binary that is released. The cluster
//! therefore runs a copy of the binary whose `clock_gettime` subtracts the length of a sparse file from `CLOCK_REALTIME`.
//! The clock starts in the past and never passes the present, so the harness's own clients accept every certificate.

use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::NamedTempFile;

pub(crate) const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

/// The clock starts this many weeks ago. The managers' first certificates last a year, and must be valid today.
const WEEKS: u64 = 48;

/// In glibc's `clock_gettime` for x86-64: the first instruction, the system call with its offset, and the function's length.
const LOAD_VDSO: &[u8] = b"\x48\x8b\x05";
const SYSTEM_CALL: &[u8] = b"\xb8\xe4\0\0\0\x0f\x05";
const SYSTEM_CALL_AT: usize = 32;
const LENGTH: usize = 90;

/// The new function. The file's path follows it.
const REPLACEMENT: [&[u8]; 12] = [
    SYSTEM_CALL,               // mov eax, SYS_clock_gettime; syscall
    b"\x85\xff\x75\x2d",       // test edi, edi; jnz done (not CLOCK_REALTIME)
    b"\x48\x89\xf2",           // mov rdx, rsi
    b"\x48\x8d\x3d\x24\0\0\0", // lea rdi, [path]
    b"\x48\x81\xec\x90\0\0\0", // sub rsp, sizeof(struct stat)
    b"\x48\x89\xe6",           // mov rsi, rsp
    b"\xb0\x04\x0f\x05",       // mov al, SYS_stat; syscall
    b"\x85\xc0\x75\x08",       // test eax, eax; jnz restore
    b"\x48\x8b\x4c\x24\x30",   // mov rcx, [rsp + st_size]
    b"\x48\x29\x0a",           // sub [rdx + tv_sec], rcx
    b"\x48\x81\xc4\x90\0\0\0", // restore: add rsp, sizeof(struct stat)
    b"\x31\xc0\xc3",           // xor eax, eax; done: ret
];

/// The clock, and the binary that follows it. Dropping it deletes both.
#[derive(Debug)]
pub(crate) struct Calendar {
    pub binary: PathBuf,
    /// Its length is the number of seconds that the clock is behind.
    lag: NamedTempFile,
}

impl Calendar {
    /// Creates the clock, and a copy of the static `binary` in `dir`.
    pub fn create(dir: &Path, binary: &Path) -> Result<Self> {
        // Not in `dir`, because the path must fit into the function.
        let lag = NamedTempFile::with_prefix_in("quorate-clock-", "/tmp")?;
        lag.as_file().set_len(WEEKS * WEEK.as_secs())?;
        let mut code = fs::read(binary)?;
        patch(&mut code, lag.path())
            .with_context(|| format!("cannot shift the clock of {}", binary.display()))?;
        let binary = dir.join("quorate");
        fs::write(&binary, code)?;
        fs::set_permissions(&binary, Permissions::from_mode(0o755))?;
        Ok(Self { binary, lag })
    }

    /// Moves the clock a week ahead, also in running processes.
    pub fn skip_week(&self) -> Result<()> {
        let file = self.lag.as_file();
        let lag = file.metadata()?.len().checked_sub(WEEK.as_secs());
        Ok(file.set_len(lag.with_context(|| format!("a run can skip at most {WEEKS} weeks"))?)?)
    }
}

impl Drop for Calendar {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.binary);
    }
}

fn patch(code: &mut [u8], lag: &Path) -> Result<()> {
    let is_function = |bytes: &[u8]| {
        bytes[SYSTEM_CALL_AT] == SYSTEM_CALL[0]
            && bytes[SYSTEM_CALL_AT..].starts_with(SYSTEM_CALL)
            && bytes.starts_with(LOAD_VDSO)
    };
    let start = code.windows(LENGTH).position(is_function);
    let start = start.context("glibc's `clock_gettime` for x86-64 was not found in it")?;
    let mut function = REPLACEMENT.concat();
    function.extend(lag.as_os_str().as_bytes());
    function.push(0);
    ensure!(function.len() <= LENGTH, "{} is too long", lag.display());
    code[start..start + function.len()].copy_from_slice(&function);
    Ok(())
}
