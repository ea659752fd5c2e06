//! The disk of a runner's machine: ext4 on a loop device.
//!
//! [`Disk`](super::Disk) cannot serve here, because runners call `syncfs(2)`, which the kernel does not pass on to FUSE. The image
//! file has only what ext4 has written to its device, so a copy of it is what a power cut would leave.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};

use crate::cluster::ledger::{Ledger, Made};

const BYTES: i64 = 256 << 20;
const BLOCK: i64 = 4096;

/// How often the image is copied before the kernel is taken to write to it without end.
const COPIES: usize = 10;

/// Paths in the machine's directory.
const IMAGE: &str = "disk.img";
const COPY: &str = "disk.copy";
const MOUNT: &str = "data";
const BALLAST: &str = "data/ballast";
const UNSYNCED: &str = "data/unsynced";

/// A mounted file system, which the ledger unmounts. All methods block.
#[derive(Clone)]
pub struct Volume {
    dir: PathBuf,
    ledger: Arc<Ledger>,
}

impl Volume {
    /// Creates an image in `dir`, and mounts it at `dir/data`.
    ///
    /// # Errors
    /// It cannot be created or mounted.
    pub fn create(dir: &Path, ledger: &Arc<Ledger>) -> Result<Self> {
        let volume = Self {
            dir: dir.to_owned(),
            ledger: Arc::clone(ledger),
        };
        fs::create_dir_all(dir.join(MOUNT))?;
        File::create(dir.join(IMAGE))?.set_len(BYTES as u64)?;
        volume.run("mkfs.ext4", &["-q", "-m0", &format!("-b{BLOCK}"), IMAGE])?;
        volume.mount()?;
        Ok(volume)
    }

    /// Checks that this machine permits volumes, and the mount namespaces of their runners.
    ///
    /// # Errors
    /// It does not.
    pub fn permitted() -> Result<()> {
        let dir = std::env::temp_dir().join(format!("quorate-jepsen-volume-{}", std::process::id()));
        let volume = Self::create(&dir, &Arc::new(Ledger::open()?));
        let tried = volume.and_then(|volume| volume.run("unshare", &["--mount", "true"]));
        let _ = fs::remove_dir_all(&dir);
        tried.context("the disks of machines need root, loop devices and `mkfs.ext4`")
    }

    fn run(&self, program: &str, args: &[&str]) -> Result<()> {
        let output = Command::new(program).args(args).current_dir(&self.dir).output();
        let output = output.with_context(|| format!("cannot run `{program}`"))?;
        ensure!(
            output.status.success(),
            "`{program}` failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(())
    }

    fn mount(&self) -> Result<()> {
        self.ledger.note(Made::Mount(self.dir.join(MOUNT)))?;
        // These options stop ext4 from writing early what nobody has synced.
        self.run(
            "mount",
            &[
                "-o",
                "loop,commit=600,noauto_da_alloc,noinit_itable",
                IMAGE,
                MOUNT,
            ],
        )
    }

    /// Drops everything that has not reached the device. Its users must be dead. Returns whether an unsynced test write was lost.
    ///
    /// # Errors
    /// The image cannot be copied or mounted.
    pub fn cut_power(&self) -> Result<bool> {
        let mark = rand::random::<u64>().to_le_bytes();
        fs::write(self.dir.join(UNSYNCED), mark)?;
        self.copy_image()?;
        // Unmounting flushes, but to the old image.
        self.ledger.undo(&Made::Mount(self.dir.join(MOUNT)));
        fs::rename(self.dir.join(COPY), self.dir.join(IMAGE))?;
        self.mount()?;
        Ok(fs::read(self.dir.join(UNSYNCED)).unwrap_or_default() != mark)
    }

    /// A copy during which the kernel wrote pages back is not the image of any one moment, so it is repeated.
    fn copy_image(&self) -> Result<()> {
        for _ in 0..COPIES {
            self.run("cp", &["--sparse=always", IMAGE, COPY])?;
            if self.run("cmp", &["-s", IMAGE, COPY]).is_ok() {
                return Ok(());
            }
        }
        bail!("the disk in {} is still being written", self.dir.display())
    }

    /// Takes all space that is free now.
    ///
    /// # Errors
    /// Any other than a full disk.
    pub fn fill_up(&self) -> Result<()> {
        let ballast = File::options()
            .create(true)
            .append(true)
            .open(self.dir.join(BALLAST))?;
        let mut step = BYTES;
        while step >= BLOCK {
            match fallocate(
                &ballast,
                FallocateFlags::empty(),
                ballast.metadata()?.len().cast_signed(),
                step,
            ) {
                Err(Errno::ENOSPC) => step /= 2,
                other => other?,
            }
        }
        Ok(())
    }

    /// Gives that space back.
    ///
    /// # Errors
    /// The file that takes it cannot be removed.
    pub fn make_room(&self) -> Result<()> {
        match fs::remove_file(self.dir.join(BALLAST)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            removed => removed?,
        }
        // Otherwise a power cut could fill the disk again.
        Ok(File::open(self.dir.join(MOUNT))?.sync_all()?)
    }

    /// Unmounts it, and deletes its image.
    pub fn discard(&self) {
        self.ledger.undo(&Made::Mount(self.dir.join(MOUNT)));
        let _ = fs::remove_file(self.dir.join(IMAGE));
    }
}
