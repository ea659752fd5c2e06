//! Managers as a table, the remarks above it, and the removal of one.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::commands::yes;
use crate::{
    client::{
        Client, ClientError,
        types::{Changed, ClusterStatus, ManagerView},
    },
    model::{ManagerId, text::escaped},
    output::{Row, bytes, end, or_dash},
};

/// How long a removal waits without progress.
const STALLED: Duration = Duration::from_secs(60);

impl Row for ManagerView {
    fn head(wide: bool) -> Vec<&'static str> {
        let mut head = vec![
            "ID",
            "API",
            "ROLE",
            "HEALTHY",
            "APPLIED",
            "VERSION",
            "CERT ENDS",
            "DISK FREE",
            "CLOCK",
            "REASON",
        ];
        if wide {
            head.extend(["PEER", "SESSION"]);
        }
        head
    }

    fn cells(&self, wide: bool) -> Vec<String> {
        let role = match (self.leader, self.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let version = match (&self.release, self.version) {
            (Some(release), Some(speaks)) => Some(format!("{release} ({speaks})")),
            (release, speaks) => release.clone().or(speaks.map(|speaks| format!("({speaks})"))),
        };
        let no_room = self.no_room.as_ref().map(|left| format!("has only {left}"));
        let mut cells = vec![
            self.id.to_string(),
            self.api.clone(),
            role.to_owned(),
            yes(self.healthy),
            or_dash(self.applied),
            or_dash(version),
            or_dash(self.certificate_ends_at.map(|at| end(Some(at)))),
            or_dash(self.disk.map(|disk| bytes(disk.free_bytes))),
            or_dash(self.clock_ahead.map(seconds)),
            or_dash(self.reason.clone().or(no_room)),
        ];
        if wide {
            cells.extend([self.peer.clone(), self.session.clone()]);
        }
        cells
    }
}

/// Milliseconds, to a tenth of a second and with their sign.
fn seconds(ahead: i64) -> String {
    let sign = if ahead < 0 { '-' } else { '+' };
    let tenths = ahead.unsigned_abs() / 100;
    format!("{sign}{}.{} s", tenths / 10, tenths % 10)
}

/// The use of the blob quota, and the managers that lack blobs. Empty if there are no blobs.
fn of_blobs(status: &ClusterStatus) -> String {
    let (taken, quota) = (bytes(status.blobs.bytes), bytes(status.blobs.quota));
    let all = (status.blobs.bytes > 0)
        .then(|| format!("checkpoints, bundles and large states of keys use {taken} of {quota}\n"));
    let each = status.managers.iter().filter_map(|manager| {
        let (id, has) = (manager.id, manager.blobs.filter(|has| has.missing + has.damaged > 0)?);
        let (missing, damaged) = (has.missing, has.damaged);
        Some(format!("manager {id} stores {} of blobs, is missing {missing}, and has found {damaged} damaged since it started\n", bytes(has.bytes)))
    });
    all.into_iter().chain(each).collect()
}

/// Lines on what the table alone would leave to be guessed: too few voters, and who is behind.
pub(super) fn remarks(status: &ClusterStatus) -> String {
    let voters = || status.managers.iter().filter(|manager| manager.voter);
    let (all, healthy) = (voters().count(), voters().filter(|voter| voter.healthy).count());
    let mut lines = String::new();
    if all > 0 && 2 * healthy <= all {
        lines += &format!(
            "healthy voters: {healthy} of {all}, which is not a quorum; run `quorate cluster health` for advice\n"
        );
    }
    for manager in &status.managers {
        let (id, Some(applied)) = (manager.id, manager.applied) else {
            continue;
        };
        let behind = status.revision.saturating_sub(applied);
        if !manager.answered {
            lines += &format!("manager {id} did not respond; its last known revision is {applied}\n");
        } else if behind > 0 && id != status.answered_by {
            lines += &format!(
                "manager {id} was {behind} revision(s) behind when it responded; a small lag is normal during writes\n"
            );
        }
    }
    lines += &of_blobs(status);
    if !lines.is_empty() {
        lines.push('\n');
    }
    lines
}

/// Removes a manager, and waits while the others verify or fetch blobs.
pub(crate) async fn remove(client: &Client, id: ManagerId, force: bool) -> Result<Changed, ClientError> {
    let (mut last_progress, mut since) = (String::new(), Instant::now());
    loop {
        let result = if force {
            client.force_remove_manager(id).await
        } else {
            client.remove_manager(id).await
        };
        let busy = match result {
            Err(error) if error.code() == Some("busy") && since.elapsed() < STALLED => error.to_string(),
            result => return result,
        };
        if busy != last_progress {
            eprintln!("{}", escaped(&busy));
            (last_progress, since) = (busy, Instant::now());
        }
        sleep(Duration::from_secs(1)).await;
    }
}
