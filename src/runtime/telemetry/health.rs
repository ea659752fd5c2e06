//! The gauges of cluster health. Their series come and go with the objects, so `api` renders them without the recorder.

/// A name and a description.
pub type Gauge = (&'static str, &'static str);

pub const PROBLEMS: Gauge = (
    "quorate_health_problems",
    "Objects that fail a `check` of cluster health: services, schedules, dead_letters, retries, pools, disks, engines, clocks, adoption or settings.",
);
pub const READY_REPLICAS: Gauge = (
    "quorate_service_ready_replicas",
    "Running replicas, by `agent`, for up to 100 services that lack replicas.",
);
pub const MISSING_REPLICAS: Gauge = (
    "quorate_service_missing_replicas",
    "Replicas that have been down for `api.health_grace`, by `agent`, for up to 100 services that have any.",
);
pub const SCHEDULE_FAILING: Gauge = (
    "quorate_schedule_failing",
    "1 if the last run failed or has an unknown outcome, else 0, by `agent`, for up to 100 schedules.",
);
pub const MISSING_RUNS: Gauge = (
    "quorate_schedule_missing_runs",
    "1 while runs are skipped, replaced or cannot start, else 0, by `agent`, for up to 100 schedules.",
);
pub const SKIPPED_RUNS: Gauge = (
    "quorate_schedule_skipped_runs",
    "Runs that were skipped since the last one started, by `agent`, for up to 100 schedules.",
);
pub const LAST_SUCCESS: Gauge = (
    "quorate_schedule_last_success_timestamp_seconds",
    "Unix time at which the last successful run ended, or 0, by `agent`, for up to 100 schedules.",
);
pub const DISK_FULL: Gauge = (
    "quorate_container_disk_full",
    "1, by `container`, for up to 100 ready containers whose disk is full.",
);
pub const NAMESPACE_USAGE: Gauge = (
    "quorate_namespace_usage",
    "What a `namespace` uses of each `quota`, in that quota's unit. It is reported only to a request with a token.",
);
pub const NAMESPACE_QUOTA: Gauge = (
    "quorate_namespace_quota",
    "The limit of each `quota` that a `namespace` has. It is reported only to a request with a token.",
);

pub const ALL: [Gauge; 10] = [
    PROBLEMS,
    READY_REPLICAS,
    MISSING_REPLICAS,
    SCHEDULE_FAILING,
    MISSING_RUNS,
    SKIPPED_RUNS,
    LAST_SUCCESS,
    DISK_FULL,
    NAMESPACE_USAGE,
    NAMESPACE_QUOTA,
];
