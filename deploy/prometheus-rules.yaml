# Prometheus alerting rules: list this file under `rule_files`, and scrape `/metrics` of every node in a job called `covey`. Where authentication
# is on, Prometheus needs a token of the role `viewer`. The thresholds are starting points. To scrape several clusters, give the
# targets of each a different `cluster` or `namespace` label.
groups:
  - name: covey
    rules:
      - alert: CoveyNodeDown
        expr: up{job="covey"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is unreachable"
      - alert: CoveyGroupWithoutLeader
        expr: count by (cluster, namespace, job, group) (covey_raft_group_role) unless on (cluster, namespace, job, group) covey_raft_group_role{role="leader"}
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Group {{ $labels.group }} has no leader, so it cannot accept writes"
      - alert: CoveyGroupLacksVoters
        # The replication factor is 3 here.
        expr: count by (cluster, namespace, job, group) (covey_raft_group_role{role=~"leader|follower|candidate"}) < 3
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} has {{ $value }} running voters"
      - alert: CoveyReplicaStopped
        expr: covey_raft_group_role{role="stopped"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A fault has stopped the replica of {{ $labels.group }} on {{ $labels.instance }}"
      - alert: CoveyReplicaBehind
        expr: max by (cluster, namespace, job, group) (covey_raft_group_committed_index) - on (cluster, namespace, job, group) group_right () covey_raft_group_applied_index > 20000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind in {{ $labels.group }}"
      - alert: CoveyClockWrong
        expr: covey_clock_doubted == 1 or abs(covey_clock_ahead_seconds) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the others; past --max-clock-skew the node rejects writes"
      - alert: CoveyReplicasDiffer
        # The series stays until that node restarts.
        expr: covey_verify_differences_total > 0
        labels: {severity: critical}
        annotations:
          summary: "Replicas of {{ $labels.group }} are divergent or corrupt: see `covey verify`"
      - alert: CoveyArtifactsLost
        expr: sum by (cluster, namespace, job) (covey_artifact_lost_files) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} artifacts have no reachable copy: `covey verify` lists them"
      - alert: CoveyArtifactsUnderReplicated
        expr: sum by (cluster, namespace, job) (covey_artifact_missing_copies) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} artifact copies are missing: `covey verify` names the nodes"
      - alert: CoveyNotVerified
        # Three times --verify-every. An offline node is enough to trigger this alert.
        expr: time() - max by (cluster, namespace, job, group) (covey_verify_last_equal_timestamp_seconds) > 3 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The replicas of {{ $labels.group }} were last verified as consistent {{ $value | humanizeDuration }} ago"
      - alert: CoveyDiskFull
        expr: covey_disk_full == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full: it rejects new data until space is freed"
      - alert: CoveyDiskTight
        expr: 1 - covey_disk_free_bytes / covey_disk_bytes > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is used"
      - alert: CoveyDiskSlow
        expr: histogram_quantile(0.99, sum by (cluster, namespace, job, instance, le) (rate(covey_raftdb_sync_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "p99 fsync latency is {{ $value | humanizeDuration }} on {{ $labels.instance }}"
      - alert: CoveyBusy
        expr: sum by (cluster, namespace, job, instance) (rate(covey_requests_total{code="ResourceExhausted"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects {{ $value | humanize }} requests per second due to overload"
      - alert: CoveyLoadShed
        # It includes predictions that got a fallback. The short window keeps a single burst from firing it.
        expr: sum by (cluster, namespace, job, instance, class, deployment) (rate(covey_shed_requests_total[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sheds {{ $value | humanize }} {{ $labels.class }} requests per second{{ with $labels.deployment }} of {{ . }}{{ end }}: see `covey doctor`"
      - alert: CoveyRequestsFail
        expr: sum by (cluster, namespace, job, instance) (rate(covey_requests_total{code=~"Unavailable|DeadlineExceeded|DataLoss|Internal"}[5m])) > 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize }} requests per second fail on {{ $labels.instance }}"
      - alert: CoveyCertificateEnds
        # A node without a certificate shows 0.
        expr: (covey_certificate_end_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: CoveyPredictionsRefused
        expr: rate(covey_predictions_refused_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects predictions of {{ $labels.deployment }} due to overload: add replicas or nodes"
      - alert: CoveyPredictionsFail
        expr: rate(covey_predictions_failed_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Predictions of {{ $labels.deployment }} fail or time out on {{ $labels.instance }}"
      - alert: CoveyModelFails
        expr: increase(covey_replica_restarts_total[15m]) > 3 or increase(covey_model_faults_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "A model fails repeatedly on {{ $labels.instance }}: see `covey deploy show`"
      - alert: CoveyDriftLosesRows
        expr: rate(covey_drift_uncounted_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Drift monitoring of {{ $labels.deployment }} drops rows on {{ $labels.instance }}"
  # The control group's leader exports these gauges. Aggregating them keeps an alert's labels when leadership moves.
  - name: covey-signals
    rules:
      - alert: CoveyFenced
        expr: max by (cluster, namespace, job) (covey_cluster_fenced) == 1
        labels: {severity: critical}
        annotations:
          summary: "The cluster is fenced and rejects writes"
      - alert: CoveyDrift
        expr: max by (cluster, namespace, job, deployment) (covey_drift_detected) == 1
        labels: {severity: warning}
        annotations:
          summary: "The data of {{ $labels.deployment }} has drifted"
      - alert: CoveySourceUnhealthy
        expr: max by (cluster, namespace, job, source, state) (covey_source_state{state!="running"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Source {{ $labels.source }} is {{ $labels.state }}: see `covey source show`"
      - alert: CoveyDeadLettersGrow
        expr: delta(max by (cluster, namespace, job, view) (covey_dead_letters)[15m:1m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "View {{ $labels.view }} has new dead letters: see `covey feature dead-letters`"
      - alert: CoveyRolledBack
        expr: max by (cluster, namespace, job, deployment) (covey_recent_rollbacks) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.deployment }} was rolled back in the last day: see `covey deploy show`"
      - alert: CoveyJobsFailed
        expr: max by (cluster, namespace, job, kind) (covey_recent_failed_jobs) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} {{ $labels.kind }} jobs failed in the last day"
      - alert: CoveyPipelineFailed
        expr: max by (cluster, namespace, job, pipeline) (covey_pipeline_failed) == 1
        labels: {severity: warning}
        annotations:
          summary: "The last run of pipeline {{ $labels.pipeline }} failed"
      - alert: CoveyBackupOld
        expr: max by (cluster, namespace, job) (covey_backup_age_seconds) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The newest backup is {{ $value | humanizeDuration }} old"
      - alert: CoveyBackupFailed
        expr: max by (cluster, namespace, job, schedule) (covey_backup_failed) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The last attempt of backup schedule {{ $labels.schedule }} failed"
      - alert: CoveyBackupOverdue
        expr: max by (cluster, namespace, job, schedule) (covey_backup_overdue) > 0
        labels: {severity: warning}
        annotations:
          summary: "A backup of schedule {{ $labels.schedule }} is overdue"
      - alert: CoveyMirrorBehind
        expr: max by (cluster, namespace, job) (covey_mirror_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror is {{ $value | humanizeDuration }} behind"
      - alert: CoveySignalUnavailable
        expr: max by (cluster, namespace, job, signal) (covey_signal_up) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The signal {{ $labels.signal }} cannot be measured, so its alerts cannot fire"
