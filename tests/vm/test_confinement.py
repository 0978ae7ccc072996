"""Tests of container confinement under AppArmor and Podman 5."""

from __future__ import annotations

from tests.cluster.manifests import pod, service
from tests.support import build_probe
from tests.vm.cluster import BUSYBOX, RESTRICTED, Cluster, container, web_container
from tests.vm.ingress import HOSTS, assert_serves_only, ingress, ingress_enabled
from tests.vm.qemu import until

PROFILE = "orchestr8-default"
SIGNAL_A_CHILD = "sleep 9999 & kill $! && wait $! 2>/dev/null; echo exit code $?"


def attempts(*commands: str) -> str:
    """Return a script that prints "allowed" or "denied" for each command."""
    return "; ".join(f"if ({each}) >/dev/null 2>&1; then echo allowed; else echo denied; fi" for each in commands)


def test_processes_of_a_restricted_container_signal_and_inspect_each_other(cluster: Cluster) -> None:
    script = f"cat /proc/self/attr/current; sleep 9999 & readlink /proc/$!/exe; {SIGNAL_A_CHILD}"
    label, *rest = cluster.output_of(pod("signals", container(script, securityContext=RESTRICTED))).splitlines()
    assert set(label.split()[0].split("//&")) == {PROFILE, "crun"}, "the kernel did not stack the profiles"
    assert rest == ["/bin/busybox", "exit code 143"]


def test_the_profile_denies_what_capabilities_and_mounts_alone_would_allow(cluster: Cluster) -> None:
    script = attempts("mount -t tmpfs none /tmp", "head -c1 /sys/kernel/security/lsm", "echo 1 >/proc/self/oom_adj")
    volume = {"name": "security", "hostPath": {"path": "/sys/kernel/security"}}
    mount = {"name": "security", "mountPath": "/sys/kernel/security"}

    def output(profile: str) -> list[str]:
        context = {"capabilities": {"add": ["SYS_ADMIN", "SYS_RESOURCE"]}, "appArmorProfile": {"type": profile}}
        main = container(script, securityContext=context, volumeMounts=[mount])
        return cluster.output_of(pod(profile.lower(), main, volumes=[volume])).split()

    assert output("RuntimeDefault") == ["denied", "denied", "allowed"]
    assert output("Unconfined") == ["allowed", "allowed", "allowed"]


def test_doctor_reports_a_missing_profile_and_the_next_container_loads_it(cluster: Cluster) -> None:
    until("no container uses the profile", lambda: cluster.vm.run("podman ps -q") == "")
    assert PROFILE not in cluster.vm.attempt("orchestr8 doctor").stdout
    cluster.vm.run(f"printf {PROFILE} >/sys/kernel/security/apparmor/.remove")
    report = " ".join(cluster.vm.attempt("orchestr8 doctor").stdout.split())
    assert f"the AppArmor profile {PROFILE} is not loaded" in report
    assert cluster.output_of(pod("again", container(SIGNAL_A_CHILD, securityContext=RESTRICTED))) == "exit code 143"


def test_shared_memory_stays_writable_and_shared_under_a_read_only_root(cluster: Cluster) -> None:
    writes = attempts(*(f"touch {each}/file" for each in ("/dev/shm", "", "/tmp", "/run", "/var/tmp")))
    reader = container(f"cat /dev/shm/first /dev/shm/second; {writes}", securityContext=RESTRICTED)
    writers = [
        container("echo read-only >/dev/shm/first", name="first", securityContext=RESTRICTED),
        container("echo writable >/dev/shm/second", name="second"),
    ]
    output = cluster.output_of(pod("shm", reader, initContainers=writers))
    assert output.split() == ["read-only", "writable", "allowed", "denied", "denied", "denied", "denied"]


def test_an_editor_builds_in_a_user_namespace(cluster: Cluster) -> None:
    steps = "RUN --mount=type=cache,target=/cache rm -r /tmp && mkdir /tmp && chown 7:8 /tmp\n"
    # An earlier test on this cluster has cached the probe's step, which would then print nothing.
    uncached = build_probe.dockerfile(BUSYBOX).replace("RUN ", "RUN true; ")
    cluster.vm.run("mkdir edited && cat >edited/Dockerfile", input=uncached + steps)
    cluster.vm.run("orchestr8 kubeconfig --user builder -o builder.yaml")
    cluster.kubectl("create", "rolebinding", "builder", "--clusterrole=edit", "--user=builder")
    result = cluster.vm.attempt("KUBECONFIG=builder.yaml orchestr8 image build edited --name edited 2>&1")
    cluster.kubectl("delete", "rolebinding", "builder")
    assert "Built localhost/default/edited:" in result.stdout, result.stdout
    build_probe.assert_confined(result.stdout, cluster.vm.run(build_probe.HOST_NETWORK))
    assert cluster.vm.run("stat -c%a /var/lib/orchestr8/worker").strip() == "700"


def test_a_container_gets_no_variables_from_podman(cluster: Cluster) -> None:
    script = "echo ${container-unset} ${TERM-unset}"
    assert cluster.output_of(pod("variables", container(script))) == "unset unset"


def test_a_proxy_that_cannot_signal_its_old_processes_recovers_and_reports_it(cluster: Cluster) -> None:
    like_podmans = f"profile {PROFILE} flags=(attach_disconnected,mediate_deleted) {{ file, network, capability,"
    like_podmans += f" signal (receive) peer={{unconfined,crun}}, signal peer={PROFILE}, }}"
    cluster.apply(pod("web", web_container()), service("web", {"name": "http", "port": 8080}), ingress(HOSTS[0]))
    with ingress_enabled(cluster):
        assert_serves_only(cluster, HOSTS[0], "web:1")
        cluster.vm.run("apparmor_parser --replace --skip-cache", input=like_podmans)
        try:
            for host in HOSTS[1:3]:
                cluster.apply(ingress(host))
                assert_serves_only(cluster, host, "web:1")
            until("status reports it", lambda: "ProxyCannotSignal" in cluster.problems())
        finally:
            cluster.vm.run("systemctl restart orchestr8-worker")  # which loads our profile again
