//! `quorate agent checkpoint`.

use std::{
    env,
    fs::{self, File},
    io::{self, Read, Seek, Write},
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use clap::Subcommand;

use crate::{
    CliError, Context,
    args::{
        confirm::ConfirmArgs,
        listing::{Labelled, Listing},
    },
    client::{
        Client, ClientError, Page,
        types::{CheckpointView, Danger, List},
    },
    containers::container::condition,
    model::{Blob, Revision, digest, error_chain, save::MAX_SAVE_ARCHIVE_BYTES},
    output::{Row, age, all_pages, bytes, destination::Destination, or_dash, print_raw},
    security::files::{self, Access},
    terminal::{input, progress},
};

/// The subcommands of `quorate agent checkpoint`.
#[derive(Debug, Subcommand)]
pub enum CheckpointCommand {
    /// List the checkpoints (saved state) of an agent's replicas, oldest first
    #[command(visible_alias = "list")]
    Ls {
        /// Agent name or ID
        name: String,
        #[command(flatten)]
        listing: Listing,
    },
    /// Download a checkpoint (a replica's saved state) to standard output or to a file
    Get {
        /// Agent name or ID
        name: String,
        /// Checkpoint version [default: the replica's latest]
        #[arg(id = "which", value_name = "VERSION")]
        version: Option<Revision>,
        /// Number of the replica whose latest checkpoint to download
        #[arg(long, default_value_t = 1, conflicts_with = "which")]
        replica: u32,
        /// Write the checkpoint to this file; `-` is standard output
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Upload the checkpoint (saved state) that a replica will start from; pause or stop the agent first
    Put {
        /// Agent name or ID
        name: String,
        /// File with the checkpoint data, at most 64 MiB, or a tar archive of a state directory; `-` reads standard input
        file: PathBuf,
        /// Number of the replica that receives the checkpoint
        #[arg(long, default_value_t = 1)]
        replica: u32,
        /// Upload only if the replica's latest checkpoint has this version
        #[arg(long, value_name = "VERSION")]
        if_version: Option<Revision>,
        /// Upload even if the replica then starts without the files that it has kept beside its code and in its home
        #[arg(long)]
        discard_data: bool,
    },
    /// Delete a checkpoint (saved state); to delete a replica's latest one, pause or stop the agent first
    #[command(visible_aliases = ["remove", "delete"])]
    Rm {
        /// Agent name or ID
        name: String,
        /// Version of the checkpoint to delete
        #[arg(id = "which", value_name = "VERSION")]
        version: Revision,
        #[command(flatten)]
        sure: ConfirmArgs,
    },
}

impl Row for CheckpointView {
    fn head(wide: bool) -> Vec<&'static str> {
        let head = ["VERSION", "REPLICA", "SIZE", "EPOCH", "AGE", "ROLLBACK"];
        head.into_iter().chain(wide.then_some("SHA256")).collect()
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let (version, replica) = (self.version.to_string(), self.replica.to_string());
        let cells = [
            version,
            replica,
            bytes(self.bytes),
            or_dash(self.epoch),
            age(self.saved_at),
            match (self.restoring, self.generation, self.restored_from) {
                (true, ..) => "at next start".into(),
                (_, Some(number), _) => format!("generation {number}"),
                (.., from) => or_dash(from.map(|version| format!("restored from {version}"))),
            },
        ];
        cells
            .into_iter()
            .chain(wide.then(|| self.sha256.clone()))
            .collect()
    }
}

pub(super) async fn run(context: &Context, verb: CheckpointCommand) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        CheckpointCommand::Ls { name, listing } => {
            let fetch = async |page: &Page| list(context, &name, page).await;
            listing.show(output, Labelled::Not, fetch).await
        }
        CheckpointCommand::Get {
            name,
            version,
            replica,
            out,
        } => {
            let all = all_pages(Page::default(), async |page: &Page| {
                list(context, &name, page).await
            })
            .await?;
            let wanted = |one: &&CheckpointView| {
                version.map_or(one.replica == replica, |version| one.version == version)
            };
            let which = all.items.iter().rfind(wanted);
            let which =
                which.ok_or_else(|| CliError::missing(format!("agent {name} has no such checkpoint")))?;
            let downloaded = download(client, &name, which).await?;
            let is_written = deliver(downloaded, out.as_deref())?;
            let Some(out) = out.filter(|_| is_written) else {
                return Ok(());
            };
            output.print_result(
                &format!("checkpoint {} saved to {}", which.version, out.display()),
                which,
            )
        }
        CheckpointCommand::Put {
            name,
            file,
            replica,
            if_version,
            discard_data,
        } => {
            let (file, blob) = open_upload(&file)?;
            let client = client.allowing(discard_data.then_some(Danger::DiscardData).as_slice());
            let read = |offset, size| {
                let mut part = vec![0; size];
                file.read_exact_at(&mut part, offset).map(|()| part.into())
            };
            let bar = progress::of_bytes(blob.bytes);
            let put = client.upload_checkpoint(
                (&name, replica),
                blob,
                read,
                condition(if_version),
                move |bytes| bar.set_position(bytes),
            );
            let put = put.await?;
            output.print_result(
                &format!("{name}/{replica} will start from checkpoint {}", put.version),
                &put,
            )
        }
        CheckpointCommand::Rm { name, version, sure } => {
            sure.warn(&format!(
                "Checkpoint {version} of agent {name} will be deleted permanently."
            ))
            .await?;
            let changed = client.delete_checkpoint(&name, version).await?;
            output.changed(&format!("checkpoint {version} deleted"), &changed)
        }
    }
}

pub(super) fn temporary_file_failed(error: io::Error) -> CliError {
    CliError::local(
        format!(
            "cannot use a temporary file in {}: {error}",
            env::temp_dir().display()
        ),
        "free some space there, or set TMPDIR to another directory",
    )
}

/// Requests the digests only if the output shows them.
async fn list(context: &Context, agent: &str, page: &Page) -> Result<List<CheckpointView>, ClientError> {
    match context.output.is_narrow_table() {
        true => context.client.checkpoints_without_digests(agent, page).await,
        false => context.client.checkpoints(agent, page).await,
    }
}

/// Opens and hashes a file. A pipe is copied first, because an upload may have to go back.
fn open_upload(path: &Path) -> Result<(File, Blob), CliError> {
    let unreadable = |error: io::Error| input::unreadable(path, &error.to_string());
    let file = if path.as_os_str() != "-" && path.is_file() {
        File::open(path).map_err(unreadable)?
    } else {
        let (from, mut copy) = (input::open(path).map_err(unreadable)?, temporary_file()?);
        // One byte more, so that too much data is refused and not cut.
        io::copy(&mut from.take(MAX_SAVE_ARCHIVE_BYTES + 1), &mut copy).map_err(|error| {
            match error.kind() {
                io::ErrorKind::StorageFull => temporary_file_failed(error),
                _ => unreadable(error),
            }
        })?;
        copy.rewind().map_err(temporary_file_failed)?;
        copy
    };
    let bar = progress::of_bytes(file.metadata().map_err(unreadable)?.len());
    let blob = digest::of(bar.wrap_read((&file).take(MAX_SAVE_ARCHIVE_BYTES + 1))).map_err(unreadable)?;
    Ok((file, blob))
}

/// Creates a file without a name.
pub(super) fn temporary_file() -> Result<File, CliError> {
    let path = env::temp_dir().join(format!("quorate-{:032x}", rand::random::<u128>()));
    let created = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path);
    let file = created.map_err(temporary_file_failed)?;
    fs::remove_file(path).map_err(temporary_file_failed)?;
    Ok(file)
}

/// Downloads a checkpoint into a temporary file, so that nothing is written to the destination before it is verified.
async fn download(client: &Client, agent: &str, which: &CheckpointView) -> Result<File, CliError> {
    let mut file = temporary_file()?;
    let bar = progress::of_bytes(which.bytes);
    let write = |part: bytes::Bytes| {
        bar.inc(part.len() as u64);
        file.write_all(&part).map_err(temporary_file_failed)
    };
    client.stream_checkpoint(agent, which, write).await?;
    file.rewind().map_err(temporary_file_failed)?;
    Ok(file)
}

/// Copies a download to `out` or to standard output. Returns whether the command may print its result there.
pub(super) fn deliver(downloaded: File, out: Option<&Path>) -> Result<bool, CliError> {
    let Some(out) = out else {
        return print_file(downloaded).map(|()| false);
    };
    let copy = |file: &mut File| io::copy(&mut &downloaded, file).map(drop);
    let written = match Destination::open(out)? {
        Destination::Stdout(_) => return print_file(downloaded).map(|()| false),
        Destination::File(path) => {
            files::write_with(&path, Access::Secret, copy).map_err(|error| error_chain(&error))
        }
        Destination::Stream(mut stream) => {
            copy(&mut stream).map_err(|error| format!("cannot write {}: {error}", out.display()))
        }
    };
    written.map_err(|why| CliError::local(why, "check the path and its permissions"))?;
    Ok(true)
}

fn print_file(mut file: File) -> Result<(), CliError> {
    let mut part = vec![0; 1 << 20];
    while let read @ 1.. = file.read(&mut part).map_err(temporary_file_failed)? {
        print_raw(&part[..read])?;
    }
    Ok(())
}
