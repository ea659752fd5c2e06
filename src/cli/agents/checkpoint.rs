//! `quorate agent checkpoint`.

use std::path::PathBuf;

use clap::Subcommand;

use crate::{
    cli::{
        Context, Failure,
        args::{
            confirm::Sure,
            input,
            listing::{Labelled, Listing},
        },
        containers::container::condition,
        output::{Row, age, all_pages, bytes, destination::Destination, or_dash, print_raw, progress},
    },
    client::{Page, types::CheckpointView},
    model::{MAX_BLOB_BYTES, Revision},
    security::files::Access,
};

/// What can be done with checkpoints.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Lists the checkpoints of an agent's replicas, oldest first
    #[command(visible_alias = "list")]
    Ls {
        /// The agent's name or id
        name: String,
        #[command(flatten)]
        listing: Listing,
    },
    /// Writes the bytes of a checkpoint to standard output, or into a file
    Get {
        /// The agent's name or id
        name: String,
        /// Which checkpoint; the replica's latest when left out
        #[arg(id = "which", value_name = "VERSION")]
        version: Option<Revision>,
        /// Which replica's latest
        #[arg(long, default_value_t = 1, conflicts_with = "which")]
        replica: u32,
        /// The file; `-` is standard output
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Gives a replica the checkpoint that it starts from; pause or stop its agent first
    Put {
        /// The agent's name or id
        name: String,
        /// The file with the bytes, 64 MiB at most; `-` is standard input
        file: PathBuf,
        /// Which replica
        #[arg(long, default_value_t = 1)]
        replica: u32,
        /// Only if its latest checkpoint is this one
        #[arg(long, value_name = "VERSION")]
        if_version: Option<Revision>,
    },
    /// Deletes a checkpoint; for the latest one of a replica, pause or stop its agent first
    #[command(visible_aliases = ["remove", "delete"])]
    Rm {
        /// The agent's name or id
        name: String,
        /// Which checkpoint
        #[arg(id = "which", value_name = "VERSION")]
        version: Revision,
        #[command(flatten)]
        sure: Sure,
    },
}

impl Row for CheckpointView {
    fn head(wide: bool) -> Vec<&'static str> {
        let head = ["VERSION", "REPLICA", "SIZE", "EPOCH", "AGE"];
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
        ];
        cells
            .into_iter()
            .chain(wide.then(|| self.sha256.clone()))
            .collect()
    }
}

pub(super) async fn run(context: &Context, verb: Verb) -> Result<(), Failure> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        Verb::Ls { name, listing } => {
            let fetch = async |page: &Page| client.checkpoints(&name, page).await;
            listing.show(output, Labelled::Not, fetch).await
        }
        Verb::Get {
            name,
            version,
            replica,
            out,
        } => {
            let all = all_pages(Page::default(), async |page: &Page| {
                client.checkpoints(&name, page).await
            })
            .await?;
            let wanted = |one: &&CheckpointView| {
                version.map_or(one.replica == replica, |version| one.version == version)
            };
            let which = all.items.iter().rfind(wanted);
            let which =
                which.ok_or_else(|| Failure::missing(format!("agent {name} has no such checkpoint")))?;
            let bar = progress::of_bytes(which.bytes);
            let read = client
                .read_checkpoint(&name, which, move |bytes| bar.set_position(bytes))
                .await?;
            let Some(out) = out else { return print_raw(&read) };
            let destination = Destination::open(&out)?;
            if destination.is_stdout() {
                return print_raw(&read);
            }
            destination.write(&out, &read, Access::Secret)?;
            output.said(
                &format!("checkpoint {} is in {}", which.version, out.display()),
                which,
            )
        }
        Verb::Put {
            name,
            file,
            replica,
            if_version,
        } => {
            // One byte more, so that what is too large is refused and not cut.
            let read = input::bytes(&file, MAX_BLOB_BYTES + 1)?;
            let bar = progress::of_bytes(read.len() as u64);
            let put = client.put_checkpoint(
                (&name, replica),
                read.into(),
                condition(if_version),
                move |bytes| bar.set_position(bytes),
            );
            let put = put.await?;
            output.said(
                &format!("{name}/{replica} starts from checkpoint {}", put.version),
                &put,
            )
        }
        Verb::Rm { name, version, sure } => {
            sure.warn(&format!(
                "Checkpoint {version} of agent {name} will be deleted, and can't be brought back."
            ))
            .await?;
            let changed = client.delete_checkpoint(&name, version).await?;
            output.changed(&format!("checkpoint {version} is deleted"), &changed)
        }
    }
}
