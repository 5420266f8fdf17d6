# promtool test rules alerts.test.yaml: each alert fires when it should, not before, and clears.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  # A node that is gone for a moment is no alert; one that stays away is, until it is back.
  - interval: 1m
    input_series:
      - series: up{job="dlog", instance="a"}
        values: 1 0 1 1 0 0 0 1 1
    alert_rule_test:
      - { eval_time: 1m, alertname: DlogNodeDown }
      - eval_time: 5m
        alertname: DlogNodeDown
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: a is unreachable
              runbook: docs/ALERTS.md#dlognodedown
      - { eval_time: 7m, alertname: DlogNodeDown }

  - interval: 1m
    input_series:
      - series: dlog_ready{job="dlog", instance="a"}
        values: 0x14 1x5
      - series: process_open_fds{job="dlog", instance="a"}
        values: 50 95x9 50x5
      - series: process_max_fds{job="dlog", instance="a"}
        values: 100x20
    alert_rule_test:
      - { eval_time: 9m, alertname: DlogNodeStartsForLong }
      - eval_time: 11m
        alertname: DlogNodeStartsForLong
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: a has not served clients for 10 minutes
              runbook: docs/ALERTS.md#dlognodestartsforlong
      - { eval_time: 16m, alertname: DlogNodeStartsForLong }
      - eval_time: 8m
        alertname: DlogOpenFiles
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: a uses 95% of its open-file limit
              runbook: docs/ALERTS.md#dlogopenfiles
      - { eval_time: 12m, alertname: DlogOpenFiles }

  # The other nodes say that they are not the controller: one that is matters, not where.
  - interval: 1m
    input_series:
      - series: dlog_controller_active{job="dlog", instance="a"}
        values: 1 0 0 0 0 0 0
      - series: dlog_controller_active{job="dlog", instance="b"}
        values: 0 1 1 0 0 0 1
      - series: dlog_leaderless_partitions{job="dlog", instance="a"}
        values: 0 0 0 3 3 3 0
      - series: dlog_leaderless_partitions{job="dlog", instance="b"}
        values: 0x6
    alert_rule_test:
      - { eval_time: 2m, alertname: DlogNoController }
      - eval_time: 4m
        alertname: DlogNoController
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog }
            exp_annotations:
              summary: "No controller: a majority of the voters is missing"
              runbook: docs/ALERTS.md#dlognocontroller
      - { eval_time: 6m, alertname: DlogNoController }
      - eval_time: 4m
        alertname: DlogNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog }
            exp_annotations:
              summary: 3 partition(s) have no leader
              runbook: docs/ALERTS.md#dlognoleader
      - { eval_time: 6m, alertname: DlogNoLeader }

  - interval: 1m
    input_series:
      - series: dlog_under_min_isr_partitions{job="dlog", instance="a"}
        values: 0 2 2 2 0x9
      - series: dlog_under_replicated_partitions{job="dlog", instance="a"}
        values: 0 4x8 0x9
      - series: dlog_offline_partitions{job="dlog", instance="a"}
        values: 0 1 1 1 0x9
      - series: dlog_recovery_cut_partitions{job="dlog", instance="a"}
        values: 0 1 1 1 0x9
    alert_rule_test:
      - { eval_time: 1m, alertname: DlogUnderMinIsr }
      - eval_time: 3m
        alertname: DlogUnderMinIsr
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: 2 partition(s) led by a are below min.insync.replicas and reject acks=all writes
              runbook: docs/ALERTS.md#dlogunderminisr
      - { eval_time: 5m, alertname: DlogUnderMinIsr }
      - { eval_time: 4m, alertname: DlogUnderReplicated }
      - eval_time: 7m
        alertname: DlogUnderReplicated
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: 4 partition(s) led by a are under-replicated
              runbook: docs/ALERTS.md#dlogunderreplicated
      - { eval_time: 12m, alertname: DlogUnderReplicated }
      - eval_time: 3m
        alertname: DlogLogOffline
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: 1 partition(s) on a are offline
              runbook: docs/ALERTS.md#dloglogoffline
      - { eval_time: 5m, alertname: DlogLogOffline }
      - eval_time: 1m
        alertname: DlogRecordsMayBeMissing
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: Recovery on a truncated valid records from 1 damaged log(s)
              runbook: docs/ALERTS.md#dlogrecordsmaybemissing
      - { eval_time: 5m, alertname: DlogRecordsMayBeMissing }

  - interval: 1m
    input_series:
      - series: dlog_disk_used_ratio{job="dlog", instance="a"}
        values: 0.5 0.85x7 0.96x3 0.5x9
      - series: dlog_disk_level{job="dlog", instance="a"}
        values: 0 1x7 2x3 0x9
    alert_rule_test:
      - { eval_time: 3m, alertname: DlogDiskFillsUp }
      - eval_time: 7m
        alertname: DlogDiskFillsUp
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: The disk of a is 85% full
              runbook: docs/ALERTS.md#dlogdiskfillsup
      - { eval_time: 7m, alertname: DlogDiskFull }
      - eval_time: 11m
        alertname: DlogDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: "The disk of a is 96% full: producers are throttled"
              runbook: docs/ALERTS.md#dlogdiskfull
      - { eval_time: 14m, alertname: DlogDiskFillsUp }
      - { eval_time: 14m, alertname: DlogDiskFull }

  # 100 flushes a minute, each of them between 0.4 and 0.8 s for twenty minutes, and quicker from then on.
  - interval: 1m
    input_series:
      - series: dlog_flush_seconds_bucket{job="dlog", instance="a", le="0.4096"}
        values: 0x20 100+100x20
      - series: dlog_flush_seconds_bucket{job="dlog", instance="a", le="0.8192"}
        values: 0+100x40
      - series: dlog_flush_seconds_bucket{job="dlog", instance="a", le="+Inf"}
        values: 0+100x40
      - series: dlog_flush_failures_total{job="dlog", instance="a"}
        values: 0x5 1x30
      - series: dlog_checksum_errors_total{job="dlog", instance="a", source="disk"}
        values: 0x5 2x90
      - series: dlog_checksum_errors_total{job="dlog", instance="a", source="producer"}
        values: 0+5x90
    alert_rule_test:
      - { eval_time: 8m, alertname: DlogFlushesSlow }
      - eval_time: 15m
        alertname: DlogFlushesSlow
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: The p99 flush latency on a is 815.1ms
              runbook: docs/ALERTS.md#dlogflushesslow
      - { eval_time: 40m, alertname: DlogFlushesSlow }
      - { eval_time: 5m, alertname: DlogFlushFailed }
      - eval_time: 8m
        alertname: DlogFlushFailed
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: "A flush failed on a: check its disk"
              runbook: docs/ALERTS.md#dlogflushfailed
      - { eval_time: 20m, alertname: DlogFlushFailed }
      - eval_time: 8m
        alertname: DlogDamageFound
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a, source: disk }
            exp_annotations:
              summary: The disk of a returned corrupt data
              runbook: docs/ALERTS.md#dlogdamagefound
      - { eval_time: 80m, alertname: DlogDamageFound }

  # The journal of `b` is full only during one burst.
  - interval: 1m
    input_series:
      - series: dlog_journal_damaged{job="dlog", instance="a"}
        values: 0 1x3 0x30
      - series: dlog_journal_failed{job="dlog", instance="a"}
        values: 0 1x3 0x30
      - series: dlog_journal_bypassed_flushes_total{job="dlog", instance="a"}
        values: 0+500x30
      - series: dlog_journal_bypassed_flushes_total{job="dlog", instance="b"}
        values: 0x16 500x14
    alert_rule_test:
      - eval_time: 2m
        alertname: DlogJournalDamaged
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: "The journal of a was damaged: acknowledged records may be missing"
              runbook: docs/ALERTS.md#dlogjournaldamaged
      - { eval_time: 10m, alertname: DlogJournalDamaged }
      - eval_time: 2m
        alertname: DlogJournalFailed
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: "a cannot write its journal: check its disk, and restart it"
              runbook: docs/ALERTS.md#dlogjournalfailed
      - { eval_time: 10m, alertname: DlogJournalFailed }
      - { eval_time: 10m, alertname: DlogJournalFull }
      - eval_time: 20m
        alertname: DlogJournalFull
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: "The journal of a is full: producers are slower"
              runbook: docs/ALERTS.md#dlogjournalfull

  # Two replicas of a topic are one alert.
  - interval: 1m
    input_series:
      - series: dlog_relaxed_flush_info{job="dlog", instance="a", topic="clicks", policy="os"}
        values: 1x3 stale
      - series: dlog_relaxed_flush_info{job="dlog", instance="b", topic="clicks", policy="os"}
        values: 1x3 stale
    alert_rule_test:
      - eval_time: 1m
        alertname: DlogRelaxedFlush
        exp_alerts:
          - exp_labels: { severity: info, job: dlog, topic: clicks, policy: os }
            exp_annotations:
              summary: Records of clicks are acknowledged before they are on the disk (os)
              runbook: docs/ALERTS.md#dlogrelaxedflush
      - { eval_time: 6m, alertname: DlogRelaxedFlush }

  - interval: 1m
    input_series:
      - series: dlog_request_seconds_bucket{job="dlog", instance="a", api="Produce", le="1.6384"}
        values: 0x20 100+100x30
      - series: dlog_request_seconds_bucket{job="dlog", instance="a", api="Produce", le="3.2768"}
        values: 0+100x50
      - series: dlog_request_seconds_bucket{job="dlog", instance="a", api="Produce", le="+Inf"}
        values: 0+100x50
      - series: dlog_request_errors_total{job="dlog", instance="a", api="Produce", error="KafkaStorageError"}
        values: 0+1x10 10x30
      - series: dlog_request_errors_total{job="dlog", instance="a", api="Produce", error="UnknownTopicOrPartition"}
        values: 0+1x40
      - series: dlog_probe_failures_total{job="dlog", instance="a"}
        values: 0 0+12x5 60x30
      - series: dlog_probe_seconds_count{job="dlog", instance="a"}
        values: 0 12x5 12+12x30
      # Some that fail are no alert.
      - series: dlog_probe_failures_total{job="dlog", instance="b"}
        values: 0x3 4x40
      - series: dlog_probe_seconds_count{job="dlog", instance="b"}
        values: 0+12x40
    alert_rule_test:
      - { eval_time: 8m, alertname: DlogRequestsSlow }
      - eval_time: 15m
        alertname: DlogRequestsSlow
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a, api: Produce }
            exp_annotations:
              summary: The p99 latency of Produce is 3.26s on a
              runbook: docs/ALERTS.md#dlogrequestsslow
      - eval_time: 9m
        alertname: DlogRequestsFail
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a, api: Produce, error: KafkaStorageError }
            exp_annotations:
              summary: Produce requests to a fail with KafkaStorageError
              runbook: docs/ALERTS.md#dlogrequestsfail
      - { eval_time: 20m, alertname: DlogRequestsFail }
      - eval_time: 5m
        alertname: DlogProbeFails
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: a cannot produce and fetch its probe record
              runbook: docs/ALERTS.md#dlogprobefails
      - { eval_time: 12m, alertname: DlogProbeFails }

  # "stuck" has stopped reading; "catches-up" is far behind, and gets nearer; "near" is never far.
  - interval: 1m
    input_series:
      - series: dlog_group_lag_seconds{job="dlog", instance="a", group="stuck"}
        values: 0+60x30 0x20
      - series: dlog_group_lag_seconds{job="dlog", instance="a", group="catches-up"}
        values: 3600-60x50
      - series: dlog_group_lag_seconds{job="dlog", instance="a", group="near"}
        values: 0 5 0 7 0 9 0 20 0 5 0 5 0 3
    alert_rule_test:
      - { eval_time: 10m, alertname: DlogGroupFallsBehind }
      - eval_time: 20m
        alertname: DlogGroupFallsBehind
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, group: stuck }
            exp_annotations:
              summary: Group stuck is 20m 0s behind, and its lag is growing
              runbook: docs/ALERTS.md#dloggroupfallsbehind
      - { eval_time: 35m, alertname: DlogGroupFallsBehind }

  # Only the groups that "d" omits are scraped by another job.
  - interval: 1m
    input_series:
      - series: dlog_groups_omitted{job="dlog", instance="a"}
        values: 7x20 0x10
      - series: dlog_groups_without_lag{job="dlog", instance="b"}
        values: 2x20 0x10
      - series: dlog_queue_omitted_groups{job="dlog", instance="c"}
        values: 3x20 0x10
      - series: dlog_groups_omitted{job="dlog", instance="d"}
        values: 7x30
      - series: up{job="dlog-partitions", instance="b"}
        values: 1x30
      - series: up{job="dlog-partitions", instance="d"}
        values: 1x30
    alert_rule_test:
      - { eval_time: 5m, alertname: DlogGroupsOmitted }
      - eval_time: 15m
        alertname: DlogGroupsOmitted
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: The metrics of a omit 7 groups, whose alerts cannot fire
              runbook: docs/ALERTS.md#dloggroupsomitted
          - exp_labels: { severity: warning, job: dlog, instance: b }
            exp_annotations:
              summary: The metrics of b omit 2 groups, whose alerts cannot fire
              runbook: docs/ALERTS.md#dloggroupsomitted
          - exp_labels: { severity: warning, job: dlog, instance: c }
            exp_annotations:
              summary: The metrics of c omit 3 groups, whose alerts cannot fire
              runbook: docs/ALERTS.md#dloggroupsomitted
      - { eval_time: 25m, alertname: DlogGroupsOmitted }

  # The dead letters of "stuck" fail, and fill its window. "busy" and "slow" work on a backlog.
  - interval: 1m
    input_series:
      - series: dlog_queue_oldest_unfinished_seconds{job="dlog", instance="a", group="stuck"}
        values: 3000+60x30
      - series: dlog_queue_oldest_unfinished_seconds{job="dlog", instance="a", group="busy"}
        values: 600x30
      - series: dlog_queue_failing_letters{job="dlog", instance="a", group="stuck"}
        values: 0x5 3x25
      - series: dlog_queue_full_windows{job="dlog", instance="a", group="stuck"}
        values: 1x30
      - series: dlog_queue_unfinished_records{job="dlog", instance="a", group="stuck"}
        values: 10000x30
      - series: dlog_queue_locked_records{job="dlog", instance="a", group="stuck"}
        values: 1x30
      - series: dlog_queue_full_windows{job="dlog", instance="a", group="busy"}
        values: 1x30
      - series: dlog_queue_unfinished_records{job="dlog", instance="a", group="busy"}
        values: 10000x30
      - series: dlog_queue_locked_records{job="dlog", instance="a", group="busy"}
        values: 900x30
      - series: dlog_queue_full_windows{job="dlog", instance="a", group="slow"}
        values: 1x30
      - series: dlog_queue_unfinished_records{job="dlog", instance="a", group="slow"}
        values: 10000x30
      - series: dlog_queue_locked_records{job="dlog", instance="a", group="slow"}
        values: 4x30
      - series: dlog_queue_ready_records{job="dlog", instance="a", group="slow"}
        values: 5000x30
      - series: dlog_queue_lost_records_total{job="dlog", instance="a", group="slow"}
        values: 0x10 7x20
    alert_rule_test:
      - { eval_time: 5m, alertname: DlogQueueLosesRecords }
      - eval_time: 20m
        alertname: DlogQueueLosesRecords
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, group: slow }
            exp_annotations:
              summary: Records were deleted before group slow had finished them
              runbook: docs/ALERTS.md#dlogqueuelosesrecords
      - { eval_time: 5m, alertname: DlogQueueRecordIsOld }
      - { eval_time: 5m, alertname: DlogQueueWindowFull }
      - { eval_time: 5m, alertname: DlogDeadLettersFail }
      - eval_time: 20m
        alertname: DlogQueueRecordIsOld
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, group: stuck }
            exp_annotations:
              summary: Group stuck has not finished a record that is 1h 10m 0s old
              runbook: docs/ALERTS.md#dlogqueuerecordisold
      - eval_time: 20m
        alertname: DlogQueueWindowFull
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, group: stuck }
            exp_annotations:
              summary: Later records of group stuck wait, because its window is full
              runbook: docs/ALERTS.md#dlogqueuewindowfull
      - eval_time: 20m
        alertname: DlogDeadLettersFail
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, group: stuck }
            exp_annotations:
              summary: 3 dead letters of group stuck cannot be written
              runbook: docs/ALERTS.md#dlogdeadlettersfail

  # A certificate that ends on day 15; one is replaced in two steps; and a client with an old password.
  - interval: 1h
    input_series:
      - series: dlog_certificate_expiry_seconds{job="dlog", instance="a", port="clients"}
        values: 1296000x48
    alert_rule_test:
      - { eval_time: 23h, alertname: DlogCertificateExpires }
      - eval_time: 25h
        alertname: DlogCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a, port: clients }
            exp_annotations:
              summary: The certificate of a for clients expires in 13d 23h 0m 0s
              runbook: docs/ALERTS.md#dlogcertificateexpires
  - interval: 1m
    input_series:
      - series: dlog_certificates_refused{job="dlog", instance="a", port="peers"}
        values: 0 1 0 0 1x20
      - series: dlog_login_failures_total{job="dlog", instance="a"}
        values: 0+60x30
      - series: dlog_login_failures_total{job="dlog", instance="b"}
        values: 0+1x30
    alert_rule_test:
      - { eval_time: 7m, alertname: DlogCertificatesRefused }
      - eval_time: 10m
        alertname: DlogCertificatesRefused
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a, port: peers }
            exp_annotations:
              summary: a does not use its new certificate for peers
              runbook: docs/ALERTS.md#dlogcertificatesrefused
      - eval_time: 15m
        alertname: DlogLoginsFail
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: 300 authentication attempts failed on a in five minutes
              runbook: docs/ALERTS.md#dlogloginsfail
  - interval: 1m
    input_series:
      - series: dlog_remote_lag_seconds{job="dlog", instance="a"}
        values: 0+60x60
      - series: dlog_remote_requests_total{job="dlog", instance="a", operation="create"}
        values: 0+6x60
      - series: dlog_remote_failed_requests_total{job="dlog", instance="a", operation="create"}
        values: 0+6x60
      - series: dlog_remote_requests_total{job="dlog", instance="b", operation="create"}
        values: 0+100x60
      - series: dlog_remote_failed_requests_total{job="dlog", instance="b", operation="create"}
        values: 0+1x60
      - series: dlog_backup_age_seconds{job="dlog", instance="a"}
        values: 3600x10 172800x50
      - series: dlog_backup_interval_seconds{job="dlog", instance="a"}
        values: 86400x60
      - series: dlog_remote_enabled{job="dlog", instance="a"}
        values: 1x60
      - series: dlog_remote_enabled{job="dlog", instance="c"}
        values: 0x60
      - series: dlog_remote_enabled{job="without", instance="d"}
        values: 0x60
    alert_rule_test:
      - { eval_time: 5m, alertname: DlogCopiesBehind }
      - eval_time: 10m
        alertname: DlogCopiesBehind
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: Uploads from a to object storage are 10m 0s behind
              runbook: docs/ALERTS.md#dlogcopiesbehind
      - eval_time: 40m
        alertname: DlogStoreFails
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: Requests of a to object storage fail
              runbook: docs/ALERTS.md#dlogstorefails
      - { eval_time: 10m, alertname: DlogBackupOld }
      - eval_time: 20m
        alertname: DlogBackupOld
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: The newest backup is 2d 0h 0m 0s old
              runbook: docs/ALERTS.md#dlogbackupold
      - eval_time: 20m
        alertname: DlogCopiesOff
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: c }
            exp_annotations:
              summary: c does not upload to object storage, although other nodes do
              runbook: docs/ALERTS.md#dlogcopiesoff

  - interval: 1m
    input_series:
      - series: dlog_mirror_lag_seconds{job="dlog", instance="a", mirror="old"}
        values: 600x60
      - series: dlog_mirror_stopped_partitions{job="dlog", instance="a", mirror="old"}
        values: 0x10 2x50
      - series: dlog_mirror_late_records{job="dlog", instance="a", mirror="old"}
        values: 0x10 3x50
    alert_rule_test:
      - { eval_time: 5m, alertname: DlogMirrorBehind }
      - { eval_time: 5m, alertname: DlogMirrorStopped }
      - { eval_time: 5m, alertname: DlogMirrorLateRecords }
      - eval_time: 40m
        alertname: DlogMirrorBehind
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, mirror: old }
            exp_annotations:
              summary: The mirror old is 10m 0s behind
              runbook: docs/ALERTS.md#dlogmirrorbehind
      - eval_time: 20m
        alertname: DlogMirrorStopped
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, mirror: old }
            exp_annotations:
              summary: The mirror old has 2 stopped partitions
              runbook: docs/ALERTS.md#dlogmirrorstopped
      - eval_time: 20m
        alertname: DlogMirrorLateRecords
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, mirror: old }
            exp_annotations:
              summary: The source of the mirror old received 3 records after the cut-over
              runbook: docs/ALERTS.md#dlogmirrorlaterecords

  - interval: 1m
    input_series:
      - series: dlog_tiered_halted_partitions{job="dlog", instance="a"}
        values: 0x10 2x80
      - series: dlog_tiered_lost_segments{job="dlog", instance="a"}
        values: 0x10 2x80
      - series: dlog_tiered_overdue_bytes{job="dlog", instance="a"}
        values: 0x10 2x80
    alert_rule_test:
      - { eval_time: 5m, alertname: DlogTieredHalted }
      - { eval_time: 5m, alertname: DlogTieredSegmentsLost }
      - { eval_time: 60m, alertname: DlogTieredOverdue }
      - eval_time: 80m
        alertname: DlogTieredHalted
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: a has 2 halted partitions
              runbook: docs/ALERTS.md#dlogtieredhalted
      - eval_time: 80m
        alertname: DlogTieredSegmentsLost
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: a has lost 2 segments with offloaded records
              runbook: docs/ALERTS.md#dlogtieredsegmentslost
      - eval_time: 80m
        alertname: DlogTieredOverdue
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: a cannot offload 2B
              runbook: docs/ALERTS.md#dlogtieredoverdue

  # All nodes report a sick node, which gives one alert. A verdict replaces the alert about the finding.
  - interval: 1m
    input_series:
      - series: dlog_node_sick{job="dlog", instance="a", node="3", sign="slow"}
        values: 1x6 stale
      - series: dlog_node_delay_seconds{job="dlog", instance="a", node="3", sign="slow"}
        values: 2x6 stale
      - series: dlog_node_degraded{job="dlog", instance="a", node="3", sign="slow"}
        values: _x3 1x3 stale
      - series: dlog_node_degraded{job="dlog", instance="b", node="3", sign="slow"}
        values: _x3 1x3 stale
      - series: dlog_node_degraded{job="dlog", instance="a", node="2", sign="full"}
        values: _x3 1x3 stale
      - series: dlog_node_verdicts_total{job="dlog", instance="a"}
        values: 0x2 2x9 3x70
    alert_rule_test:
      - { eval_time: 0m, alertname: DlogNodeSick }
      - eval_time: 2m
        alertname: DlogNodeSick
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, node: "3", sign: slow }
            exp_annotations:
              summary: "Node 3 is unhealthy (slow, 2s), and the cluster has not degraded it"
              runbook: docs/ALERTS.md#dlognodesick
      - { eval_time: 3m, alertname: DlogNodeSick }
      - { eval_time: 3m, alertname: DlogNodeDegraded }
      - eval_time: 5m
        alertname: DlogNodeDegraded
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, node: "2", sign: full }
            exp_annotations:
              summary: "Node 2 is degraded (full): its partitions have new leaders where possible"
              runbook: docs/ALERTS.md#dlognodedegraded
          - exp_labels: { severity: warning, job: dlog, node: "3", sign: slow }
            exp_annotations:
              summary: "Node 3 is degraded (slow, 2s): its partitions have new leaders where possible"
              runbook: docs/ALERTS.md#dlognodedegraded
      - { eval_time: 8m, alertname: DlogNodeDegraded }
      - { eval_time: 10m, alertname: DlogNodeRelapses }
      - eval_time: 15m
        alertname: DlogNodeRelapses
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog }
            exp_annotations:
              summary: "Nodes were degraded three times or more within an hour"
              runbook: docs/ALERTS.md#dlognoderelapses
      - { eval_time: 70m, alertname: DlogNodeRelapses }

  - interval: 1m
    input_series:
      - series: dlog_damaged_partitions{job="dlog", instance="a"}
        values: 0 1x20 0x9
      - series: dlog_recent_disk_faults{job="dlog", instance="a", cause="damaged_log"}
        values: 0 1x20 0x9
    alert_rule_test:
      - { eval_time: 0m, alertname: DlogDiskFault }
      - eval_time: 2m
        alertname: DlogDiskFault
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a, cause: damaged_log }
            exp_annotations:
              summary: "a had a storage fault: damaged_log"
              runbook: docs/ALERTS.md#dlogdiskfault
      - { eval_time: 10m, alertname: DlogDamageNotRepaired }
      - eval_time: 18m
        alertname: DlogDamageNotRepaired
        exp_alerts:
          - exp_labels: { severity: critical, job: dlog, instance: a }
            exp_annotations:
              summary: 1 damaged partition(s) on a are not repaired
              runbook: docs/ALERTS.md#dlogdamagenotrepaired
      - { eval_time: 25m, alertname: DlogDamageNotRepaired }

  - interval: 1m
    input_series:
      - series: dlog_clock_error_seconds{job="dlog", instance="a"}
        values: 0 -90x5 0x5
    alert_rule_test:
      - { eval_time: 1m, alertname: DlogClockWrong }
      - eval_time: 4m
        alertname: DlogClockWrong
        exp_alerts:
          - exp_labels: { severity: warning, job: dlog, instance: a }
            exp_annotations:
              summary: The clock of a is off by -1m 30s
              runbook: docs/ALERTS.md#dlogclockwrong
      - { eval_time: 9m, alertname: DlogClockWrong }
