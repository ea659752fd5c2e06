//! Faults for `files` and its variants: the machine of an agent fails, the cluster has no room for its saves, or it returns to an
//! earlier container.

mod host;
mod quota;
mod returns;

use std::time::{Duration, SystemTime};

use anyhow::Result;
use async_trait::async_trait;
use quorate_client::Page;
use quorate_model::Timestamp;
use rand::RngExt;
use serde_json::json;
use tokio::time::sleep;

pub use self::quota::SMALL_QUOTA;
use self::returns::Trip;
use super::{Effect, Fault, NemesisContext, Tools};

/// Recorded when the managers list a save: `{agent: its date}`.
pub const SAVE_SEEN: &str = "save-seen";

/// The fault after which a replica must start from the disk of its own machine.
pub const REBOOT_IN_PLACE: &str = "host-reboot";

const RETURN_MOVES: &str = "return-moves";
const RETURN_REBOOT: &str = "return-reboot";

/// The faults that move or restart a replica, and must lose none of its writes.
pub const LOSSLESS: [&str; 2] = [RETURN_MOVES, RETURN_REBOOT];

const POLL: Duration = Duration::from_millis(300);

/// How long a fault waits for its consequence.
const LONGEST: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilesFault {
    Death,
    Reboot,
    Blackout,
    PowerAll,
    DiskFull,
    QuotaFull,
    QuotaDeath,
    ReturnMoves,
    ReturnReboot,
    ReturnDeath,
}

impl FilesFault {
    pub const ALL: [Self; 10] = [
        Self::Death,
        Self::Reboot,
        Self::Blackout,
        Self::PowerAll,
        Self::DiskFull,
        Self::QuotaFull,
        Self::QuotaDeath,
        Self::ReturnMoves,
        Self::ReturnReboot,
        Self::ReturnDeath,
    ];
}

/// Waits for a new save of an agent, and records it. A replica that never saved could otherwise pass by reporting every loss.
async fn await_save(ctx: &NemesisContext, agent: &str) {
    let (cluster, began) = (&ctx.cluster, Timestamp::from(SystemTime::now()));
    loop {
        sleep(POLL).await;
        if let Ok(saves) = cluster
            .client
            .checkpoints_without_digests(agent, &Page::default())
            .await
            && let Some(save) = saves.items.last().filter(|save| save.saved_at > began)
        {
            return cluster.recorder.nemesis(SAVE_SEEN, json!({agent: save.saved_at}));
        }
    }
}

#[async_trait]
impl Fault for FilesFault {
    fn name(&self) -> &'static str {
        match self {
            Self::Death => "host-death",
            Self::Reboot => REBOOT_IN_PLACE,
            Self::Blackout => "host-blackout",
            Self::PowerAll => "host-power-all",
            Self::DiskFull => "host-disk-full",
            Self::QuotaFull => "quota-full",
            Self::QuotaDeath => "quota-death",
            Self::ReturnMoves => RETURN_MOVES,
            Self::ReturnReboot => RETURN_REBOOT,
            Self::ReturnDeath => "return-death",
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Death => "a machine loses power, and stays down until its agent serves elsewhere",
            Self::Reboot => "a machine loses power and everything that was not synced, and boots at once",
            Self::Blackout => "all machines reboot after a power cut, while all managers are killed",
            Self::PowerAll => {
                "all machines and managers lose power at once, and an agent's machine stays down"
            }
            Self::DiskFull => "a machine's disk fills up, and has room again later",
            Self::QuotaFull => "other checkpoints use up `blobs.quota` until saves fail",
            Self::QuotaDeath => "the same, and then a machine dies",
            Self::ReturnMoves => "an agent is restarted, and moved back and forth between two containers",
            Self::ReturnReboot => "the same, with power cuts between the steps",
            Self::ReturnDeath => "an agent fails over to the container that it has left, and is moved back",
        }
    }

    fn tools(&self) -> Tools {
        Tools {
            files: true,
            disks: *self == Self::PowerAll,
            volumes: !matches!(self, Self::QuotaFull | Self::ReturnMoves),
            quota: matches!(self, Self::QuotaFull | Self::QuotaDeath),
            ..Tools::default()
        }
    }

    fn patience(&self) -> Duration {
        3 * LONGEST
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let agents = ctx.cluster.guestbooks();
        let agent = agents[ctx.chance(|chance| chance.random_range(0..agents.len()))];
        await_save(ctx, agent).await;
        // The fault must be able to meet any step of a later save.
        ctx.stay().await;
        match self {
            Self::Death => host::die(ctx, agent, host::Until::Served).await,
            Self::Reboot => host::reboot(ctx, agent).await,
            Self::Blackout => host::black_out(ctx).await,
            Self::PowerAll => host::cut_all_power(ctx, agent).await,
            Self::DiskFull => host::fill_disk(ctx, agent).await,
            Self::QuotaFull | Self::QuotaDeath => quota::exhaust(ctx, agent, *self == Self::QuotaDeath).await,
            Self::ReturnMoves => Trip::plan(ctx, agent).await?.move_back_and_forth().await,
            Self::ReturnReboot => Trip::plan(ctx, agent).await?.move_through_reboots().await,
            Self::ReturnDeath => Trip::plan(ctx, agent).await?.fail_over_and_back().await,
        }
    }
}
