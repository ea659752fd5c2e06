//! The reference for large bundles and state directories: `tar | zstd`, then one synced copy for each manager, in turn.

use std::{
    fs::{self, File},
    io::{Read, Write},
    path::Path,
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use rand::{Rng, SeedableRng, rngs::SmallRng};

use crate::cluster::MEMBERS;

/// Writes an incompressible file. It is synced, so that its writeback does not slow the measurement.
pub fn write_data(path: &Path, mib: u64) -> Result<()> {
    let mut file = File::create(path)?;
    let (mut block, mut rng) = (vec![0; 1 << 20], SmallRng::seed_from_u64(mib));
    for _ in 0..mib {
        rng.fill_bytes(&mut block);
        file.write_all(&block)?;
    }
    Ok(file.sync_all()?)
}

/// The seconds that the reference takes for `mib` of data. It creates and removes `dir`. Blocks.
pub fn seconds(dir: &Path, mib: u64, zstd: &Path) -> Result<f64> {
    fs::create_dir(dir)?;
    write_data(&dir.join("data"), mib)?;
    let (archive, began) = (dir.join("data.tar.zst"), Instant::now());
    let status = Command::new("/bin/sh")
        .args(["-c", r#"tar -C "$0" -cf - data | "$1""#])
        .args([dir, zstd])
        .stdin(Stdio::null())
        .stdout(File::create(&archive)?)
        .status()
        .context("cannot run /bin/sh")?;
    // The status is only the compressor's. A failure of `tar` shows in the size.
    ensure!(
        status.success() && fs::metadata(&archive)?.len() >= mib << 20,
        "`tar | {}` failed: install tar and zstd, or name the compressor with --zstd",
        zstd.display()
    );
    for member in 0..MEMBERS {
        copy_synced(&archive, &dir.join(format!("copy-{member}")))?;
    }
    File::open(dir)?.sync_all()?;
    let took = began.elapsed();
    fs::remove_dir_all(dir)?;
    Ok(took.as_secs_f64())
}

/// Unlike `fs::copy`, this writes the data even on a file system that can share blocks.
fn copy_synced(from: &Path, to: &Path) -> Result<()> {
    let (mut from, mut to, mut block) = (File::open(from)?, File::create(to)?, vec![0; 1 << 20]);
    while let size @ 1.. = from.read(&mut block)? {
        to.write_all(&block[..size])?;
    }
    Ok(to.sync_all()?)
}
