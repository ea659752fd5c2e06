//! Reworded reasons of containers, scans and pools.

reasons! {
    // Runners
    runner_enrolled()
        "enrolled; the runner has not connected yet",
        v1 "enrolled; its session is not open yet";
    runner_connected()
        "the runner is connected",
        v1 "its session is open";
    runner_restarted()
        "the runner restarted",
        v1 "its runner started anew";
    runner_shut_down()
        "the runner shut down",
        v1 "its runner left";
    runner_adopted()
        "the runner was started by a manager",
        v1 "a manager has brought its runner in";
    runner_address_changed(from, to)
        "the runner's address changed from {from} to {to}",
        v1 "its runner dials from {to}, and dialled from {from} before";
    runner_key_duplicated(host)
        "duplicate runner key: a second runner connected with the same key from {host} and was rejected",
        v1 "its runner's key exists twice: a second runner came with it from {host} and was refused";
    runner_quarantined()
        "the runner's certificate expired while it was offline; uncordon the container to readmit it",
        v1 "its runner was away until its certificate had ended, and waits to be let in";

    // Engines
    claim_unverified()
        "no engine has been queried yet",
        v1 "no engine has been asked yet";
    claim_taken()
        "another runner is already known to run in that container",
        v1 "another runner is known to be there";
    container_renamed(before)
        "renamed from `{before}`",
        v1 "it was called `{before}` before";
    container_stopped_and_replaced()
        "the engine reports that the container stopped, and that a new one has the same name",
        v1 "its engine reports it stopped, and another of its name";
    container_died_and_replaced()
        "the engine reports that the container died, and that a new one has the same name",
        v1 "its engine reports it dead, and another of its name";
    health_check_passes()
        "the engine's health check passes",
        v1 "its engine's check passes";
    health_check_fails()
        "the engine's health check fails",
        v1 "its engine's check fails";
    health_check_cleared()
        "the engine no longer reports a failing health check",
        v1 "its engine's check does not say that it fails any more";

    // Removed containers
    removed_not_running()
        "the engine reports that the container is no longer running",
        v1 "its engine reports that it runs no more";
    removed_replaced()
        "replaced by another runner",
        v1 "another runner has taken its place";
    removed_merged()
        "merged into the record of the runner in this container",
        v1 "its runner has a record of its own";
    removed_after_stop()
        "the container stayed stopped for longer than the retention period",
        v1 "it was stopped long ago and has not come back";
    removed_by_pool()
        "removed by its pool",
        v1 "its pool has given it up";
    removed_by_scan()
        "not found by the latest scan",
        v1 "no scan meets it any more";
    removed_otherwise()
        "the container's record was removed",
        v1 "its record is gone";

    // The circuit breaker
    breaker_open_suffix()
        "; its status is unknown because too many containers are unresponsive: the circuit breaker is open",
        v1 "; whether it is gone is unknown, as too many fell silent with it: the breaker is open";
    breaker_closed()
        "the unresponsive containers have recovered",
        v1 "those who had fallen silent are back";

    // Drains
    drain_by_runner()
        "the runner is shutting down",
        v1 "its runner is to end";
    drain_started()
        "moving its replicas to other containers",
        v1 "its replicas are moved away";
    drain_paused()
        "replicas were still in the container at the deadline",
        v1 "it was not empty by the deadline";
    drain_lifted()
        "the container accepts agents again",
        v1 "it takes agents again";

    // Scans
    scan_waiting()
        "waiting for the leader to start the scan",
        v1 "waits for the leader";
    scan_running()
        "the leader is scanning",
        v1 "the leader looks";
    scan_cancelled()
        "cancelled by an operator",
        v1 "an operator cancelled it";

    // Pools
    pool_deleting()
        "the pool is being deleted",
        v1 "the pool is deleted";
}
