"""Tests of pod isolation: host namespaces, users, capabilities and other security settings.

Each pod prints what it sees and exits.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from orchestr8.api.machinery.quantity import memory_bytes as memory_bytes_of
from orchestr8.worker.runtime.isolation import process_limits
from tests.cluster.api import NODES
from tests.cluster.cluster import Cluster
from tests.cluster.containers import enter_network
from tests.cluster.manifests import container, pod
from tests.cluster.pods.helpers import ended_by_deadline, output, state_of
from tests.cluster.space import Space

STATUS = "cat /proc/1/status"
PROFILE = '{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"names":["mkdir","mkdirat"],"action":"SCMP_ACT_ERRNO"}]}'
SCORE = "cat /proc/1/oom_score_adj /sys/fs/cgroup/pids/pids.max /sys/fs/cgroup/pids.max 2>/dev/null; true"
QUOTA = "cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us /sys/fs/cgroup/cpu.max 2>/dev/null; true"
SECOND = container("sleep 30", name="second")
SERVES = "timeout 1 httpd -f -p 80; [ $? = 143 ] && echo bind ok"
PING = "import socket; socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP); print('ping ok')"
PODS: dict[str, tuple[str, dict[str, Any], dict[str, Any]]] = {
    # name: (script, container fields, pod fields)
    "best-effort": (SCORE, {}, {}),
    "burstable": (SCORE, {"resources": {"requests": {"memory": "1Gi"}}}, {}),
    "guaranteed": (SCORE, {"resources": {"limits": {"memory": "32Mi", "cpu": "50m"}}}, {}),
    "plain": (f"{STATUS}; mount | grep ' /proc'; hostname; ps; cat /etc/hosts", {}, {}),
    "least-cpu": (QUOTA, {"resources": {"limits": {"cpu": "5m"}}}, {}),
    "open-files": ("ulimit -Sn; ulimit -Hn", {}, {}),
    "on-host": (
        "hostname; cat /etc/hosts; ps; ls -l /proc/1/ns /proc/self/ns",
        {"securityContext": {"privileged": True}},
        {
            "hostNetwork": True,
            "hostPID": True,
            "hostIPC": True,
            "hostAliases": [{"ip": "10.1.1.1", "hostnames": ["db"]}],
        },
    ),
    "sees-others": (
        "until ps | grep -q 'sleep 3[0]'; do sleep 0.1; done; ps; pkill sleep || kill $(pidof sleep)",
        {},
        {"shareProcessNamespace": True, "containers": [SECOND]},
    ),
    "user": (
        "id; touch /tmp/x",
        {"securityContext": {"runAsUser": 1000, "runAsGroup": 1001, "runAsNonRoot": True}},
        {"securityContext": {"fsGroup": 2000, "supplementalGroups": [3000]}},
    ),
    "powers": (
        STATUS,
        {"securityContext": {"capabilities": {"drop": ["ALL"], "add": ["NET_RAW"]}, "allowPrivilegeEscalation": True}},
        {},
    ),
    "privileged": (f"{STATUS}; ls /dev", {"securityContext": {"privileged": True}}, {}),
    "read-only": ("touch /x 2>/dev/null || echo refused", {"securityContext": {"readOnlyRootFilesystem": True}}, {}),
    "read-only-shm": (
        "cat /dev/shm/note; touch /dev/shm/x && echo written; touch /tmp/x 2>/dev/null || echo refused",
        {"securityContext": {"readOnlyRootFilesystem": True}},
        {"initContainers": [container("echo shared >/dev/shm/note", name="first")]},
    ),
    "variables": ("echo ${container-unset} ${TERM-unset}", {}, {}),
    "own-variables": ("echo $container $TERM", {"env": [{"name": "container", "value": "mine"}], "tty": True}, {}),
    "unmasked": ("mount | grep ' /proc'", {"securityContext": {"procMount": "Unmasked"}}, {}),
    "unconfined": (STATUS, {"securityContext": {"seccompProfile": {"type": "Unconfined"}}}, {}),
    "filtered": (STATUS, {"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}}, {}),
    "own-profile": (
        "mkdir /x 2>/dev/null || echo refused",
        {"securityContext": {"seccompProfile": {"type": "Localhost", "localhostProfile": "no-mkdir.json"}}},
        {},
    ),
    "parameters": (
        "cat /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/sys/kernel/shm_rmid_forced",
        {},
        {
            "securityContext": {
                "sysctls": [
                    {"name": "net.ipv4.ip_unprivileged_port_start", "value": "81"},
                    {"name": "kernel.shm_rmid_forced", "value": "1"},
                ]
            }
        },
    ),
    "low-port": (SERVES, {}, {"securityContext": {"runAsUser": 1000, "runAsGroup": 1000}}),
    "full-name": (
        "hostname; cat /etc/hosts /etc/resolv.conf",
        {},
        {
            "hostname": "first",
            "subdomain": "db",
            "setHostnameAsFQDN": True,
            "dnsPolicy": "None",
            "dnsConfig": {
                "nameservers": ["192.0.2.7"],
                "searches": ["example"],
                "options": [{"name": "ndots", "value": "3"}],
            },
        },
    ),
    "other-name": ("hostname", {}, {"hostnameOverride": "db.example.com"}),
}


@pytest.fixture(scope="module")
def outputs(shared_cluster: Cluster, here: Space) -> dict[str, str]:
    """Run all pods concurrently on one node, and return the output of each."""
    host = shared_cluster.workers[0]
    host.write("/var/lib/orchestr8/worker/seccomp/no-mkdir.json", PROFILE)
    for name, (script, own, spec) in PODS.items():
        others = spec.get("containers", [])
        rest = {key: value for key, value in spec.items() if key != "containers"}
        here.create(pod(name, container(script, **own), *others, restartPolicy="Never", nodeName=host.name, **rest))
    return {
        name: output(shared_cluster, here, name, ends_well=not spec.get("containers"))
        for name, (_, _, spec) in PODS.items()
    }


def status(text: str, field: str) -> str:
    """Read a field from the text of /proc/PID/status."""
    return next(line.split()[1] for line in text.splitlines() if line.startswith(f"{field}:"))


DEFAULT_CAPABILITIES = 0xA80425FB  # what /proc/1/status shows under containerd and Docker
NET_RAW, MKNOD, AUDIT_WRITE = 1 << 13, 1 << 27, 1 << 29


@pytest.mark.conformance("Security Context, privileged=false.")
def test_default_pod_has_the_same_privileges_as_under_containerd(outputs: dict[str, str]) -> None:
    text = outputs["plain"]
    assert int(status(text, "CapEff"), 16) == int(status(text, "CapBnd"), 16) == DEFAULT_CAPABILITIES
    assert (status(text, "NoNewPrivs"), status(text, "Seccomp")) == ("0", "0")
    for masked in ("/proc/sys", "/proc/keys", "/proc/timer_list"):
        assert f" {masked} " in text
    assert "\nplain\n" in text and "\tplain\n" in text


def test_hardened_defaults_restrict_a_default_pod(cluster: Cluster, here: Space) -> None:
    def choose(defaults: str) -> None:
        change = json.dumps({"spec": {"security": {"defaults": defaults}}})
        cluster.kubectl("patch", "clustersettings", "cluster", "--type=merge", "-p", change)

    choose("hardened")
    try:
        here.create(pod("hardened", container(f"{STATUS}; {SCORE}"), restartPolicy="Never"))
        text = output(cluster, here, "hardened")
    finally:
        choose("kubernetes")
    assert int(status(text, "CapBnd"), 16) == DEFAULT_CAPABILITIES - NET_RAW - MKNOD - AUDIT_WRITE
    assert (status(text, "NoNewPrivs"), status(text, "Seccomp"), text.split()[-1]) == ("1", "2", "4096")


def test_setuid_and_ping_work_unless_privilege_escalation_is_disabled(cluster: Cluster, here: Space) -> None:
    """Use a setuid copy of the machine's setpriv, because busybox drops setuid privileges."""
    directories = [name for name in ("usr", "lib", "lib64") if Path(f"/{name}").exists()]
    volumes = [
        {"name": "tools", "emptyDir": {}},
        *({"name": name, "hostPath": {"path": f"/{name}"}} for name in directories),
    ]
    mounts = [{"name": name, "mountPath": f"/{name}", "readOnly": name != "tools"} for name in ("tools", *directories)]
    copy = container("cp /usr/bin/setpriv /tools && chmod 4755 /tools/setpriv", name="copy", volumeMounts=mounts)
    script = "/tools/setpriv --reuid=0 sh -c 'id -u; ping -c 1 127.0.0.1' 2>&1 || echo refused"
    users = [
        container(script, name=name, volumeMounts=mounts, securityContext={"runAsUser": 1000, **context})
        for name, context in (("main", {}), ("forbidden", {"allowPrivilegeEscalation": False}))
    ]
    here.create(pod("setuid", *users, initContainers=[copy], volumes=volumes, restartPolicy="Never"))
    allowed = output(cluster, here, "setuid")
    assert allowed.startswith("0\n") and "1 packets received" in allowed
    assert output(cluster, here, "setuid", "forbidden").endswith("Operation not permitted\nrefused\n")


def test_cpu_limit_is_raised_to_the_kernel_minimum(outputs: dict[str, str]) -> None:
    assert outputs["least-cpu"].split()[0] == "1000"


def test_open_file_limit_is_the_node_maximum(outputs: dict[str, str]) -> None:
    assert outputs["open-files"].split() == [str(process_limits().rlimits["nofile"])] * 2


def test_oom_score_follows_qos_class_and_pids_are_unlimited(
    cluster: Cluster, here: Space, outputs: dict[str, str]
) -> None:
    qos = {name: here.get("Pod", name)["status"]["qosClass"] for name in ("best-effort", "burstable", "guaranteed")}
    assert qos == {"best-effort": "BestEffort", "burstable": "Burstable", "guaranteed": "Guaranteed"}
    scores = {name: int(outputs[name].split()[0]) for name in qos}
    memory_bytes = memory_bytes_of(
        cluster.api.get(f"{NODES}/{cluster.workers[0].name}")["status"]["capacity"]["memory"]
    )
    assert scores["best-effort"] == 1000
    assert scores["burstable"] == 1000 - 1000 * (1 << 30) // memory_bytes
    assert scores["guaranteed"] == max(-997, process_limits().oom_score_min), (
        "limited to the lowest score that root may set here"
    )
    assert {outputs[name].split()[1] for name in qos} == {"max"}


def test_host_network_pid_and_ipc(cluster: Cluster, here: Space, outputs: dict[str, str]) -> None:
    text, host = outputs["on-host"], cluster.workers[0]
    assert text.splitlines()[0] == host.run(["hostname"]).stdout.strip()
    assert "10.1.1.1\tdb" in text and "podman" in text, "it sees the node's processes"
    assert host.run(["readlink", "/proc/self/ns/net"]).stdout.strip() in text
    pod_status = here.get("Pod", "on-host")["status"]
    assert pod_status["podIP"] == pod_status["hostIP"] == host.ip
    namespaces = [line.split(" -> ")[1] for line in text.splitlines() if "ipc ->" in line or "pid ->" in line]
    assert len(namespaces) == 4 and len(set(namespaces)) == 2, "the pod shares the namespaces of the node's init"


def test_process_namespace_is_shared_only_on_request(outputs: dict[str, str]) -> None:
    assert "sleep 30" in outputs["sees-others"] and "/pause" in outputs["sees-others"]
    assert "COMMAND" in outputs["plain"] and "/pause" not in outputs["plain"]


@pytest.mark.conformance("Security Context, runAsUser=65534", "Security Context, test RunAsGroup at container level")
def test_processes_run_with_the_requested_user_and_groups(outputs: dict[str, str]) -> None:
    output = outputs["user"]
    assert "uid=1000" in output and "gid=1001" in output
    assert {"2000", "3000"} <= set(output.partition("groups=")[2].split()[0].replace("(", ",").split(","))


def test_run_as_non_root_blocks_a_root_container(cluster: Cluster, here: Space) -> None:
    here.create(pod("rooted", securityContext={"runAsNonRoot": True}))
    held = here.pod_when(
        "rooted",
        "is blocked",
        lambda pod: state_of(pod).get("waiting", {}).get("reason") == "CreateContainerConfigError",
    )
    assert "would run as root" in state_of(held)["waiting"]["message"]
    here.delete("Pod", "rooted")


def test_capabilities_are_added_and_dropped(outputs: dict[str, str]) -> None:
    assert int(status(outputs["powers"], "CapEff"), 16) == NET_RAW
    assert status(outputs["powers"], "NoNewPrivs") == "0"


def test_privileged_container_has_all_capabilities_and_devices(outputs: dict[str, str]) -> None:
    text = outputs["privileged"]
    assert int(status(text, "CapEff"), 16) & ~(1 << 24) > DEFAULT_CAPABILITIES
    assert status(text, "Seccomp") == "0" and "\nfuse\n" in text


@pytest.mark.conformance("Kubelet, pod with read only root file system")
def test_a_read_only_root_file_system_cannot_be_written_to(outputs: dict[str, str]) -> None:
    assert outputs["read-only"].endswith("refused\n")
    assert outputs["read-only-shm"].split() == ["shared", "written", "refused"]


def test_a_container_gets_no_variables_from_podman(outputs: dict[str, str]) -> None:
    assert outputs["variables"].split() == ["unset", "unset"]
    assert outputs["own-variables"].split() == ["mine", "xterm"]


def test_proc_mount_can_be_unmasked(outputs: dict[str, str]) -> None:
    assert len(outputs["unmasked"].splitlines()) == 1


def test_seccomp_runtime_default_unconfined_and_localhost(outputs: dict[str, str]) -> None:
    assert status(outputs["unconfined"], "Seccomp") == "0"
    assert status(outputs["filtered"], "Seccomp") == "2"
    assert outputs["own-profile"].endswith("refused\n")


@pytest.mark.conformance("Sysctl, test sysctls")
def test_safe_sysctls_apply_only_to_the_pod(cluster: Cluster, outputs: dict[str, str]) -> None:
    assert outputs["parameters"].split() == ["81", "1"]
    assert cluster.workers[0].run(["cat", "/proc/sys/net/ipv4/ip_unprivileged_port_start"]).stdout.strip() != "81"


def test_non_root_users_can_bind_low_ports_and_ping(cluster: Cluster, here: Space, outputs: dict[str, str]) -> None:
    """The lab's busybox can ping only as root, so the host's Python opens the socket that other pings use."""
    assert "bind ok" in outputs["low-port"].splitlines()
    host, uid = cluster.workers[0], here.get("Pod", "low-port")["metadata"]["uid"]
    user = ["setpriv", "--reuid=1000", "--regid=1000", "--clear-groups"]
    assert host.run([*enter_network(uid), *user, sys.executable, "-c", PING]).stdout == "ping ok\n"


@pytest.mark.conformance("DNS, custom dnsConfig")
def test_hostname_hosts_file_and_dns_config(outputs: dict[str, str]) -> None:
    full = "first.db.node-pods.svc.cluster.local"
    lines = outputs["full-name"].splitlines()
    assert lines[0] == full and any(line.endswith(f"\t{full}\tfirst") for line in lines)
    assert lines[-3:] == ["nameserver 192.0.2.7", "search example", "options ndots:3"]
    assert outputs["other-name"] == "db.example.com\n"


def test_custom_stop_signal_is_used(cluster: Cluster, here: Space) -> None:
    script = "trap 'exit 42' USR1; trap '' TERM; echo listens; while :; do sleep 0.1; done"
    lifecycle = {"stopSignal": "SIGUSR1"}
    here.create(
        pod("signalled", container(script, lifecycle=lifecycle), os={"name": "linux"}, terminationGracePeriodSeconds=20)
    )
    done = ended_by_deadline(cluster, here, "signalled")
    assert state_of(done)["terminated"]["exitCode"] == 42


def test_missing_apparmor_profile_blocks_the_container_with_an_error(cluster: Cluster, here: Space) -> None:
    profile = {"appArmorProfile": {"type": "Localhost", "localhostProfile": "no-such-profile"}}
    here.create(pod("armored", container(securityContext=profile)))
    held = here.pod_when("armored", "is blocked", lambda pod: "apparmor" in str(state_of(pod)).lower())
    assert state_of(held)["waiting"]["reason"] in ("CreateContainerConfigError", "CreateContainerError")
    here.delete("Pod", "armored")
