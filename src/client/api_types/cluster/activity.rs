//! Response types for the recent activity of the cluster: requests and messages over time, and message traffic by sender.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{ManagerId, Timestamp};

/// The recent requests and messages of the whole cluster, as a time series.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterActivity {
    /// The length of each step, in seconds.
    pub step_seconds: u64,
    /// How long managers retain steps, in seconds.
    pub window_seconds: u64,
    /// The finished steps, oldest first. A step that no responding manager recorded is omitted.
    pub points: Vec<ActivityPoint>,
    /// The managers that did not respond. Their requests and transient messages are missing from the points.
    #[schema(value_type = Vec<u64>)]
    pub unanswered: Vec<ManagerId>,
}

/// The activity during one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ActivityPoint {
    /// The start of the step.
    pub at: Timestamp,
    /// The number of managers that contributed to this point.
    pub managers: u64,
    /// The number of HTTP requests, excluding responses that the proxy relayed from agents.
    pub requests: u64,
    /// The number of responses with a 5xx status.
    pub server_errors: u64,
    /// The median latency in microseconds, excluding streams and long polls; null if there was no other request.
    pub p50_micros: Option<u64>,
    /// The 99th percentile of the same latencies.
    pub p99_micros: Option<u64>,
    /// The message counts.
    pub messages: MessageActivity,
}

/// The messages of one step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MessageActivity {
    /// The number of accepted messages. A durable message counts once for each mailbox, and a transient message once.
    pub sent: u64,
    /// The part of `sent` that was transient. These messages are never acknowledged.
    pub transient: u64,
    /// The number of durable messages that their receivers acknowledged.
    pub acknowledged: u64,
    /// The number of durable messages that became dead letters, or were purged from their mailbox.
    pub dead: u64,
}

/// The busiest pairs of sender and destination.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HubTraffic {
    /// The time that the counts cover, in seconds.
    pub seconds: u64,
    /// The matching pairs, ordered by their number of messages, highest first.
    pub items: Vec<TrafficPair>,
    /// The number of matching pairs before `limit` was applied. Each manager reports at most 2,000.
    pub pairs: u64,
    /// The sum of the matching pairs that are not in `items`.
    pub other: TrafficVolume,
    /// The messages that belong to no pair, because a manager already had 1,000 pairs in that minute or their sender was just
    /// removed. Filters do not apply to them.
    pub untracked: TrafficVolume,
    /// The managers that did not respond. The messages that they accepted are missing.
    #[schema(value_type = Vec<u64>)]
    pub unanswered: Vec<ManagerId>,
}

/// The messages from one sender to one destination.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct TrafficPair {
    /// The sender.
    pub from: TrafficEnd,
    /// The destination.
    pub to: TrafficEnd,
    /// The number of accepted messages. A message with several recipients counts once.
    pub messages: u64,
    /// The total size of their payloads.
    pub bytes: u64,
    /// The average number of messages per second.
    pub per_second: f64,
}

/// A sender or a destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrafficEnd {
    /// The kind of sender or destination.
    pub kind: TrafficEndKind,
    /// Its name; null for `cluster`, `all` and `reply`.
    pub name: Option<String>,
}

/// The kind of a sender or a destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TrafficEndKind {
    /// An agent, including its replicas and keys.
    Agent,
    /// An API token, as a sender.
    Operator,
    /// The cluster, as the sender of events.
    Cluster,
    /// An inbox.
    Inbox,
    /// A topic.
    Topic,
    /// All replicas in a container.
    Container,
    /// All replicas of all agents.
    All,
    /// The senders of the requests that were replied to.
    Reply,
    /// The gateway, as the sender of webhooks.
    Webhook,
}

/// A number of messages and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TrafficVolume {
    /// The number of messages.
    pub messages: u64,
    /// The total size of their payloads.
    pub bytes: u64,
}
