# Alert rules for Prometheus; docs/monitoring.md says how to use them. They expect one cluster, whose managers are scraped
# in the job `quorate`. alerts_test.yml has each of them fire, and stay quiet.
groups:
  - name: quorate
    rules:
      - alert: QuorateManagerDown
        expr: up{job="quorate"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} does not answer."
          description: "Start it, or look at its log. `quorate cluster status` shows what the others see."

      - alert: QuorateNoQuorum
        expr: max by (job) (quorate_has_quorum) == 0 or max by (job) (up{job="quorate"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no quorum and takes no writes."
          description: "Start the managers that are down. `quorate cluster health` names them."

      - alert: QuorateManagerUnhealthy
        expr: max by (job) (quorate_managers_healthy{role="voter"}) < max by (job) (quorate_managers{role="voter"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader does not hear from every voter."
          description: "`quorate cluster health` names the manager and says what to do."

      - alert: QuorateManyElections
        expr: max by (job) (changes(quorate_term[15m])) > 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The leader changes again and again."
          description: "Look at the load of the managers' machines and at the network between them."

      - alert: QuorateNoRoom
        expr: quorate_has_room == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Manager {{ $labels.instance }} has too little disk or memory to take more."
          description: "Free some. Once most managers are short, the cluster refuses what adds something."

      - alert: QuorateDiskFilling
        expr: quorate_disk_free_bytes / quorate_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} has less than a tenth of its disk left."
          description: "Free some of the disk of its data directory, or make it larger."

      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_log_sync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} takes long to sync its log."
          description: "Writes wait for this. Give the data directory a disk that others do not keep busy."

      - alert: QuorateQueueLong
        expr: max without (queue) (quorate_queue_length) > 5000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} does not keep up."
          description: "Look at its processor and its disk, and at who sends so much."

      - alert: QuorateApiErrors
        expr: >-
          sum without (kind, status) (rate(quorate_http_requests_total{status="5xx"}[5m]))
          / sum without (kind, status) (rate(quorate_http_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} fails more than one call in twenty."
          description: "Run `quorate cluster health`, and look at its log."

      - alert: QuorateFilesRunningOut
        expr: process_open_fds{job="quorate"} / process_max_fds{job="quorate"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} has most of the files open that it may."
          description: "Raise `ulimit -n`, which is LimitNOFILE= of a service."

      - alert: QuorateCertificateEnds
        expr: min without (certificate) (quorate_certificate_end_seconds) - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of manager {{ $labels.instance }} ends within 30 days."
          description: "It should have been renewed by itself. `quorate cluster health` says what to do."

      - alert: QuorateBreakerOpen
        expr: max by (job) (quorate_breaker_open) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "So many containers are silent that no agent of theirs is moved."
          description: "Mend the network. If they are gone, run `quorate cluster breaker lift`."

      - alert: QuorateContainersLost
        expr: max by (job) (quorate_containers{state="lost"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Containers are lost."
          description: "`quorate container ls` says why. Start their runners, or remove those that are gone."

      - alert: QuorateAgentsUnschedulable
        expr: max by (job) (quorate_agents{state="unschedulable"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Replicas find no container."
          description: "`quorate agent ls` says why, and what to do."

      - alert: QuorateAgentsCrashing
        expr: max by (job) (quorate_agents{state="crash_loop"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Replicas crashed wherever they were tried."
          description: "`quorate agent ls` names them. Read their logs, then update or restart them."

      - alert: QuorateDeadLetters
        expr: max by (job) (quorate_hub_dead_letters) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Messages were not delivered."
          description: "`quorate hub dead-letters ls` says why. Send them again, or purge them."

      - alert: QuorateDataLost
        expr: max by (job) (quorate_blobs_lost) > 0
        labels: {severity: critical}
        annotations:
          summary: "A checkpoint or a message is lost on all managers."
          description: "`quorate cluster health` names it, and the command that accepts the loss."

      - alert: QuorateBlobsDamaged
        expr: increase(quorate_blobs_damaged_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} found damaged files."
          description: "It fetches them again from the other managers. Check its disk."

      - alert: QuorateMailboxFull
        expr: max by (job) (increase(quorate_hub_messages_total{outcome="refused"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Full mailboxes keep refusing messages."
          description: "`quorate hub mailbox -o wide` names them. Mend their receivers, or raise `mailbox` in their specs."

      - alert: QuorateHubFilling
        expr: max by (job) (quorate_hub_bytes) > 0.8 * 512 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Mailboxes take more than 80% of what the hub holds. When it is full, it refuses all messages."
          description: "`quorate hub mailbox --sort-by size` names them. Mend their receivers, and purge dead letters."

      - alert: QuorateRedisAway
        expr: quorate_cache_connected == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Manager {{ $labels.instance }} does not reach Redis."
          description: "Cached reads are answered by the manager meanwhile. `quorate cluster status` says more."
