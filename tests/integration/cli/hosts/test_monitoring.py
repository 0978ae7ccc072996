"""Tests that promtool accepts the bundled alert rules, and that each rule fires only for its fault."""

from __future__ import annotations

import json
import subprocess

import pytest
import yaml

from tests.support.metrics.endpoint import PROMTOOL

POD = 'namespace="shop",pod="web"'
CLAIM = '{namespace="shop",persistentvolumeclaim="data"}'
FSYNC = "orchestr8_fsync_seconds_bucket"
STATE, BACKUP_AGE = "orchestr8_volume_backup_state", f"orchestr8_volume_backup_age_seconds{CLAIM}"
UNAVAILABLE = f'orchestr8_volume_unavailable{CLAIM[:-1]},node="w1",reason="VolumeNodeDown",restore_to="w2"}}'
REPLICATION = f"orchestr8_volume_replication_state{CLAIM[:-1]}"
# alert -> series -> (values when healthy, values during the fault)
CASES = {
    "Orchestr8MasterDown": {'up{job="apiserver",instance="m1"}': ("1x30", "0x30")},
    "Orchestr8NoQuorum": {
        'orchestr8_has_quorum{instance="m1"}': ("0x30", "0x30"),
        'orchestr8_has_quorum{instance="m2"}': ("1x30", "0x30"),
    },
    "Orchestr8StateDiffers": {"orchestr8_state_digest_mismatch": ("0x30", "1x30")},
    "Orchestr8Failure": {
        f'orchestr8_problem{{severity="failure",reason="MasterAway",hurts="master m3",instance="{name}"}}': ("", "1x30")
        for name in ("m1", "m2")
    },
    "Orchestr8BackupsFail": {"orchestr8_backup_age_seconds": ("80000x30", "100000x30")},
    "Orchestr8SlowDisk": {
        f'{FSYNC}{{le="0.05"}}': ("0+60x30", "0+30x30"),
        f'{FSYNC}{{le="0.5"}}': ("0+60x30", "0+60x30"),
        f'{FSYNC}{{le="+Inf"}}': ("0+60x30", "0+60x30"),
    },
    "Orchestr8CertificateEnds": {'orchestr8_problem{reason="CAEnds",severity="warning",hurts="cluster"}': ("", "1x30")},
    "KubeAPIErrorsHigh": {
        'apiserver_request_total{code="200"}': ("0+100x30", "0+100x30"),
        'apiserver_request_total{code="503"}': ("0+1x30", "0+20x30"),
    },
    # The leader changes in the last few minutes.
    "KubeNodeNotReady": {
        'kube_node_status_condition{node="w1",condition="Ready",status="true",instance="m1"}': ("1x30", "0x27 stale"),
        'kube_node_status_condition{node="w1",condition="Ready",status="true",instance="m2"}': ("", "_x28 0x2"),
    },
    "KubeNodePressure": {
        'kube_node_status_condition{node="w1",condition="DiskPressure",status="true"}': ("0x30", "1x30")
    },
    "KubePodCrashLooping": {
        f'kube_pod_container_status_waiting_reason{{{POD},reason="CrashLoopBackOff"}}': ("1x5 stale", "1 1 stale " * 11)
    },
    "KubePodNotReady": {
        f'kube_pod_status_phase{{{POD},phase="Running"}}': ("1x30", "1x30"),
        f'kube_pod_status_ready{{{POD},condition="true"}}': ("1x30", "0x30"),
    },
    "KubeDeploymentRolloutStuck": {
        'kube_deployment_status_condition{deployment="web",condition="Progressing",status="false"}': ("0x30", "1x30")
    },
    "KubeJobFailed": {'kube_job_failed{job_name="once",condition="true"}': ("0x30", "1x30")},
    "KubePersistentVolumeFillingUp": {
        f"kubelet_volume_stats_available_bytes{CLAIM}": ("50x30", "10x30"),
        f"kubelet_volume_stats_capacity_bytes{CLAIM}": ("100x30", "100x30"),
    },
    "Orchestr8VolumeBackupsFail": {
        f'{STATE}{{persistentvolumeclaim="c{number}",state="{state}"}}': values
        for number in range(200)
        for state, values in (("OptedOut", ("1x30", "")), ("Failed", ("", "1x30")))
    },
    "Orchestr8NoBackupTarget": {f'{STATE}{{state="NoTarget"}}': ("1x5 stale", "1x30")},
    "Orchestr8VolumeNeedsRestore": {UNAVAILABLE: ("1x30", "1x30"), BACKUP_AGE: ("", "10800x30")},
    "Orchestr8VolumeLostWithoutBackup": {UNAVAILABLE: ("1x30", "1x30"), BACKUP_AGE: ("10800x30", "")},
    "Orchestr8VolumeRestorePending": {
        'orchestr8_volume_unavailable{reason="VolumeRestorePending"}': ("1x5 stale", "1x30")
    },
    "Orchestr8VolumeFailoverAtRisk": {
        'orchestr8_volume_failover_at_risk{namespace="shop",persistentvolumeclaim="data"}': ("1x5 0x25", "1x30")
    },
    # The state changes shortly before the end, which must not restart the alert's timer.
    "Orchestr8VolumeUnprotected": {
        f'{REPLICATION},state="Protected"}}': ("_x6 1x24", ""),
        f'{REPLICATION},state="Degraded"}}': ("1x5 stale", "1x24 stale"),
        f'{REPLICATION},state="Rebuilding"}}': ("", "_x25 1x5"),
    },
    "Orchestr8VolumeWaiting": {
        f'{REPLICATION},state="Degraded"}}': ("1x30", ""),
        f'{REPLICATION},state="Waiting"}}': ("", "1x30"),
    },
}
RESTORE_ALERT = {
    "exp_labels": {
        "namespace": "shop",
        "persistentvolumeclaim": "data",
        "node": "w1",
        "reason": "VolumeNodeDown",
        "restore_to": "w2",
        "severity": "critical",
    },
    "exp_annotations": {
        "summary": "The data of claim shop/data is on a dead node, w1. Its backup is 3h 0m 0s old.",
        "remedy": "orchestr8 node restore w1",
    },
}


def case(alert, series, *, fires):
    firing = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if fires else []
    query = f'count by (alertname) (ALERTS{{alertname="{alert}",alertstate="firing"}})'
    return {
        "interval": "1m",
        "input_series": [
            {"series": name, "values": both[fires].strip()} for name, both in series.items() if both[fires]
        ],
        "promql_expr_test": [{"expr": query, "eval_time": "30m", "exp_samples": firing}],
    }


@pytest.mark.program("promtool", "ran its main job", "validates the alert rules and makes each one fire")
def test_each_rule_fires_once_for_its_fault_and_not_without_it(cli, tmp_path):
    rules = cli.ok("monitoring rules")
    assert [rule["alert"] for group in yaml.safe_load(rules)["groups"] for rule in group["rules"]] == list(CASES)
    assert len(CASES) == 23
    (tmp_path / "rules.yaml").write_text(rules)
    tests = [case(alert, series, fires=fires) for alert, series in CASES.items() for fires in (False, True)]
    name = "Orchestr8VolumeNeedsRestore"
    wording = [{"alertname": name, "eval_time": "30m", "exp_alerts": [RESTORE_ALERT]}]
    tests.append({**case(name, CASES[name], fires=True), "alert_rule_test": wording})
    (tmp_path / "tests.yaml").write_text(json.dumps({"rule_files": ["rules.yaml"], "tests": tests}))
    for words in (("check", "rules", "rules.yaml"), ("test", "rules", "tests.yaml")):
        done = subprocess.run([PROMTOOL, *words], cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
