//! `quorate cluster snapshot`: the file that a cluster is saved in.

use std::{
    fs::{self, File},
    io::{BufWriter, IsTerminal, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{ArgGroup, Args, Subcommand};
use zeroize::Zeroizing;

use crate::{
    cli::{
        Context, Failure,
        access::token::lifetime,
        args::{confirm::Sure, input},
        output::{Output, age, aligned, bytes, destination::Destination, print, progress},
    },
    client::Client,
    model::with_causes,
    security::backup::{BackupError, Check, Key, Manifest, Seal},
};

/// What can be done with such a file.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Saves the cluster's keys, its state and all checkpoints in one sealed file; for admins
    Save(Save),
    /// Reads such a file to its end, and says what it is of; it needs no cluster
    Inspect(Sealed),
    /// Makes the first manager of a new cluster of such a file; run it on that manager's machine
    Restore(Restore),
}

/// The file to make.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("seal").required(true).args(["passphrase_file", "recipient"])))]
pub struct Save {
    /// The file, which is replaced only when the new one is complete; `-` is standard output
    file: PathBuf,
    /// A file with the passphrase to seal it with; `-` is standard input
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// A public key of age to seal it for, `age1…`; repeat it for more
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
}

/// A file, and what opens it.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("key").required(true).args(["passphrase_file", "identity"])))]
pub struct Sealed {
    /// The file
    pub file: PathBuf,
    /// A file with its passphrase; `-` is standard input
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// A file with a recipient's secret key, as `age-keygen` writes it
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

/// The manager to make of a file.
#[derive(Debug, Args)]
pub struct Restore {
    /// The file.
    #[command(flatten)]
    pub sealed: Sealed,
    /// The configuration file of the new manager, which says where its data are and how it is reached
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Sets any key of that configuration; repeat it for more
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Its data directory, which has to be empty
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Only if the file is of the cluster with this id
    #[arg(long, value_name = "ID")]
    pub cluster: Option<String>,
    /// Goes on although something listens where an old manager was
    #[arg(long)]
    pub force: bool,
    /// Does not restart `at_least_once` agents that have a mailbox; they keep their newer state, and may get messages again
    #[arg(long)]
    pub keep_running: bool,
    /// Waits so long for leases to end, such as `2m`; needed where the fence was made longer after the file was saved
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    wait: Option<u64>,
    /// Whether to ask first.
    #[command(flatten)]
    pub sure: Sure,
}

impl Restore {
    /// The least time to wait.
    pub fn wait(&self) -> Duration {
        Duration::from_secs(self.wait.unwrap_or(0))
    }
}

fn secret(path: &Path, what: &str) -> Result<Zeroizing<String>, Failure> {
    input::text(path, what).map(Zeroizing::new)
}

fn unusable(error: BackupError) -> Failure {
    Failure::usage(
        error.to_string(),
        "`quorate cluster snapshot save --help` says what seals a file",
    )
}

impl Sealed {
    fn key(&self) -> Result<Key, Failure> {
        let key = match (&self.passphrase_file, &self.identity) {
            (Some(file), _) => Key::passphrase(&secret(file, "a passphrase")?),
            (None, file) => {
                Key::identities(&secret(file.as_deref().unwrap_or("-".as_ref()), "a secret key")?)
            }
        };
        key.map_err(unusable)
    }

    /// What opens the file.
    ///
    /// # Errors
    /// The exit code, once it is said why there is nothing.
    pub fn key_or_code(&self) -> Result<Key, u8> {
        self.key().map_err(|failure| {
            failure.print();
            failure.exit_code()
        })
    }
}

pub(in crate::cli) fn inspect(sealed: &Sealed, output: &Output) -> Result<(), Failure> {
    let read = sealed.key()?.read(&sealed.file, |_| Ok(()));
    let failed = |error| {
        Failure::local(
            format!("{} can't be used: {}", sealed.file.display(), with_causes(&error)),
            "check the file, and what opens it",
        )
    };
    let manifest = read.map_err(failed)?;
    warn_of_missing(&manifest);
    show(&manifest, output)
}

fn warn_of_missing(manifest: &Manifest) {
    for warning in manifest.warnings() {
        eprintln!("{warning}");
    }
}

fn show(manifest: &Manifest, output: &Output) -> Result<(), Failure> {
    if !output.is_table() {
        return output.value(manifest);
    }
    let managers: Vec<_> = manifest
        .managers
        .iter()
        .map(|(id, info)| format!("{id} at {}", info.api))
        .collect();
    let rows = [
        ("cluster", manifest.cluster_id.clone()),
        ("revision", manifest.revision.to_string()),
        (
            "saved",
            format!("{} ago, by release {}", age(manifest.saved_at), manifest.release),
        ),
        ("managers", managers.join(", ")),
        ("containers", manifest.containers.to_string()),
        ("agents", manifest.agents.to_string()),
        (
            "checkpoints",
            format!("{}, of {}", manifest.blobs, bytes(manifest.blob_bytes)),
        ),
    ];
    print(aligned(rows.map(|(what, value)| vec![what.to_owned(), value])).as_bytes())
}

pub(super) async fn save(context: &Context, asked: &Save) -> Result<(), Failure> {
    let seal = match &asked.passphrase_file {
        Some(file) => Seal::with_passphrase(&secret(file, "a passphrase")?),
        None => Seal::for_recipients(&asked.recipient),
    };
    let (seal, client) = (seal.map_err(unusable)?, &context.client);
    let destination = Destination::open(&asked.file)?;
    let manifest = match &destination {
        Destination::File(path) => save_to_file(client, seal, path).await?,
        Destination::Stream(stream) | Destination::Stdout(stream) => {
            if stream.is_terminal() {
                let next = "name a file, or redirect standard output";
                return Err(Failure::usage("a backup is not written to a terminal", next));
            }
            let next = "discard what was written, and try again";
            download(client, seal, stream, |error| not_saved(&asked.file, &error, next)).await?
        }
    };
    warn_of_missing(&manifest);
    if destination.is_stdout() {
        return Ok(());
    }
    show(&manifest, &context.output)
}

fn not_saved(path: &Path, error: &BackupError, next: &str) -> Failure {
    Failure::local(
        format!("{} was not saved: {}", path.display(), with_causes(error)),
        next,
    )
}

/// Downloads to a temporary file beside `path`, and renames that when it is complete and synced.
async fn save_to_file(client: &Client, seal: Seal, path: &Path) -> Result<Manifest, Failure> {
    let failed =
        |error: BackupError| not_saved(path, &error, "a file that was there is as it was; try again");
    let mut partial = path.as_os_str().to_owned();
    partial.push(format!(".{:08x}.partial", rand::random::<u32>()));
    let file = File::create_new(&partial).map_err(|error| failed(error.into()))?;
    let saved = download(client, seal, &file, failed).await.and_then(|manifest| {
        let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
        file.sync_all()
            .and_then(|()| keep_previous(path, &manifest))
            .and_then(|()| fs::rename(&partial, path))
            .and_then(|()| File::open(dir.unwrap_or(".".as_ref()))?.sync_all())
            .map_err(|error| failed(error.into()))?;
        Ok(manifest)
    });
    if saved.is_err() {
        // The first error is the one to report.
        let _ = fs::remove_file(&partial);
    }
    saved
}

/// Keeps the backup at `path` under another name if its successor lacks blobs, because it may hold their last copies. The new name depends
/// on the missing blobs, so that repeated backups keep one file for each loss.
fn keep_previous(path: &Path, successor: &Manifest) -> std::io::Result<()> {
    if successor.missing.is_empty() || !fs::exists(path)? {
        return Ok(());
    }
    let missing: String = successor
        .missing
        .iter()
        .map(|blob| blob.sha256.as_str())
        .collect();
    let mut kept = path.as_os_str().to_owned();
    kept.push(format!(
        ".before-loss-{:08x}",
        crc32fast::hash(missing.as_bytes())
    ));
    if !fs::exists(&kept)? {
        // Not every file system has hard links.
        fs::hard_link(path, &kept).or_else(|_| fs::rename(path, &kept))?;
        eprintln!(
            "the previous backup may contain the lost data, and was kept as {}",
            kept.display()
        );
    }
    Ok(())
}

async fn download(
    client: &Client,
    seal: Seal,
    file: &File,
    failed: impl Fn(BackupError) -> Failure + Copy,
) -> Result<Manifest, Failure> {
    let unwritten = |error: std::io::Error| failed(error.into());
    let mut sealing = seal.around(BufWriter::new(file)).map_err(unwritten)?;
    let (mut download, mut check, bar) = (client.snapshot().await?, Check::default(), progress::of_bytes(0));
    while let Some(part) = download.next().await? {
        check.take(&part, &mut |_| Ok(())).map_err(failed)?;
        sealing.write_all(&part).map_err(unwritten)?;
        bar.inc(part.len() as u64);
        bar.set_length(
            check
                .manifest()
                .map_or(0, |manifest| manifest.blob_bytes)
                .max(bar.position()),
        );
    }
    let manifest = check.finish().map_err(failed)?;
    let flushed = sealing.finish().and_then(|mut rest| rest.flush());
    flushed.map(|()| manifest).map_err(unwritten)
}
