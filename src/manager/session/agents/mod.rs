//! Sends each runner its desired placements (the replicas that its container should run), and queues the runner's status reports.

pub(super) mod desired;
pub(super) mod list;
pub(super) mod lost_saves;
pub(super) mod report_window;
pub(super) mod reports;
pub(super) mod results;
mod secret_env;
