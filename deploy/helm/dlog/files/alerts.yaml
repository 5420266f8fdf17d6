# What each alert means, and what to do about it: docs/ALERTS.md. Tests: promtool test rules alerts.test.yaml
#
# critical: clients fail or records are at risk, so page someone. warning: needs action today. info: needs no urgent action.
groups:
  - name: dlog-nodes
    rules:
      - alert: DlogNodeDown
        expr: up{job="dlog"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
          runbook: docs/ALERTS.md#dlognodedown

      - alert: DlogNodeStartsForLong
        expr: dlog_ready == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not served clients for 10 minutes"
          runbook: docs/ALERTS.md#dlognodestartsforlong

      - alert: DlogNoController
        expr: max by (job) (dlog_controller_active) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No controller: a majority of the voters is missing"
          runbook: docs/ALERTS.md#dlognocontroller

      # The value of the next two alerts is the delay, or 0 if the symptom has none.
      - alert: DlogNodeDegraded
        expr: max by (job, node, sign) ((dlog_node_delay_seconds and dlog_node_degraded) or 0 * dlog_node_degraded)
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} is degraded ({{ $labels.sign }}{{ if $value }}, {{ $value | humanizeDuration }}{{ end }}): its partitions have new leaders where possible"
          runbook: docs/ALERTS.md#dlognodedegraded

      - alert: DlogNodeSick
        expr: max by (job, node, sign) (dlog_node_delay_seconds or 0 * dlog_node_sick) unless on (job, node) dlog_node_degraded
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} is unhealthy ({{ $labels.sign }}{{ if $value }}, {{ $value | humanizeDuration }}{{ end }}), and the cluster has not degraded it"
          runbook: docs/ALERTS.md#dlognodesick

      - alert: DlogNodeRelapses
        expr: max by (job) (increase(dlog_node_verdicts_total[1h])) > 2.5
        labels: { severity: warning }
        annotations:
          summary: "Nodes were degraded three times or more within an hour"
          runbook: docs/ALERTS.md#dlognoderelapses

      - alert: DlogOpenFiles
        expr: process_open_fds{job="dlog"} / process_max_fds{job="dlog"} > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open-file limit"
          runbook: docs/ALERTS.md#dlogopenfiles

      - alert: DlogClockWrong
        expr: dlog_clock_error_seconds != 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}"
          runbook: docs/ALERTS.md#dlogclockwrong

  - name: dlog-partitions
    rules:
      - alert: DlogNoLeader
        expr: max by (job) (dlog_leaderless_partitions) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partition(s) have no leader"
          runbook: docs/ALERTS.md#dlognoleader

      - alert: DlogUnderMinIsr
        expr: dlog_under_min_isr_partitions > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partition(s) led by {{ $labels.instance }} are below min.insync.replicas and reject acks=all writes"
          runbook: docs/ALERTS.md#dlogunderminisr

      - alert: DlogUnderReplicated
        expr: dlog_under_replicated_partitions > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partition(s) led by {{ $labels.instance }} are under-replicated"
          runbook: docs/ALERTS.md#dlogunderreplicated

      - alert: DlogLogOffline
        expr: dlog_offline_partitions > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partition(s) on {{ $labels.instance }} are offline"
          runbook: docs/ALERTS.md#dloglogoffline

      - alert: DlogRecordsMayBeMissing
        expr: dlog_recovery_cut_partitions > 0
        labels: { severity: critical }
        annotations:
          summary: "Recovery on {{ $labels.instance }} truncated valid records from {{ $value }} damaged log(s)"
          runbook: docs/ALERTS.md#dlogrecordsmaybemissing

  - name: dlog-disks
    rules:
      - alert: DlogDamageNotRepaired
        expr: dlog_damaged_partitions > 0
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} damaged partition(s) on {{ $labels.instance }} are not repaired"
          runbook: docs/ALERTS.md#dlogdamagenotrepaired

      - alert: DlogDiskFault
        expr: dlog_recent_disk_faults > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} had a storage fault: {{ $labels.cause }}"
          runbook: docs/ALERTS.md#dlogdiskfault

      - alert: DlogDiskFillsUp
        expr: dlog_disk_used_ratio and dlog_disk_level >= 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          runbook: docs/ALERTS.md#dlogdiskfillsup

      - alert: DlogDiskFull
        expr: dlog_disk_used_ratio and dlog_disk_level >= 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full: producers are throttled"
          runbook: docs/ALERTS.md#dlogdiskfull

      - alert: DlogFlushesSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(dlog_flush_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 flush latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          runbook: docs/ALERTS.md#dlogflushesslow

      - alert: DlogFlushFailed
        expr: increase(dlog_flush_failures_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "A flush failed on {{ $labels.instance }}: check its disk"
          runbook: docs/ALERTS.md#dlogflushfailed

      - alert: DlogJournalDamaged
        expr: dlog_journal_damaged > 0
        labels: { severity: critical }
        annotations:
          summary: "The journal of {{ $labels.instance }} was damaged: acknowledged records may be missing"
          runbook: docs/ALERTS.md#dlogjournaldamaged

      - alert: DlogJournalFailed
        expr: dlog_journal_failed > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its journal: check its disk, and restart it"
          runbook: docs/ALERTS.md#dlogjournalfailed

      - alert: DlogJournalFull
        expr: increase(dlog_journal_bypassed_flushes_total[5m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The journal of {{ $labels.instance }} is full: producers are slower"
          runbook: docs/ALERTS.md#dlogjournalfull

      - alert: DlogDamageFound
        expr: increase(dlog_checksum_errors_total{source="disk"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} returned corrupt data"
          runbook: docs/ALERTS.md#dlogdamagefound

      - alert: DlogRelaxedFlush
        expr: max by (job, topic, policy) (dlog_relaxed_flush_info) > 0
        labels: { severity: info }
        annotations:
          summary: "Records of {{ $labels.topic }} are acknowledged before they are on the disk ({{ $labels.policy }})"
          runbook: docs/ALERTS.md#dlogrelaxedflush

  - name: dlog-clients
    rules:
      - alert: DlogRequestsSlow
        expr: >
          histogram_quantile(0.99, sum by (job, instance, api, le)
          (rate(dlog_request_seconds_bucket{api=~"Produce|Fetch"}[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 latency of {{ $labels.api }} is {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          runbook: docs/ALERTS.md#dlogrequestsslow

      - alert: DlogRequestsFail
        expr: >
          sum by (job, instance, api, error) (rate(dlog_request_errors_total{error=~"UnknownServerError|KafkaStorageError|CorruptMessage|NotEnoughReplicas|NotEnoughReplicasAfterAppend|RequestTimedOut"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.api }} requests to {{ $labels.instance }} fail with {{ $labels.error }}"
          runbook: docs/ALERTS.md#dlogrequestsfail

      - alert: DlogGroupFallsBehind
        expr: max by (job, group) (dlog_group_lag_seconds > 300 and deriv(dlog_group_lag_seconds[10m]) > 0)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind, and its lag is growing"
          runbook: docs/ALERTS.md#dloggroupfallsbehind

      - alert: DlogGroupsOmitted
        # The job dlog-partitions scrapes the groups that /metrics omits.
        expr: >-
          dlog_groups_without_lag > 0 or dlog_queue_omitted_groups > 0
          or (dlog_groups_omitted > 0 unless on (instance) up{job="dlog-partitions"} == 1)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The metrics of {{ $labels.instance }} omit {{ $value }} groups, whose alerts cannot fire"
          runbook: docs/ALERTS.md#dloggroupsomitted

      - alert: DlogQueueRecordIsOld
        expr: max by (job, group) (dlog_queue_oldest_unfinished_seconds) > 3600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} has not finished a record that is {{ $value | humanizeDuration }} old"
          runbook: docs/ALERTS.md#dlogqueuerecordisold

      - alert: DlogQueueWindowFull
        # A group with a backlog also fills its window, but many of its records are then locked or ready.
        expr: >-
          sum by (job, group) (dlog_queue_full_windows and dlog_queue_locked_records * 100 < dlog_queue_unfinished_records
          unless dlog_queue_ready_records * 100 >= dlog_queue_unfinished_records) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Later records of group {{ $labels.group }} wait, because its window is full"
          runbook: docs/ALERTS.md#dlogqueuewindowfull

      - alert: DlogQueueLosesRecords
        expr: sum by (job, group) (increase(dlog_queue_lost_records_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Records were deleted before group {{ $labels.group }} had finished them"
          runbook: docs/ALERTS.md#dlogqueuelosesrecords

      - alert: DlogDeadLettersFail
        expr: sum by (job, group) (dlog_queue_failing_letters) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} dead letters of group {{ $labels.group }} cannot be written"
          runbook: docs/ALERTS.md#dlogdeadlettersfail

      - alert: DlogProbeFails
        # Most probes must fail for minutes, so that a disk that stalls for a few seconds does not page anyone.
        expr: increase(dlog_probe_failures_total[3m]) > increase(dlog_probe_seconds_count[3m])
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot produce and fetch its probe record"
          runbook: docs/ALERTS.md#dlogprobefails

  - name: dlog-security
    rules:
      - alert: DlogCertificateExpires
        expr: dlog_certificate_expiry_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} for {{ $labels.port }} expires in {{ $value | humanizeDuration }}"
          runbook: docs/ALERTS.md#dlogcertificateexpires

      - alert: DlogCertificatesRefused
        expr: dlog_certificates_refused > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not use its new certificate for {{ $labels.port }}"
          runbook: docs/ALERTS.md#dlogcertificatesrefused

      - alert: DlogLoginsFail
        expr: increase(dlog_login_failures_total[5m]) > 50
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} authentication attempts failed on {{ $labels.instance }} in five minutes"
          runbook: docs/ALERTS.md#dlogloginsfail

  - name: dlog-backups
    rules:
      - alert: DlogCopiesBehind
        expr: dlog_remote_lag_seconds > 300
        labels: { severity: critical }
        annotations:
          summary: "Uploads from {{ $labels.instance }} to object storage are {{ $value | humanizeDuration }} behind"
          runbook: docs/ALERTS.md#dlogcopiesbehind

      - alert: DlogStoreFails
        expr: |
          sum by (job, instance) (rate(dlog_remote_failed_requests_total[10m]))
            > 0.1 * sum by (job, instance) (rate(dlog_remote_requests_total[10m]))
          or max by (job, instance) (dlog_remote_problems) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Requests of {{ $labels.instance }} to object storage fail"
          runbook: docs/ALERTS.md#dlogstorefails

      - alert: DlogBackupOld
        expr: dlog_backup_age_seconds > 1.5 * dlog_backup_interval_seconds
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The newest backup is {{ $value | humanizeDuration }} old"
          runbook: docs/ALERTS.md#dlogbackupold

      - alert: DlogCopiesOff
        expr: dlog_remote_enabled == 0 and on (job) max by (job) (dlog_remote_enabled) == 1
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not upload to object storage, although other nodes do"
          runbook: docs/ALERTS.md#dlogcopiesoff

  - name: dlog-tiered-storage
    rules:
      - alert: DlogTieredHalted
        expr: dlog_tiered_halted_partitions > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} halted partitions"
          runbook: docs/ALERTS.md#dlogtieredhalted

      - alert: DlogTieredSegmentsLost
        expr: dlog_tiered_lost_segments > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has lost {{ $value }} segments with offloaded records"
          runbook: docs/ALERTS.md#dlogtieredsegmentslost

      - alert: DlogTieredOverdue
        expr: dlog_tiered_overdue_bytes > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot offload {{ $value | humanize1024 }}B"
          runbook: docs/ALERTS.md#dlogtieredoverdue

  - name: dlog-mirrors
    rules:
      - alert: DlogMirrorBehind
        expr: max by (job, mirror) (dlog_mirror_lag_seconds) > 300
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind"
          runbook: docs/ALERTS.md#dlogmirrorbehind

      - alert: DlogMirrorStopped
        expr: max by (job, mirror) (dlog_mirror_stopped_partitions) > 0
        labels: { severity: critical }
        annotations:
          summary: "The mirror {{ $labels.mirror }} has {{ $value }} stopped partitions"
          runbook: docs/ALERTS.md#dlogmirrorstopped

      - alert: DlogMirrorLateRecords
        expr: max by (job, mirror) (dlog_mirror_late_records) > 0
        labels: { severity: critical }
        annotations:
          summary: "The source of the mirror {{ $labels.mirror }} received {{ $value }} records after the cut-over"
          runbook: docs/ALERTS.md#dlogmirrorlaterecords
