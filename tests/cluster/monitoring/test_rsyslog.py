"""Tests that rsyslog with mmkubernetes reads a pod's logs from /var/log/containers and looks up its labels."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import API_PORT, Cluster
from tests.cluster.monitoring.accounts import account
from tests.cluster.space import Object, Space

UNPACKED = Path(__file__).resolve().parents[3] / ".tmp" / "rsyslog" / "usr"
PERMISSIONS = {"apiGroups": [""], "resources": ["pods", "namespaces"], "verbs": ["get"]}
# rsyslog's built-in rules parse the pod, namespace and container from the file name.
CONFIGURATION = """\
global(workDirectory="{directory}")
module(load="imfile")
module(load="mmkubernetes" kubernetesurl="{url}" tls.cacert="{directory}/ca.crt" tokenfile="{directory}/token")
template(name="record" type="list") {{
    constant(value="{{\\"line\\": \\"") property(name="msg" format="json")
    constant(value="\\", \\"about\\": ") property(name="$!kubernetes") constant(value="}}\\n")
}}
input(type="imfile" file="/var/log/containers/*_{namespace}_*.log" tag="kubernetes" addmetadata="on" ruleset="pods")
ruleset(name="pods") {{
    action(type="mmkubernetes")
    action(type="omfile" file="{directory}/records" template="record")
}}
"""


@pytest.mark.program("rsyslog", "ran its main job", "as a process on a node: collects a pod's logs with its labels")
def test_collects_pod_logs_with_labels(cluster: Cluster, here: Space, tmp_path: Path) -> None:
    assert UNPACKED.exists(), "`make test-packages` unpacks it"
    (modules,) = UNPACKED.glob("lib/*/rsyslog")
    url, records = f"https://{cluster.masters[0].ip}:{API_PORT}", tmp_path / "records"
    (tmp_path / "conf").write_text(CONFIGURATION.format(directory=tmp_path, url=url, namespace=here.name))
    (tmp_path / "ca.crt").write_text(here.get("ConfigMap", "kube-root-ca.crt")["data"]["ca.crt"])
    records.touch()
    command = [str(UNPACKED / "sbin" / "rsyslogd"), "-n", "-iNONE", f"-f{tmp_path}/conf", f"-M{modules}"]

    def shop_records() -> list[Object]:
        whole_lines = records.read_text().split("\n")[:-1]
        return [record for record in map(json.loads, whole_lines) if record["about"]["pod_name"] == "shop"]

    with account(here, "rsyslog", PERMISSIONS):
        (tmp_path / "token").write_text(cluster.kubectl("create", "token", "rsyslog", "-n", here.name).strip())
        with cluster.lab["w1"].popen(command, env={"LD_LIBRARY_PATH": str(modules.parent)}) as agent:
            try:
                found = until("both lines are collected", shop_records, holds=lambda both: len(both) >= 2, seconds=60)
            finally:
                agent.kill()
    without_times = sorted(record["line"].partition(" ")[2] for record in found)
    assert without_times == ["stderr F order 2 lost", "stdout F order 1 taken"]
    expected = {
        "namespace_name": here.name,
        "container_name": "main",
        "pod_id": here.get("Pod", "shop")["metadata"]["uid"],
        "host": "w1",
        "labels": {"app": "shop"},
        "namespace_labels": {"kubernetes_io/metadata_name": here.name},
    }
    assert [{key: record["about"].get(key) for key in expected} for record in found] == [expected] * 2
