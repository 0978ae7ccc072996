"""Tests of a graceful shutdown, and of a power cut while Podman 5 is starting pods."""

from __future__ import annotations

from tests.cluster.manifests import deployment, pod, service
from tests.vm.cluster import Cluster, Object, container, web_container
from tests.vm.qemu import until

REPLICAS = 4


def recording_pod(name: str, **spec: str) -> Object:
    """Return a pod that appends to a file on the host when it begins and when it finishes stopping."""
    on_stop = f"echo {name} stopping >>/host/order; sleep 3; echo {name} stopped >>/host/order; exit 0"
    main = container(
        f"trap '{on_stop}' TERM; echo started; sleep 9999 & wait", volumeMounts=[{"name": "host", "mountPath": "/host"}]
    )
    volumes = [{"name": "host", "hostPath": {"path": "/srv/shutdown", "type": "DirectoryOrCreate"}}]
    return pod(name, main, volumes=volumes, terminationGracePeriodSeconds=30, **spec)


def test_a_shutdown_stops_ordinary_pods_before_critical_ones(cluster: Cluster) -> None:
    names = ("ordinary", "critical")
    cluster.apply(recording_pod("ordinary"), recording_pod("critical", priorityClassName="system-node-critical"))
    for name in names:
        cluster.pod_when(name)
        until(f"{name} handles SIGTERM", lambda name=name: cluster.kubectl("logs", name) == "started")
    cluster.vm.reboot()
    assert cluster.vm.run("cat /srv/shutdown/order").splitlines() == [
        f"{name} {step}" for name in names for step in ("stopping", "stopped")
    ]
    cluster.wait_until_started()
    for name in names:
        cluster.pod_when(name, lambda item: item["status"]["containerStatuses"][0]["restartCount"] == 1)


def test_root_reboots_at_the_masters_request_only_for_a_pending_update(cluster: Cluster) -> None:
    """The worker is stopped, as on a master that has none. The window's side is in the simulation."""
    vm = cluster.vm
    request = "runuser -u orchestr8 -- touch /run/orchestr8/master/reboot-request"
    boot_id = vm.run("tr -d - </proc/sys/kernel/random/boot_id").strip()
    assert f"BOOT_ID={boot_id}" in vm.run("systemctl show -P Environment orchestr8-master")
    for step, refusal in (("true", "no update requires it"), ("touch /run/reboot-required", "it runs a worker")):
        vm.run(f"{step}; {request}")
        until(refusal, lambda refusal=refusal: refusal in vm.run("journalctl -o cat -u orchestr8-reboot"))
    vm.run("systemctl stop orchestr8-worker")
    vm.attempt(request)
    until("the host shuts down", lambda: not vm.is_on)  # qemu exits instead of rebooting
    vm.power_off()
    vm.power_on()
    cluster.wait_until_started()
    assert boot_id not in vm.run("systemctl show -P Environment orchestr8-master")


def test_pods_start_after_a_power_cut_in_the_middle_of_their_start(cluster: Cluster) -> None:
    vm = cluster.vm
    count = "$(ls -d /var/lib/containers/storage/overlay-containers/*/ 2>/dev/null | wc -l)"
    until("Podman has no containers", lambda: vm.run(f"echo {count}") == "0")
    node_port = service("cut", {"port": 80, "targetPort": 8080, "nodePort": 30081}, type="NodePort")
    # Start two pods early, so that the cut interrupts the creation of both containers and sandboxes.
    cluster.apply(node_port, deployment("cut", replicas=2, containers=[web_container()]))
    vm.run("until pgrep -x conmon; do sleep 0.1; done")
    cluster.kubectl("scale", "deployment/cut", f"--replicas={REPLICAS}")
    # The sync makes Podman's half-finished work reach the disk. Without it, the cut would simply undo the work.
    vm.run(f"while [ {count} -le {REPLICAS // 2} ]; do sleep 0.1; done; pkill -STOP -x podman; sync")
    running = int(vm.run("pgrep -xc httpd || true"))
    vm.power_off()
    vm.power_on()
    assert running < REPLICAS, "the cut came too late to test anything"

    cluster.wait_until_started()
    names = {each["metadata"]["name"] for each in cluster.ready_pods("cut", REPLICAS)}
    answered: set[str] = set()

    def all_have_answered() -> bool:
        answered.update(cluster.get(30081, "/cgi-bin/who")[1].split()[:1])
        return answered == names

    until("every pod has answered through the Service", all_have_answered)
    cluster.delete_workloads()
    until("Podman has nothing left", lambda: vm.run("podman ps -aq --external; podman pod ls -q") == "")
