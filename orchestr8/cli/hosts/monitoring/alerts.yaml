# The Prometheus alert rules that `orchestr8 monitoring rules` prints.
#
# Every master reports the same problems, and object metrics move with the leadership. Those rules therefore drop the
# `instance` label. Otherwise one fault would fire three alerts, and an election would reset the alert's timer.
groups:
  - name: orchestr8-cluster
    rules:
      - alert: Orchestr8MasterDown
        expr: up{job="apiserver"} == 0 or absent(up{job="apiserver"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape master {{ $labels.instance }}.
          remedy: orchestr8 master list

      - alert: Orchestr8NoQuorum
        expr: max(orchestr8_has_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The masters have no quorum, so the cluster cannot be changed.
          remedy: orchestr8 status

      - alert: Orchestr8StateDiffers
        expr: max(orchestr8_state_digest_mismatch) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: The masters' copies of the cluster state differ.
          remedy: orchestr8 status

      # The excluded reasons have their own rules.
      - alert: Orchestr8Failure
        expr: >-
          max by (reason, hurts) (orchestr8_problem{severity="failure",
          reason!~"NoQuorum|StateDiffers|NodeNotReady|VolumeNodeDown|VolumeDataMissing|VolumeWaiting"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The cluster or an application is failing: {{ $labels.reason }} affects {{ $labels.hurts }}.'
          remedy: orchestr8 status

      - alert: Orchestr8BackupsFail
        expr: orchestr8_backup_failing > 0 or orchestr8_backup_age_seconds > 26 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Backups of the cluster state on master {{ $labels.instance }} are failing or older than 26 hours.
          remedy: orchestr8 backup create

      - alert: Orchestr8SlowDisk
        expr: histogram_quantile(0.99, rate(orchestr8_fsync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of master {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync a write.
          remedy: orchestr8 doctor --all

      - alert: Orchestr8CertificateEnds
        expr: max by (namespace, hurts) (orchestr8_problem{severity="warning", reason=~"CAEnds|.*CertificateEnds"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.hurts }} expires soon.
          remedy: orchestr8 status

      - alert: KubeAPIErrorsHigh
        expr: sum(rate(apiserver_request_total{code=~"5.."}[5m])) / sum(rate(apiserver_request_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value | humanizePercentage }} of API requests are failing.'
          remedy: journalctl -u orchestr8-master

      - alert: KubeNodeNotReady
        expr: max by (node) (kube_node_status_condition{condition="Ready", status="true"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.node }} is not ready.
          remedy: orchestr8 describe node {{ $labels.node }}

      - alert: KubeNodePressure
        expr: max by (node, condition) (kube_node_status_condition{condition=~".*Pressure", status="true"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} is under {{ $labels.condition }}.
          remedy: orchestr8 describe node {{ $labels.node }}

  - name: orchestr8-applications
    rules:
      - alert: KubePodCrashLooping
        expr: >-
          max by (namespace, pod, container)
          (max_over_time(kube_pod_container_status_waiting_reason{reason="CrashLoopBackOff"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Container {{ $labels.container }} of pod {{ $labels.namespace }}/{{ $labels.pod }} keeps crashing.
          remedy: orchestr8 logs {{ $labels.pod }} -n {{ $labels.namespace }} -c {{ $labels.container }} --previous

      - alert: KubePodNotReady
        expr: >-
          max by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Running|Unknown"}) == 1 unless on (namespace,
          pod) kube_pod_status_ready{condition="true"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Pod {{ $labels.namespace }}/{{ $labels.pod }} is not ready.
          remedy: orchestr8 why {{ $labels.pod }} -n {{ $labels.namespace }}

      - alert: KubeDeploymentRolloutStuck
        expr: >-
          max by (namespace, deployment) (kube_deployment_status_condition{condition="Progressing", status="false"}) ==
          1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The rollout of deployment {{ $labels.namespace }}/{{ $labels.deployment }} is stuck.
          remedy: orchestr8 why deployment/{{ $labels.deployment }} -n {{ $labels.namespace }}

      - alert: KubeJobFailed
        expr: max by (namespace, job_name) (kube_job_failed{condition="true"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed.
          remedy: orchestr8 describe job/{{ $labels.job_name }} -n {{ $labels.namespace }}

      - alert: KubePersistentVolumeFillingUp
        expr: >-
          min by (namespace, persistentvolumeclaim) (kubelet_volume_stats_available_bytes /
          kubelet_volume_stats_capacity_bytes) < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has {{ $value | humanizePercentage }}
            free.
          remedy: orchestr8 volume list

  # One fault can affect hundreds of volumes, so these rules count the claims or limit their number.
  - name: orchestr8-volumes
    rules:
      - alert: Orchestr8VolumeBackupsFail
        expr: >-
          count by (state) (max by (namespace, persistentvolumeclaim, state)
          (orchestr8_volume_backup_state{state=~"Missing|Old|TargetUnreachable|Failed|VerificationFailed|FilesChanged"}))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Volumes whose backup is in state {{ $labels.state }}: {{ $value }}.'
          remedy: orchestr8 status

      - alert: Orchestr8NoBackupTarget
        expr: count(max by (namespace, persistentvolumeclaim) (orchestr8_volume_backup_state{state="NoTarget"}))
        for: 15m
        labels: {severity: info}
        annotations:
          summary: 'Volumes that are not backed up because the cluster has no backup target: {{ $value }}.'
          remedy: orchestr8 backup target set --help

      - alert: Orchestr8VolumeNeedsRestore
        expr: >-
          topk(10, max by (namespace, persistentvolumeclaim, node, reason, restore_to)
          (orchestr8_volume_unavailable{reason=~"VolumeNodeDown|VolumeDataMissing"}) * on (namespace,
          persistentvolumeclaim) group_left () max by (namespace, persistentvolumeclaim)
          (orchestr8_volume_backup_age_seconds))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            The data of claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is {{ if eq $labels.reason
            "VolumeNodeDown" }}on a dead node,{{ else }}missing from node{{ end }} {{ $labels.node }}. Its backup is {{
            $value | humanizeDuration }} old.
          remedy: >-
            {{ if eq $labels.reason "VolumeNodeDown" -}}

            orchestr8 node restore {{ $labels.node }}

            {{- else -}}

            orchestr8 volume restore {{ $labels.persistentvolumeclaim }} -n {{ $labels.namespace }} --from latest --to
            {{ or $labels.restore_to "NODE" }}

            {{- end }}

      - alert: Orchestr8VolumeLostWithoutBackup
        expr: >-
          count by (node) (max by (namespace, persistentvolumeclaim, node, reason, restore_to)
          (orchestr8_volume_unavailable{reason=~"VolumeNodeDown|VolumeDataMissing"}) unless on (namespace,
          persistentvolumeclaim) max by (namespace, persistentvolumeclaim) (orchestr8_volume_backup_age_seconds))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Unavailable volumes without a backup on node {{ $labels.node }}: {{ $value }}. The node and its disk must
            come back. Keep the claims.
          remedy: orchestr8 status

      - alert: Orchestr8VolumeRestorePending
        expr: >-
          count(max by (namespace, persistentvolumeclaim) (orchestr8_volume_unavailable{reason="VolumeRestorePending"}))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Volumes that are still waiting to be restored from the backup target: {{ $value }}.'
          remedy: orchestr8 status

      - alert: Orchestr8VolumeFailoverAtRisk
        expr: count(max by (namespace, persistentvolumeclaim) (orchestr8_volume_failover_at_risk) == 1)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Protected volumes whose pods could stay down after the loss of a host: {{ $value }}.'
          remedy: orchestr8 status

      - alert: Orchestr8VolumeUnprotected
        expr: >-
          count(max by (namespace, persistentvolumeclaim)
          (orchestr8_volume_replication_state{state=~"Creating|Degraded|Rebuilding"}))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Replicated volumes that would not survive the loss of a node: {{ $value }}.'
          remedy: orchestr8 status

      - alert: Orchestr8VolumeWaiting
        expr: topk(10, max by (namespace, persistentvolumeclaim) (orchestr8_volume_replication_state{state="Waiting"}))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has no current copy that can be used.
          remedy: orchestr8 why pvc/{{ $labels.persistentvolumeclaim }} -n {{ $labels.namespace }}
