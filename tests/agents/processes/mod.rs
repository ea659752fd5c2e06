//! Signals, exits and output of an agent's processes.

mod checks;
mod inputs;
mod leases;
mod limits;
pub(super) mod local_api;
mod logs;
mod output;
mod privacy;
mod retained;
mod signals;
mod supervision;

use crate::stage::Stage;

impl Stage {
    /// Waits until an agent's log has this text on either stream, and returns the log.
    async fn log_with(&self, agent: &str, text: &str) -> String {
        let mut log = String::new();
        let has_text = async || {
            let output = self.fed(&format!("agent logs {agent}"), b"").await;
            log = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            log.contains(text)
        };
        self.cluster
            .eventually(&format!("{agent} logs `{text}`"), has_text)
            .await;
        log
    }
}
