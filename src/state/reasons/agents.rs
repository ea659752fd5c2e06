//! Reworded reasons of replicas, migrations and messages.

reasons! {
    // Replicas and placements
    replica_pending()
        "waiting for a container",
        v1 "waits for a container";
    stop_requested()
        "waiting for the runner to stop the replica",
        v1 "its runner is asked to stop it";
    replica_restarting()
        "restarting the replica",
        v1 "it is started anew";
    rescheduled_after_crashes()
        "rescheduling after repeated crashes",
        v1 "it is moved, as it kept crashing";
    rescheduling_suffix(seconds)
        // `without_output` recognizes this clause by its first words.
        "; starts again in a new placement after {seconds} s",
        v1 "; it is placed anew in {seconds} s";
    container_unavailable(name, reason)
        "container `{name}` is unavailable: {reason}",
        v1 "its container `{name}` is gone: {reason}";
    preempted()
        "preempted by a higher-priority agent",
        v1 "displaced by an agent of a higher priority";
    preempted_by(agent)
        "preempted by agent `{agent}`, which has a higher priority",
        v1 "displaced by agent `{agent}`, which has a higher priority";

    // Rollouts
    spec_updated(generation)
        "the spec was updated to generation {generation}",
        v1 "its spec is generation {generation}";
    replaced_by(generation)
        "being replaced by generation {generation}",
        v1 "it is replaced by one of generation {generation}";

    // Migrations
    migration_started(from, to, cause)
        "from `{from}` to `{to}`, triggered by {cause}",
        v1 "from `{from}` to `{to}`, for {cause}";
    cause_rollout()
        "a rollout",
        v1 "a roll-out";
    cause_preemption()
        "a higher-priority agent",
        v1 "a more important agent";
    moving_to(container)
        "moving to container `{container}`",
        v1 "it moves to container `{container}`";
    migration_timed_out(seconds, awaited)
        "timed out after {seconds} s: {awaited}",
        v1 "it was not done after {seconds} s: {awaited}";
    migration_undoing(from, failure)
        "the replica will restart in `{from}` once its process there has stopped: {failure}",
        v1 "it starts in `{from}` again once it has stopped there: {failure}";
    migration_failed(to, failure)
        "moved to `{to}`, and then failed: {failure}",
        v1 "moved to `{to}`, and then: {failure}";
    replica_unwanted()
        "the replica has exited or is no longer meant to run",
        v1 "the replica has ended, or is not wanted any more";
    rollout_stopped()
        "the rollout has stopped",
        v1 "its roll-out has stopped";
    target_unavailable(name)
        "container `{name}` is unavailable",
        v1 "container `{name}` is gone";
    target_unresponsive(name)
        "container `{name}` is unresponsive",
        v1 "container `{name}` is not heard from";
    target_unhealthy(name)
        "container `{name}` is unhealthy: the engine's health check fails; see `docker inspect` for its output",
        v1 "container `{name}` is unhealthy: its engine's health check fails, and `docker inspect` shows what the check says";

    // Messages
    receiver_exited()
        "the receiver exited before acknowledging the message",
        v1 "its receiver ended before it was acknowledged";
}
