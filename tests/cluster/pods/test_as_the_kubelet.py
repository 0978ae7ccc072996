"""Tests of the log files and events that tools written for the kubelet rely on."""

from __future__ import annotations

import datetime as dt
import re
from pathlib import Path

from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.manifests import FOR_EVER, container, pod
from tests.cluster.pods.helpers import output
from tests.cluster.space import Space

CRI_LINE = re.compile(r"(?P<time>\S+) (?P<stream>stdout|stderr) (?P<tag>[FP]) (?P<message>.*)")


def test_a_collector_that_mounts_only_var_log_reads_every_container(cluster: Cluster, here: Space) -> None:
    host = cluster.workers[0]
    here.create(pod("talker", container(f"echo said; echo failed >&2; {FOR_EVER}"), nodeName=host.name))
    talker = here.pod_when("talker", "runs", is_live)
    container_id = talker["status"]["containerStatuses"][0]["containerID"].partition("://")[2]
    link = f"/var/log/containers/talker_{here.name}_main-{container_id}.log"
    directory = f"/var/log/pods/{here.name}_talker_{talker['metadata']['uid']}"
    until(
        "both lines are written",
        lambda: cluster.kubectl("logs", "-n", here.name, "talker"),
        holds=lambda log: len(log.split()) == 2,
    )

    mounts = [{"name": "logs", "mountPath": "/var/log", "readOnly": True}]
    volumes = [{"name": "logs", "hostPath": {"path": "/var/log"}}]
    reads = container(f"readlink {link}; cat {link}", volumeMounts=mounts)
    here.create(pod("collector", reads, volumes=volumes, nodeName=host.name, restartPolicy="Never"))
    target, *lines = output(cluster, here, "collector").splitlines()
    assert target == f"{directory}/main/0.log"
    entries = [entry for line in lines if (entry := CRI_LINE.fullmatch(line))]
    assert sorted(each.group("stream", "tag", "message") for each in entries) == [
        ("stderr", "F", "failed"),
        ("stdout", "F", "said"),
    ]
    assert all(dt.datetime.fromisoformat(each["time"]).tzinfo for each in entries)
    assert not Path(directory).exists(), "the host's /var/log is not the machine's"

    here.delete("Pod", "talker")
    until(
        "its logs are gone",
        lambda: host.run(["find", "/var/log/", "-name", "*talker_*"], check=False).stdout,
        holds=lambda found: not found,
    )


def test_event_sources_are_default_scheduler_and_kubelet(here: Space) -> None:
    here.create(pod("told"))
    node = here.pod_when("told", "runs", is_live)["spec"]["nodeName"]

    def sources() -> dict[str, object]:
        events = here.objects("Event")
        return {each["reason"]: each["source"] for each in events if each["involvedObject"]["name"] == "told"}

    by_reason = until(
        "its scheduling and start are recorded",
        sources,
        holds=lambda reasons: {"Scheduled", "Started"} <= reasons.keys(),
    )
    assert by_reason["Scheduled"] == {"component": "default-scheduler"}
    assert by_reason["Started"] == {"component": "kubelet", "host": node}
    here.delete("Pod", "told")
