"""End-to-end tests on stock Debian 13: install, deploy the example, change its Ingress three times, and reboot."""

from __future__ import annotations

from tests.install import readme
from tests.support import build_probe
from tests.vm.cluster import BUSYBOX, Cluster, Object
from tests.vm.ingress import HOSTS, REQUESTS, assert_serves_only, ingress, ingress_enabled, proxy_restarts
from tests.vm.qemu import until

PAGE = "Hello from pod web-"


def test_the_first_command_installs_packages_and_reports_that_it_unpacks(cluster: Cluster) -> None:
    assert cluster.install_output.startswith("unpacking orchestr8 ")
    assert "installing Debian packages: conntrack\n" in cluster.install_output
    assert cluster.vm.run("systemctl show --value -p NRestarts orchestr8-master orchestr8-worker").split() == ["0", "0"]


def test_example_is_served_across_three_ingress_changes_and_a_reboot(cluster: Cluster) -> None:
    _, example, *_ = readme.blocks("One host")
    *_, answer = [cluster.vm.run(line) for line in example]
    assert answer.startswith(PAGE)
    uids = {pod["metadata"]["uid"] for pod in cluster.ready_pods("web", 3)}

    with ingress_enabled(cluster):
        for host in HOSTS:
            cluster.apply(ingress(host))
            assert_serves_only(cluster, host, PAGE)
        assert proxy_restarts(cluster) == [0]
        assert cluster.problems() == []

        cluster.vm.reboot()
        cluster.wait_until_started()
        until("the pods have restarted", lambda: all(map(has_restarted, cluster.ready_pods("web", 3))))
        assert {pod["metadata"]["uid"] for pod in cluster.ready_pods("web", 3)} == uids
        assert_serves_only(cluster, HOSTS[-1], PAGE)
        assert [cluster.get(30080)[0] for _ in range(REQUESTS)] == [200] * REQUESTS
        assert cluster.problems() == []


def test_a_build_has_limits_and_a_pod_network(cluster: Cluster) -> None:
    cluster.vm.run("mkdir built && cat >built/Dockerfile", input=build_probe.dockerfile(BUSYBOX))
    output = cluster.vm.run("orchestr8 deploy built 2>&1")
    build_probe.assert_confined(output, cluster.vm.run(build_probe.HOST_NETWORK))


def has_restarted(pod: Object) -> bool:
    return bool(pod["status"]["containerStatuses"][0]["restartCount"])
