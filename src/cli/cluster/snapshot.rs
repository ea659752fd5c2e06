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
    CliError, Context,
    args::confirm::ConfirmArgs,
    backup_store::{Source, SourceError},
    client::Client,
    model::error_chain,
    output::{Output, age, aligned, bytes, destination::Destination, print},
    security::backup::{BackupError, Check, Key, Manifest, Seal},
    terminal::{input, progress, units::lifetime},
};

/// The subcommands of `quorate cluster snapshot`.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Back up the cluster's keys, state, checkpoints and bundles to one encrypted file (requires the admin role)
    Save(Save),
    /// Verify a backup file and summarize its contents; needs no cluster
    Inspect(Sealed),
    /// Restore a backup as the first manager of a new cluster; run this on that manager's machine
    Restore(Restore),
}

/// The file to make.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("seal").required(true).args(["passphrase_file", "recipient"])))]
pub struct Save {
    /// Output file, or `-` for standard output; an existing file is replaced only once the backup is complete
    file: PathBuf,
    /// File that contains the passphrase to encrypt with, or `-` for standard input
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Encrypt the backup to this public key of the `age` encryption tool, `age1…` (repeatable)
    #[arg(long, value_name = "KEY")]
    recipient: Vec<String>,
}

/// A file, and what opens it.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("key").required(true).args(["passphrase_file", "identity"])))]
pub struct Sealed {
    /// Backup file, or a directory or S3 URL whose newest scheduled backup is used; S3 needs AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY, and reads AWS_REGION
    pub file: PathBuf,
    /// File that contains the backup's passphrase, or `-` for standard input
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// File that contains a recipient's secret key, as written by `age-keygen`
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

/// The manager to make of a file.
#[derive(Debug, Args)]
pub struct Restore {
    /// The file.
    #[command(flatten)]
    pub sealed: Sealed,
    /// Configuration file of the new manager, which sets its data directory and addresses
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Override a configuration key (repeatable)
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Data directory of the new manager; must be empty
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Use only a backup of the cluster with this id
    #[arg(long, value_name = "ID")]
    pub cluster: Option<String>,
    /// Continue even if something is listening at an old manager's address
    #[arg(long)]
    pub force: bool,
    /// Do not restart `at_least_once` agents that have a mailbox; they keep their newer state, and may receive messages again
    #[arg(long)]
    pub keep_running: bool,
    /// Add an admin token to the restored cluster, and write it to `admin.token` in the data directory
    #[arg(long)]
    pub new_admin_token: bool,
    /// Minimum time to wait for runners' leases (their right to run `exclusive` agents) to expire, such as `2m`; needed if
    /// the fence timeout (`cluster liveness set --fence`) was increased after the backup was saved
    #[arg(long, value_name = "TIME", value_parser = lifetime)]
    wait: Option<u64>,
    /// Whether to ask first.
    #[command(flatten)]
    pub sure: ConfirmArgs,
}

impl Restore {
    /// The least time to wait.
    pub fn wait(&self) -> Duration {
        Duration::from_secs(self.wait.unwrap_or(0))
    }
}

fn secret(path: &Path, what: &str) -> Result<Zeroizing<String>, CliError> {
    input::text(path, what).map(Zeroizing::new)
}

fn unusable(error: BackupError) -> CliError {
    CliError::usage(
        error.to_string(),
        "see `quorate cluster snapshot save --help` for the encryption options",
    )
}

impl Sealed {
    fn key(&self) -> Result<Key, CliError> {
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

pub(crate) async fn inspect(sealed: &Sealed, output: &Output) -> Result<(), CliError> {
    let (key, scratch) = (sealed.key()?, std::env::temp_dir());
    let source = Source::find(&sealed.file, None, &scratch, |line| eprintln!("{line}")).await;
    let source = source.map_err(|error| {
        let next = "see `quorate cluster snapshot inspect --help`";
        match error {
            SourceError::Usage(why) => CliError::usage(why, next),
            error => CliError::local(error_chain(&error), next),
        }
    })?;
    let opened = source.open().map_err(BackupError::from);
    let read = opened.and_then(|file| key.read_file(file, |_| Ok(())));
    let failed = |error| {
        CliError::local(
            format!("cannot read backup {}: {}", source.name, error_chain(&error)),
            "check the file, and the passphrase or identity",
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

fn show(manifest: &Manifest, output: &Output) -> Result<(), CliError> {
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
            "blobs",
            format!(
                "{} ({}) of checkpoints, bundles and large messages",
                manifest.blobs,
                bytes(manifest.blob_bytes)
            ),
        ),
    ];
    print(aligned(rows.map(|(what, value)| vec![what.to_owned(), value])).as_bytes())
}

pub(super) async fn save(context: &Context, asked: &Save) -> Result<(), CliError> {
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
                let next = "specify a file, or redirect standard output";
                return Err(CliError::usage("cannot write a backup to a terminal", next));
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

fn not_saved(path: &Path, error: &BackupError, next: &str) -> CliError {
    CliError::local(
        format!("{} was not saved: {}", path.display(), error_chain(error)),
        next,
    )
}

/// Downloads to a temporary file beside `path`, and renames that when it is complete and synced.
async fn save_to_file(client: &Client, seal: Seal, path: &Path) -> Result<Manifest, CliError> {
    let failed = |error: BackupError| not_saved(path, &error, "any existing file is unchanged; try again");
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
    failed: impl Fn(BackupError) -> CliError + Copy,
) -> Result<Manifest, CliError> {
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
