//! `quorate cluster ca`.

use std::path::PathBuf;

use clap::Subcommand;

use crate::{
    CliError, Context,
    client::types::CaView,
    output::{Row, destination::Destination, end, or_dash, print_lines},
    security::files::Access,
};

/// The subcommands of `quorate cluster ca`.
#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// Replace the cluster's certificate authority (CA) with a new one, without dropping connections
    Rotate,
    /// Write the CA certificate to a file, for clients to verify the managers with
    Save {
        /// Output file, or `-` for standard output
        file: PathBuf,
    },
}

impl Row for CaView {
    fn head(_: bool) -> Vec<&'static str> {
        vec!["FINGERPRINT", "ENDS", "EARLIER", "TO RENEW", "REPLACING"]
    }

    fn cells(&self, _: bool) -> Vec<String> {
        vec![
            self.fingerprint.clone(),
            end(Some(self.ends_at)),
            self.earlier.to_string(),
            self.runners_to_renew.to_string(),
            or_dash(self.replacing.as_ref()),
        ]
    }
}

pub(crate) async fn run(context: &Context, verb: Option<CaCommand>) -> Result<(), CliError> {
    let (client, output) = (&context.client, &context.output);
    match verb {
        None => output.one(&client.ca().await?.ca),
        Some(CaCommand::Save { file }) => {
            let shown = client.ca().await?;
            let destination = Destination::open(&file)?;
            destination.write(&file, shown.certificate.as_bytes(), Access::Public)?;
            if destination.is_stdout() {
                return Ok(());
            }
            let sentence = format!(
                "saved the certificate of CA {} to {}",
                shown.ca.fingerprint,
                file.display()
            );
            output.print_result(&sentence, &shown.ca)
        }
        Some(CaCommand::Rotate) => {
            let changed = client.rotate_ca().await?;
            output.changed(
                "CA rotation requested; `quorate cluster status` shows its progress",
                &changed,
            )
        }
    }
}

/// Tells of a CA that is being replaced, above the managers.
pub(crate) fn tell(ca: &CaView) -> Result<(), CliError> {
    let line = match (&ca.replacing, ca.earlier) {
        (Some(why), _) => format!("a CA rotation is pending: {why}\n\n"),
        (None, 0) => return Ok(()),
        (None, _) => format!(
            "the CA was rotated; runners without a certificate from the new CA yet: {}\n\n",
            ca.runners_to_renew
        ),
    };
    print_lines(&line)
}
