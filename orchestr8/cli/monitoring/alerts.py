"""The Prometheus alert rules. Pure.

Every master reports the same problems, and object metrics move with the leadership. Those rules therefore drop the
``instance`` label. Otherwise one fault would fire three alerts, and an election would reset the alert's timer.
"""

from __future__ import annotations

from typing import Any

_CRITICAL, _WARNING = "critical", "warning"
_WITH_OWN_RULE = "NoQuorum|StateDiffers|NodeNotReady|VolumeNodeDown|VolumeDataMissing|VolumeWaiting"
_POD = "{{ $labels.pod }} -n {{ $labels.namespace }}"
_CLAIM = "namespace, persistentvolumeclaim"
_BACKUP_AGE = f"max by ({_CLAIM}) (orchestr8_volume_backup_age_seconds)"
_LOST_DATA = (
    f"max by ({_CLAIM}, node, reason, restore_to)"
    ' (orchestr8_volume_unavailable{reason=~"VolumeNodeDown|VolumeDataMissing"})'
)


def _rule(name: str, expression: str, duration: str, severity: str, summary: str, remedy: str) -> dict[str, Any]:
    annotations = {"summary": summary, "remedy": remedy}
    return {
        "alert": name,
        "expr": expression,
        "for": duration,
        "labels": {"severity": severity},
        "annotations": annotations,
    }


_CLUSTER_RULES = [
    _rule(
        "Orchestr8MasterDown",
        'up{job="apiserver"} == 0 or absent(up{job="apiserver"})',
        "5m",
        _CRITICAL,
        "Prometheus cannot scrape master {{ $labels.instance }}.",
        "orchestr8 master list",
    ),
    _rule(
        "Orchestr8NoQuorum",
        "max(orchestr8_has_quorum) == 0",
        "1m",
        _CRITICAL,
        "The masters have no quorum, so the cluster cannot be changed.",
        "orchestr8 status",
    ),
    _rule(
        "Orchestr8StateDiffers",
        "max(orchestr8_state_digest_mismatch) > 0",
        "0m",
        _CRITICAL,
        "The masters' copies of the cluster state differ.",
        "orchestr8 status",
    ),
    _rule(
        "Orchestr8Failure",
        f'max by (reason, hurts) (orchestr8_problem{{severity="failure", reason!~"{_WITH_OWN_RULE}"}})',
        "5m",
        _CRITICAL,
        "The cluster or an application is failing: {{ $labels.reason }} affects {{ $labels.hurts }}.",
        "orchestr8 status",
    ),
    _rule(
        "Orchestr8BackupsFail",
        "orchestr8_backup_failing > 0 or orchestr8_backup_age_seconds > 26 * 3600",
        "15m",
        _WARNING,
        "Backups of the cluster state on master {{ $labels.instance }} are failing or older than 26 hours.",
        "orchestr8 backup create",
    ),
    _rule(
        "Orchestr8SlowDisk",
        "histogram_quantile(0.99, rate(orchestr8_fsync_seconds_bucket[5m])) > 0.1",
        "10m",
        _WARNING,
        "The disk of master {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync a write.",
        "orchestr8 doctor --all",
    ),
    _rule(
        "Orchestr8CertificateEnds",
        'max by (namespace, hurts) (orchestr8_problem{severity="warning", reason=~"CAEnds|.*CertificateEnds"})',
        "15m",
        _WARNING,
        "A certificate of {{ $labels.hurts }} expires soon.",
        "orchestr8 status",
    ),
    _rule(
        "KubeAPIErrorsHigh",
        'sum(rate(apiserver_request_total{code=~"5.."}[5m])) / sum(rate(apiserver_request_total[5m])) > 0.05',
        "10m",
        _WARNING,
        "{{ $value | humanizePercentage }} of API requests are failing.",
        "journalctl -u orchestr8-master",
    ),
    _rule(
        "KubeNodeNotReady",
        'max by (node) (kube_node_status_condition{condition="Ready", status="true"}) == 0',
        "5m",
        _CRITICAL,
        "Node {{ $labels.node }} is not ready.",
        "orchestr8 describe node {{ $labels.node }}",
    ),
    _rule(
        "KubeNodePressure",
        'max by (node, condition) (kube_node_status_condition{condition=~".*Pressure", status="true"}) == 1',
        "10m",
        _WARNING,
        "Node {{ $labels.node }} is under {{ $labels.condition }}.",
        "orchestr8 describe node {{ $labels.node }}",
    ),
]
_APPLICATION_RULES = [
    _rule(
        "KubePodCrashLooping",
        "max by (namespace, pod, container)"
        ' (max_over_time(kube_pod_container_status_waiting_reason{reason="CrashLoopBackOff"}[5m])) > 0',
        "15m",
        _WARNING,
        "Container {{ $labels.container }} of pod {{ $labels.namespace }}/{{ $labels.pod }} keeps crashing.",
        f"orchestr8 logs {_POD} -c {{{{ $labels.container }}}} --previous",
    ),
    _rule(
        "KubePodNotReady",
        'max by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Running|Unknown"}) == 1'
        ' unless on (namespace, pod) kube_pod_status_ready{condition="true"} == 1',
        "15m",
        _WARNING,
        "Pod {{ $labels.namespace }}/{{ $labels.pod }} is not ready.",
        f"orchestr8 why {_POD}",
    ),
    _rule(
        "KubeDeploymentRolloutStuck",
        "max by (namespace, deployment)"
        ' (kube_deployment_status_condition{condition="Progressing", status="false"}) == 1',
        "5m",
        _WARNING,
        "The rollout of deployment {{ $labels.namespace }}/{{ $labels.deployment }} is stuck.",
        "orchestr8 why deployment/{{ $labels.deployment }} -n {{ $labels.namespace }}",
    ),
    _rule(
        "KubeJobFailed",
        'max by (namespace, job_name) (kube_job_failed{condition="true"}) == 1',
        "5m",
        _WARNING,
        "Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed.",
        "orchestr8 describe job/{{ $labels.job_name }} -n {{ $labels.namespace }}",
    ),
    _rule(
        "KubePersistentVolumeFillingUp",
        "min by (namespace, persistentvolumeclaim)"
        " (kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes) < 0.15",
        "10m",
        _WARNING,
        "Claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has {{ $value | humanizePercentage }} free.",
        "orchestr8 volume list",
    ),
]
# One fault can affect hundreds of volumes, so these rules count the claims or limit their number.
_VOLUME_RULES = [
    _rule(
        "Orchestr8VolumeBackupsFail",
        f"count by (state) (max by ({_CLAIM}, state)"
        ' (orchestr8_volume_backup_state{state=~"Missing|Old|Failed|VerificationFailed|FilesChanged"}))',
        "15m",
        _WARNING,
        "Volumes whose backup is in state {{ $labels.state }}: {{ $value }}.",
        "orchestr8 status",
    ),
    _rule(
        "Orchestr8NoBackupTarget",
        f'count(max by ({_CLAIM}) (orchestr8_volume_backup_state{{state="NoTarget"}}))',
        "15m",
        "info",
        "Volumes that are not backed up because the cluster has no backup target: {{ $value }}.",
        "orchestr8 backup target set --help",
    ),
    _rule(
        "Orchestr8VolumeNeedsRestore",
        f"topk(10, {_LOST_DATA} * on ({_CLAIM}) group_left () {_BACKUP_AGE})",
        "5m",
        _CRITICAL,
        "The data of claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} is"
        ' {{ if eq $labels.reason "VolumeNodeDown" }}on a dead node,{{ else }}missing from node{{ end }}'
        " {{ $labels.node }}. Its backup is {{ $value | humanizeDuration }} old.",
        "orchestr8 volume restore {{ $labels.persistentvolumeclaim }} -n {{ $labels.namespace }}"
        ' --from latest --to {{ or $labels.restore_to "NODE" }}',
    ),
    _rule(
        "Orchestr8VolumeLostWithoutBackup",
        f"count by (node) ({_LOST_DATA} unless on ({_CLAIM}) {_BACKUP_AGE})",
        "5m",
        _CRITICAL,
        "Unavailable volumes without a backup on node {{ $labels.node }}: {{ $value }}. The node and its disk must"
        " come back. Keep the claims.",
        "orchestr8 status",
    ),
    _rule(
        "Orchestr8VolumeRestorePending",
        f'count(max by ({_CLAIM}) (orchestr8_volume_unavailable{{reason="VolumeRestorePending"}}))',
        "15m",
        _WARNING,
        "Volumes that are still waiting to be restored from the backup target: {{ $value }}.",
        "orchestr8 status",
    ),
    _rule(
        "Orchestr8VolumeFailoverAtRisk",
        f"count(max by ({_CLAIM}) (orchestr8_volume_failover_at_risk) == 1)",
        "15m",
        _WARNING,
        "Protected volumes whose pods could stay down after the loss of a host: {{ $value }}.",
        "orchestr8 status",
    ),
    _rule(
        "Orchestr8VolumeUnprotected",
        f'count(max by ({_CLAIM}) (orchestr8_volume_replication_state{{state=~"Creating|Degraded|Rebuilding"}}))',
        "15m",
        _WARNING,
        "Replicated volumes that would not survive the loss of a node: {{ $value }}.",
        "orchestr8 status",
    ),
    _rule(
        "Orchestr8VolumeWaiting",
        f'topk(10, max by ({_CLAIM}) (orchestr8_volume_replication_state{{state="Waiting"}}))',
        "1m",
        _CRITICAL,
        "Claim {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has no current copy that can be used.",
        "orchestr8 why pvc/{{ $labels.persistentvolumeclaim }} -n {{ $labels.namespace }}",
    ),
]
RULES = {
    "groups": [
        {"name": "orchestr8-cluster", "rules": _CLUSTER_RULES},
        {"name": "orchestr8-applications", "rules": _APPLICATION_RULES},
        {"name": "orchestr8-volumes", "rules": _VOLUME_RULES},
    ]
}
