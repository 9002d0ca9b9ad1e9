# Prometheus alert rules. They expect the target labels `namespace` and `conveyor_cluster`.
groups:
  - name: conveyor
    rules:
      - alert: ConveyorProcessDown
        expr: up{conveyor_cluster!=""} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} of {{ $labels.namespace }}/{{ $labels.conveyor_cluster }} does not answer. See kubectl describe etlc."
      - alert: ConveyorNoLeader
        expr: max by (namespace, conveyor_cluster) (up{conveyor_cluster!=""})
          unless max by (namespace, conveyor_cluster) (conveyor_raft_leader) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.conveyor_cluster }} has no leader, so nothing commits. See kubectl describe etlc."
      - alert: ConveyorPipelineFailed
        expr: max by (namespace, conveyor_cluster, pipeline) (conveyor_pipeline_phase{phase="failed"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.pipeline }} has failed. See kubectl describe etlp."
      - alert: ConveyorPipelineNotRunning
        expr: max by (namespace, conveyor_cluster, pipeline) (conveyor_pipeline_phase{phase=~"pending|degraded"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pipeline }} is pending or degraded. See kubectl describe etlp."
      - alert: ConveyorCheckpointsFailing
        expr: sum by (namespace, conveyor_cluster, pipeline) (increase(conveyor_epochs_failed_total{sidecar=""}[15m])) > 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Checkpoints of {{ $labels.pipeline }} are aborted repeatedly. Check its sinks and the store."
      - alert: ConveyorExternalSystemDown
        expr: max by (namespace, conveyor_cluster, pipeline) (conveyor_waits_seconds) > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pipeline }} has waited for an external system for five minutes. See conveyorctl describe."
      - alert: ConveyorCertificateExpires
        expr: min by (namespace, conveyor_cluster) (conveyor_certificate_expiry_seconds) < 14 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A certificate expires within 14 days. Renew it."
      - alert: ConveyorDeadLetters
        expr: sum by (namespace, conveyor_cluster, pipeline) (rate(conveyor_dead_letters_total{sidecar=""}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Rows of {{ $labels.pipeline }} keep failing. See its dead letters in the dashboard."
      - alert: ConveyorBacklogGrowing
        expr: sum by (namespace, conveyor_cluster, pipeline) (delta(conveyor_source_backlog_records[10m])) > 1000
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pipeline }} has been falling behind for half an hour. See its bottleneck in the dashboard."
