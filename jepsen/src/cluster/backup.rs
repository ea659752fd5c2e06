//! Saving and restoring a backup with the command line, on one node.

use std::fs;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use super::change::insist;
use super::{Node, bundle};

const PASSPHRASE: &str = "passphrase";

impl Node {
    /// Saves a backup in the node's directory, through its manager.
    ///
    /// # Errors
    /// The manager keeps refusing, as it does while the CA is being replaced.
    pub async fn save_backup(&self) -> Result<()> {
        fs::write(self.dir.join(PASSPHRASE), "a test backup").context("the passphrase cannot be written")?;
        insist("saving a backup", || {
            let mut command = self.snapshot(Command::new(&self.setup.binary), "save");
            command.arg(format!("--endpoint=https://{}:{}", self.address, bundle::API));
            command.arg("--ca").arg(self.setup.bundle.join("ca.pem"));
            command
                .arg("--token-file")
                .arg(self.setup.bundle.join("admin.token"));
            run(command)
        })
        .await
    }

    /// Restores that backup into the node's empty data directory.
    ///
    /// # Errors
    /// The command fails.
    pub async fn restore_backup(&self) -> Result<()> {
        let program = self.setup.network.command(self.number, &self.setup.binary)?;
        let mut command = self.snapshot(program, "restore");
        // On the loopback network, proxies keep listening at the old managers' addresses.
        command.args(["--yes", "--force", "--config"]).arg(self.file());
        run(command).await
    }

    fn snapshot(&self, mut command: Command, verb: &str) -> Command {
        bundle::without_settings(&mut command);
        command
            .args(["cluster", "snapshot", verb])
            .arg(self.dir.join("backup"));
        command.arg("--passphrase-file").arg(self.dir.join(PASSPHRASE));
        command
    }
}

async fn run(mut command: Command) -> Result<()> {
    let output = command.kill_on_drop(true).output().await?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "`quorate cluster snapshot` failed: {errors}"
    );
    Ok(())
}
