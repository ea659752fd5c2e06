# Prometheus alert rules; see docs/operate.md. They assume a single cluster whose managers are scraped by the job
# `quorate`. alerts_test.yml checks that each rule fires when it should, and not on a healthy cluster.
#
# The annotation `check` names the checks of `quorate cluster health` that a rule covers. A manager without a quorum has an
# outdated view of the agents, so the rules with `unless` ignore it.
groups:
  - name: quorate
    rules:
      - alert: QuorateServiceDown
        expr: min by (job, agent) (quorate_service_ready_replicas unless on (job, instance) quorate_has_quorum == 0) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          check: services
          summary: "Service {{ $labels.agent }} has no ready replica."
          description: "`quorate cluster health` names it with the possible causes, and `quorate agent get` shows the reason."

      - alert: QuorateServiceDegraded
        expr: min by (job, agent) (quorate_service_ready_replicas unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          check: services
          summary: "Service {{ $labels.agent }} lacks some of its replicas."
          description: "`quorate cluster health` names it, and `quorate agent get` shows the reason."

      - alert: QuorateScheduleFailing
        expr: max by (job, agent) (quorate_schedule_failing unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          check: schedules
          summary: "The last run of the scheduled job {{ $labels.agent }} did not succeed."
          description: "`quorate cluster health` names it, and `quorate agent get` lists its runs. The alert ends with the next success."

      - alert: QuorateScheduleMissingRuns
        expr: max by (job, agent) (quorate_schedule_missing_runs unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          check: schedules
          summary: "The scheduled job {{ $labels.agent }} has missed a run since its last success."
          description: "Usually an earlier run hangs. `quorate cluster health` shows the cause."

      - alert: QuorateReplicasPending
        expr: min by (job) (quorate_agents{state="pending"} unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Replicas keep waiting for a container."
          description: "`quorate agent ls` shows the reason and how to fix it."

      - alert: QuorateAgentsFailed
        expr: min by (job) (quorate_agents{state="failed"} unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Some jobs or services have failed."
          description: "`quorate agent ls` lists them. Read their logs, and then restart or remove them."

      - alert: QuoratePoolFailing
        expr: max by (job) (quorate_health_problems{check="pools"} unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          check: pools
          summary: "A pool cannot get a container ready."
          description: "`quorate pool ls` shows the pool and the reason."

      - alert: QuorateEngineUnreachable
        expr: max by (job) (quorate_health_problems{check="engines"} unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          check: engines
          summary: "A Docker Engine is unreachable."
          description: "`quorate cluster health` names the engine and the remedy."

      - alert: QuorateContainerDiskFull
        expr: max by (job, container) (quorate_container_disk_full unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          check: disks
          summary: "The disk of container {{ $labels.container }} is full, so it gets no new agents."
          description: "Free up space or inodes on the disk of its runner's data directory."

      - alert: QuorateFirewallFailed
        expr: max by (job) (quorate_health_problems{check="firewalls"} unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          check: firewalls
          summary: "A runner cannot close its agents' ports, or hold a service's connections."
          description: "`quorate cluster health` names the container or the service, and the log that has the cause."

      - alert: QuorateLinkBroken
        expr: max by (job) (quorate_health_problems{check="links"} unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          check: links
          summary: "An agent has a link that leads nowhere."
          description: "`quorate cluster health` names the link and the remedy."

      - alert: QuorateClockSkew
        expr: max by (job) (quorate_health_problems{check="clocks"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          check: clocks
          summary: "A manager's clock differs from the majority's."
          description: "`quorate cluster status` shows the clocks. Correct the time, preferably with NTP."

      - alert: QuorateManagerMisconfigured
        expr: max without (check) (quorate_health_problems{check=~"adoption|settings"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          check: adoption settings
          summary: "Manager {{ $labels.instance }} cannot adopt containers, or cannot use the cluster's settings."
          description: "`quorate cluster health` shows the cause."

      - alert: QuorateManagerDown
        expr: up{job="quorate"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          check: managers
          summary: "Manager {{ $labels.instance }} is not responding."
          description: "Start the manager, or check its log. `quorate cluster status` shows its status as seen by the other managers."

      - alert: QuorateNoQuorum
        expr: max by (job) (quorate_has_quorum) == 0 or max by (job) (up{job="quorate"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          check: quorum bootstrap
          summary: "The cluster has no quorum and cannot accept writes."
          description: "Start the managers that are down. `quorate cluster health` lists them."

      - alert: QuorateManagerUnhealthy
        expr: max by (job) (quorate_managers_healthy{role="voter"}) < max by (job) (quorate_managers{role="voter"})
        for: 5m
        labels: {severity: warning}
        annotations:
          check: managers
          summary: "At least one voter is not responding to the leader."
          description: "Run `quorate cluster health` to see which manager is affected and how to fix it."

      - alert: QuorateManyElections
        expr: max by (job) (changes(quorate_term[15m])) > 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The leader is changing frequently."
          description: "Check the load on the managers' machines and the network between them."

      - alert: QuorateNoRoom
        expr: quorate_has_room == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          check: room
          summary: "Manager {{ $labels.instance }} is too low on disk space or memory to accept more data."
          description: "Free up disk space or memory. Once most managers are low, the cluster rejects writes that add data."

      - alert: QuorateDiskFilling
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} has less than 10% free disk space."
          description: "Free up space on the disk that holds its data directory, or enlarge the disk."

      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_sync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} is slow to sync its Raft log."
          description: "Slow syncs delay writes. Move the data directory to a disk with less competing I/O."

      - alert: QuorateQueueLong
        expr: max without (queue) (quorate_queue_length) > 5000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} cannot keep up with its load."
          description: "Check its CPU and disk usage, and find the clients that cause the load."

      - alert: QuorateApiErrors
        expr: >-
          sum without (kind, status) (rate(quorate_http_requests_total{status="5xx"}[5m]))
          / sum without (kind, status) (rate(quorate_http_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} is failing more than 5% of API requests."
          description: "Run `quorate cluster health`, and check the manager's log."

      - alert: QuorateFilesRunningOut
        expr: process_open_fds{job="quorate"} / process_max_fds{job="quorate"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} is using more than 80% of its open-file limit."
          description: "Raise `ulimit -n`, or LimitNOFILE= for a systemd service."

      - alert: QuorateCertificateEnds
        expr: min without (certificate) (quorate_certificate_end_seconds) - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          check: certificates
          summary: "A certificate of manager {{ $labels.instance }} expires within 30 days."
          description: "It should have been renewed automatically. Run `quorate cluster health` to see how to fix it."

      - alert: QuorateGatewayCertificateFailing
        expr: max by (job) (quorate_gateway_certificates{state=~"failed|renewal_failed"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          check: https
          summary: "The gateway cannot get or renew the certificate of a host."
          description: "Run `quorate gateway certificates` to see the host, the cause and the time that is left."

      - alert: QuorateGatewayNotListening
        expr: quorate_gateway_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          check: gateway
          summary: "The gateway of manager {{ $labels.instance }} cannot apply its settings."
          description: "Usually another program has its port. Run `quorate gateway status` to see the cause."

      - alert: QuorateBreakerOpen
        expr: max by (job) (quorate_breaker_open) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          check: breaker
          summary: "The circuit breaker is open: too many machines are unresponsive, so their failover is delayed."
          description: "Fix the network. If the machines are really down, run `quorate cluster breaker lift`."

      - alert: QuorateContainersLost
        expr: max by (job) (quorate_containers{state="lost"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          check: containers
          summary: "Some containers are marked as lost."
          description: "`quorate container ls` shows the reason. Start their runners, or remove the containers that no longer exist."

      - alert: QuorateAgentsUnschedulable
        expr: max by (job) (quorate_agents{state="unschedulable"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Some replicas cannot be scheduled on any container."
          description: "`quorate agent ls` shows the reason and how to fix it."

      - alert: QuorateAgentsCrashing
        expr: max by (job) (max_over_time(quorate_agents{state="crash_loop"}[2m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Some replicas crashed in every container that was tried."
          description: "`quorate agent ls` lists them. Services are retried every few minutes; read their logs for the cause."

      - alert: QuorateDeadLetters
        expr: max by (job) (quorate_health_problems{check="dead_letters"} unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          check: dead_letters
          summary: "Some messages could not be delivered."
          description: "`quorate hub dead-letters ls` shows the reason. Resend or purge them."

      - alert: QuorateMessagesFailing
        expr: max by (job) (quorate_health_problems{check="retries"} unless on (job, instance) quorate_has_quorum == 0) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          check: retries
          summary: "A message keeps failing, and those that must follow it wait."
          description: "`quorate cluster health` names its receiver. Read the receiver's log for the cause."

      - alert: QuorateDataLost
        expr: max by (job) (quorate_blobs_lost) > 0
        labels: {severity: critical}
        annotations:
          check: blobs
          summary: "A checkpoint or a message has no intact copy on any manager."
          description: "`quorate cluster health` identifies it and shows the command that accepts the loss."

      - alert: QuorateStateNotSaved
        expr: max by (job) (quorate_unsaved_replicas) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          check: saves
          summary: "A replica's state directory cannot be saved, so its newest files exist in only one container."
          description: "`quorate cluster health` names the replica and the cause."

      - alert: QuorateStateWentBack
        expr: max by (job) (quorate_went_back_replicas) > 0
        labels: {severity: warning}
        annotations:
          summary: "A replica started from a save that may lack its last writes."
          description: "`quorate events` has a `data_lost` event with the replica and the time of the save."

      - alert: QuorateBackupFailing
        expr: max by (job, destination) (quorate_backup_failures) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          check: backups
          summary: "Backups to the destination {{ $labels.destination }} keep failing."
          description: "`quorate backup status` shows the error. Earlier backups are kept."

      - alert: QuorateBackupOverdue
        expr: min by (job, destination) (quorate_backup_age_seconds - 2 * (quorate_backup_interval_seconds > 0)) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          check: backups
          summary: "The last backup in the destination {{ $labels.destination }} is more than two intervals old."
          description: "Run `quorate backup now`, which shows the error."

      - alert: QuorateLimitNear
        expr: max by (job, limit) (quorate_limit_usage_ratio{limit!="hub"}) >= 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          check: limits
          summary: "At least 80% of the limit {{ $labels.limit }} is used. Writes are rejected when it is reached."
          description: "`quorate cluster health` names the namespace, agent or mailbox, and the remedy."

      - alert: QuorateBlobsDamaged
        expr: increase(quorate_blobs_damaged_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} found damaged files."
          description: "The manager fetches intact copies from the other managers. Check its disk."

      - alert: QuorateMailboxFull
        expr: max by (job) (increase(quorate_hub_messages_total{outcome="refused"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Full mailboxes keep rejecting messages."
          description: "`quorate hub mailbox -o wide` lists them. Fix their receivers, or raise `mailbox` in their specs."

      - alert: QuorateExportFailing
        expr: sum by (job, signal) (increase(quorate_export_failures_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          check: telemetry
          summary: "The export of {{ $labels.signal }} to the OTLP collector keeps failing."
          description: "The managers' logs have the reason. Check the collector, and `telemetry` in `quorate cluster settings`."

      - alert: QuorateExportLosing
        expr: sum by (job, signal) (increase(quorate_export_lost_records_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Records of {{ $labels.signal }} were lost before the OTLP collector accepted them."
          description: "The collector is down, too slow, or rejects records. Check its log and the managers' logs."

      - alert: QuorateHubFilling
        expr: max by (job) (quorate_hub_bytes) > 0.8 * 384 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mailboxes use more than 80% of the hub's capacity. A full hub accepts messages only for nearly empty mailboxes."
          description: "`quorate hub mailbox --sort-by size` lists them by size. Fix their receivers, and purge dead letters."

      - alert: QuorateRedisAway
        expr: quorate_cache_connected == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} cannot reach Redis."
          description: "Meanwhile, the manager serves cached reads from its own state. `quorate cluster status` shows details."
