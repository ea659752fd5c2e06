# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster fires no alert, even close to the thresholds
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_has_quorum{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_managers{job="quorate",instance="m1",role="voter"}', values: 3+0x30}
      - {series: 'quorate_managers_healthy{job="quorate",instance="m1",role="voter"}', values: 3+0x30}
      - {series: 'quorate_term{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_has_room{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_disk_size_bytes{job="quorate",instance="m1"}', values: 1000+0x30}
      - {series: 'quorate_disk_free_bytes{job="quorate",instance="m1"}', values: 110+0x30}
      - {series: 'quorate_log_sync_seconds_bucket{job="quorate",instance="m1",le="0.25"}', values: 0+100x30}
      - {series: 'quorate_log_sync_seconds_bucket{job="quorate",instance="m1",le="1"}', values: 0+100x30}
      - {series: 'quorate_log_sync_seconds_bucket{job="quorate",instance="m1",le="+Inf"}', values: 0+100x30}
      - {series: 'quorate_queue_length{job="quorate",instance="m1",queue="reads"}', values: 40+0x30}
      - {series: 'quorate_http_requests_total{job="quorate",instance="m1",kind="read",status="2xx"}', values: 0+100x30}
      - {series: 'quorate_http_requests_total{job="quorate",instance="m1",kind="write",status="5xx"}', values: 0+1x30}
      - {series: 'process_max_fds{job="quorate",instance="m1"}', values: 1000+0x30}
      - {series: 'process_open_fds{job="quorate",instance="m1"}', values: 700+0x30}
      - {series: 'quorate_certificate_end_seconds{job="quorate",instance="m1",certificate="ca"}', values: 2700000+0x30}
      - {series: 'quorate_gateway_certificates{job="quorate",instance="m1",state="pending"}', values: 1+0x30}
      - {series: 'quorate_gateway_certificates{job="quorate",instance="m1",state="renewal_failed"}', values: 0+0x30}
      - {series: 'quorate_gateway_problems{job="quorate",instance="m1"}', values: 0+0x30}
      - {series: 'quorate_breaker_open{job="quorate",instance="m1"}', values: 0+0x30}
      - {series: 'quorate_containers{job="quorate",instance="m1",state="lost"}', values: 0+0x30}
      - {series: 'quorate_agents{job="quorate",instance="m1",state="unschedulable"}', values: 0+0x30}
      - {series: 'quorate_agents{job="quorate",instance="m1",state="crash_loop"}', values: 0+0x30}
      - {series: 'quorate_blobs_lost{job="quorate",instance="m1"}', values: 0+0x30}
      - {series: 'quorate_unsaved_replicas{job="quorate",instance="m1"}', values: 0+0x30}
      - {series: 'quorate_went_back_replicas{job="quorate",instance="m1"}', values: 0+0x30}
      - {series: 'quorate_backup_failures{job="quorate",instance="m1",destination="s3"}', values: 0+0x30}
      - {series: 'quorate_backup_age_seconds{job="quorate",instance="m1",destination="s3"}', values: 172000+0x30}
      - {series: 'quorate_backup_interval_seconds{job="quorate",instance="m1",destination="s3"}', values: 86400+0x30}
      - {series: 'quorate_backup_age_seconds{job="quorate",instance="m1",destination="directory"}', values: 0+0x30}
      - {series: 'quorate_backup_interval_seconds{job="quorate",instance="m1",destination="directory"}', values: 0+0x30}
      - {series: 'quorate_limit_usage_ratio{job="quorate",instance="m1",limit="keys"}', values: 0.79+0x30}
      - {series: 'quorate_blobs_damaged_total{job="quorate",instance="m1"}', values: 0+0x30}
      - {series: 'quorate_hub_messages_total{job="quorate",instance="m1",outcome="refused"}', values: 7+0x30}
      - {series: 'quorate_hub_bytes{job="quorate",instance="m1"}', values: 320000000+0x30}
      - {series: 'quorate_cache_connected{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_export_failures_total{job="quorate",instance="m1",signal="output"}', values: 0+0x10 3+0x20}
      - {series: 'quorate_export_lost_records_total{job="quorate",instance="m1",signal="output"}', values: 9+0x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 25m, exp_samples: []}

  - name: each rule for managers, containers and data fires
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="m1"}', values: 0+0x30}
      - {series: 'quorate_has_quorum{job="quorate",instance="m1"}', values: 0+0x30}
      - {series: 'quorate_managers{job="quorate",instance="m1",role="voter"}', values: 3+0x30}
      - {series: 'quorate_managers_healthy{job="quorate",instance="m1",role="voter"}', values: 2+0x30}
      - {series: 'quorate_term{job="quorate",instance="m1"}', values: 1+1x30}
      - {series: 'quorate_has_room{job="quorate",instance="m1"}', values: 0+0x30}
      - {series: 'quorate_disk_size_bytes{job="quorate",instance="m1"}', values: 1000+0x30}
      - {series: 'quorate_disk_free_bytes{job="quorate",instance="m1"}', values: 90+0x30}
      - {series: 'quorate_log_sync_seconds_bucket{job="quorate",instance="m1",le="0.25"}', values: 0+50x30}
      - {series: 'quorate_log_sync_seconds_bucket{job="quorate",instance="m1",le="1"}', values: 0+100x30}
      - {series: 'quorate_log_sync_seconds_bucket{job="quorate",instance="m1",le="+Inf"}', values: 0+100x30}
      - {series: 'quorate_queue_length{job="quorate",instance="m1",queue="reads"}', values: 6000+0x30}
      - {series: 'quorate_http_requests_total{job="quorate",instance="m1",kind="read",status="2xx"}', values: 0+100x30}
      - {series: 'quorate_http_requests_total{job="quorate",instance="m1",kind="write",status="5xx"}', values: 0+10x30}
      - {series: 'process_max_fds{job="quorate",instance="m1"}', values: 1000+0x30}
      - {series: 'process_open_fds{job="quorate",instance="m1"}', values: 900+0x30}
      - {series: 'quorate_certificate_end_seconds{job="quorate",instance="m1",certificate="ca"}', values: 2500000+0x30}
      - {series: 'quorate_gateway_certificates{job="quorate",instance="m1",state="renewal_failed"}', values: 1+0x30}
      - {series: 'quorate_gateway_problems{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_export_failures_total{job="quorate",instance="m1",signal="output"}', values: 0+9x30}
      - {series: 'quorate_export_lost_records_total{job="quorate",instance="m1",signal="output"}', values: 0+9x30}
      - {series: 'quorate_breaker_open{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_containers{job="quorate",instance="m1",state="lost"}', values: 1+0x30}
      - {series: 'quorate_agents{job="quorate",instance="m1",state="unschedulable"}', values: 1+0x30}
      - {series: 'quorate_agents{job="quorate",instance="m1",state="crash_loop"}', values: 2+0x30}
      - {series: 'quorate_blobs_lost{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_unsaved_replicas{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_went_back_replicas{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_backup_failures{job="quorate",instance="m1",destination="s3"}', values: 1+0x30}
      - {series: 'quorate_backup_age_seconds{job="quorate",instance="m1",destination="s3"}', values: 173000+0x30}
      - {series: 'quorate_backup_interval_seconds{job="quorate",instance="m1",destination="s3"}', values: 86400+0x30}
      - {series: 'quorate_limit_usage_ratio{job="quorate",instance="m1",limit="keys"}', values: 0.8+0x30}
      - {series: 'quorate_blobs_damaged_total{job="quorate",instance="m1"}', values: 0+1x30}
      - {series: 'quorate_hub_messages_total{job="quorate",instance="m1",outcome="refused"}', values: 7+3x30}
      - {series: 'quorate_hub_bytes{job="quorate",instance="m1"}', values: 330000000+0x30}
      - {series: 'quorate_cache_connected{job="quorate",instance="m1"}', values: 0+0x30}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="QuorateManagerDown",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateNoQuorum"}', value: 1}
          - {labels: '{alertname="QuorateManagerUnhealthy"}', value: 1}
          - {labels: '{alertname="QuorateManyElections"}', value: 1}
          - {labels: '{alertname="QuorateNoRoom",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateDiskFilling",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateSlowDisk",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateQueueLong",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateApiErrors",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateFilesRunningOut",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateCertificateEnds",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateGatewayCertificateFailing"}', value: 1}
          - {labels: '{alertname="QuorateGatewayNotListening",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateExportFailing"}', value: 1}
          - {labels: '{alertname="QuorateExportLosing"}', value: 1}
          - {labels: '{alertname="QuorateBreakerOpen"}', value: 1}
          - {labels: '{alertname="QuorateContainersLost"}', value: 1}
          - {labels: '{alertname="QuorateAgentsUnschedulable"}', value: 1}
          - {labels: '{alertname="QuorateAgentsCrashing"}', value: 1}
          - {labels: '{alertname="QuorateDataLost"}', value: 1}
          - {labels: '{alertname="QuorateStateNotSaved"}', value: 1}
          - {labels: '{alertname="QuorateStateWentBack"}', value: 1}
          - {labels: '{alertname="QuorateBackupFailing"}', value: 1}
          - {labels: '{alertname="QuorateBackupOverdue"}', value: 1}
          - {labels: '{alertname="QuorateLimitNear"}', value: 1}
          - {labels: '{alertname="QuorateBlobsDamaged",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateMailboxFull"}', value: 1}
          - {labels: '{alertname="QuorateHubFilling"}', value: 1}
          - {labels: '{alertname="QuorateRedisAway",instance="m1"}', value: 1}

  - name: the quorum alert fires when all managers are down, but not when one is partitioned
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="m1"}', values: 1+0x5 0+0x5}
      - {series: 'up{job="quorate",instance="m2"}', values: 1+0x5 0+0x5}
      - {series: 'quorate_has_quorum{job="quorate",instance="m1"}', values: 0+0x5 stale}
      - {series: 'quorate_has_quorum{job="quorate",instance="m2"}', values: 1+0x5 stale}
    alert_rule_test:
      - {alertname: QuorateNoQuorum, eval_time: 5m, exp_alerts: []}
      - alertname: QuorateNoQuorum
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: quorate, severity: critical}
            exp_annotations:
              check: quorum bootstrap
              summary: The cluster has no quorum and cannot accept writes.
              description: Start the managers that are down. `quorate cluster health` lists them.

  - name: each rule for agents and their causes fires while its problem lasts, and names the object
    interval: 1m
    input_series:
      - {series: 'quorate_has_quorum{job="quorate",instance="m1"}', values: 1+0x30}
      - {series: 'quorate_service_ready_replicas{job="quorate",instance="m1",agent="shop"}', values: _x5 0+0x20 stale}
      - {series: 'quorate_service_ready_replicas{job="quorate",instance="m1",agent="api"}', values: _x5 2+0x20 stale}
      - {series: 'quorate_schedule_failing{job="quorate",instance="m1",agent="report"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_schedule_missing_runs{job="quorate",instance="m1",agent="nightly"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_container_disk_full{job="quorate",instance="m1",container="w1"}', values: _x5 1+0x20 stale}
      - {series: 'quorate_agents{job="quorate",instance="m1",state="pending"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_agents{job="quorate",instance="m1",state="failed"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_health_problems{job="quorate",instance="m1",check="dead_letters"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_health_problems{job="quorate",instance="m1",check="retries"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_health_problems{job="quorate",instance="m1",check="pools"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_health_problems{job="quorate",instance="m1",check="firewalls"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_health_problems{job="quorate",instance="m1",check="links"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_health_problems{job="quorate",instance="m1",check="engines"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_health_problems{job="quorate",instance="m1",check="clocks"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_health_problems{job="quorate",instance="m1",check="adoption"}', values: 0+0x4 1+0x20 0+0x5}
      - {series: 'quorate_health_problems{job="quorate",instance="m2",check="settings"}', values: 0+0x4 1+0x20 0+0x5}
      # This manager is cut off, and never learns that the service has recovered.
      - {series: 'quorate_has_quorum{job="quorate",instance="m3"}', values: 0+0x30}
      - {series: 'quorate_service_ready_replicas{job="quorate",instance="m3",agent="blog"}', values: 0+0x30}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 5m, exp_samples: []}
      - expr: count by (alertname, instance, agent, container) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="QuorateServiceDown",agent="shop"}', value: 1}
          - {labels: '{alertname="QuorateServiceDegraded",agent="api"}', value: 1}
          - {labels: '{alertname="QuorateScheduleFailing",agent="report"}', value: 1}
          - {labels: '{alertname="QuorateScheduleMissingRuns",agent="nightly"}', value: 1}
          - {labels: '{alertname="QuorateContainerDiskFull",container="w1"}', value: 1}
          - {labels: '{alertname="QuorateFirewallFailed"}', value: 1}
          - {labels: '{alertname="QuorateLinkBroken"}', value: 1}
          - {labels: '{alertname="QuorateReplicasPending"}', value: 1}
          - {labels: '{alertname="QuorateAgentsFailed"}', value: 1}
          - {labels: '{alertname="QuorateDeadLetters"}', value: 1}
          - {labels: '{alertname="QuorateMessagesFailing"}', value: 1}
          - {labels: '{alertname="QuoratePoolFailing"}', value: 1}
          - {labels: '{alertname="QuorateEngineUnreachable"}', value: 1}
          - {labels: '{alertname="QuorateClockSkew"}', value: 1}
          - {labels: '{alertname="QuorateManagerMisconfigured",instance="m1"}', value: 1}
          - {labels: '{alertname="QuorateManagerMisconfigured",instance="m2"}', value: 1}
      - {expr: ALERTS, eval_time: 27m, exp_samples: []}
