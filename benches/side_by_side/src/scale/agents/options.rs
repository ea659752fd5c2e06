//! Flags of the measures of agents.

use clap::Args;

use crate::options::positive_count;

/// Agents, and replicas, that a cluster takes at most.
const MOST: usize = 2_000_000;

/// How many agents there are in each measure, and of what kind.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Agents")]
pub struct AgentOptions {
    /// idle, follower, leader: replicas that run meanwhile, as agents of up to 1,000 [default: none]
    #[arg(long, value_name = "N", value_parser = count)]
    pub beside: Option<usize>,
    /// deploy, dashboard: replicas that are deployed at once, as agents of up to 1,000
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = count)]
    pub replicas: usize,
    /// deploy: agents of one replica that are then deployed one after the other
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = count)]
    pub singles: usize,
    /// recovery: replicas that run when the containers die
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = count)]
    pub running: usize,
    /// recovery: containers that die at once [default: 50, and at most a tenth]
    #[arg(long, value_name = "N", value_parser = count)]
    pub dying: Option<usize>,
    /// recovery: all replicas run in the containers that die. Without it they run in all containers
    #[arg(long)]
    pub crowded: bool,
    /// recovery: the replicas are at_least_once. Without it they are exclusive, and wait for the fence
    #[arg(long)]
    pub at_least_once: bool,
    /// million: agents of one replica that are deployed
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = count)]
    pub agents: usize,
    /// million: the agents are placed and run. Without it no container suits them, and they stay pending
    #[arg(long)]
    pub placed: bool,
    /// Calls that are under way at a time, over all three managers
    #[arg(long, value_name = "N", default_value_t = 384, value_parser = positive_count)]
    pub clients: usize,
}

fn count(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(count @ 1..=MOST) => Ok(count),
        _ => Err(format!("a number from 1 to {MOST}")),
    }
}
