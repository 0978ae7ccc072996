"""Two hosts with the conditions of Ubuntu 25.04 and later: the AppArmor profile for wg, ufw, netplan and Docker.

The tests are the steps of one installation, and run in order.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.compose.docker import PROGRAM as COMPOSE
from tests.support.compose.docker_project import MOVE, DockerProject, root_archive
from tests.vm import readme_checks, two_hosts, variants
from tests.vm.qemu import Vm, until
from tests.vm.two_hosts import TwoHosts


class VmDockerHost:
    def __init__(self, vm: Vm) -> None:
        self._vm, self.attempt, self.until = vm, vm.attempt, until

    def curl(self, *arguments: str) -> str:
        options = ("--silent", "--noproxy", "*", "--max-time", "20", "--connect-to", f"::{self._vm.address}:")
        return self._vm.network.run("curl", *options, *arguments, check=False).stdout.strip()


@pytest.fixture(scope="module")
def hosts() -> Iterator[TwoHosts]:
    with two_hosts.installed(variants.UFW, "ufw status") as installed:
        yield installed


def test_the_image_has_the_conditions(hosts: TwoHosts) -> None:
    vm = hosts.second
    denied = vm.attempt("wg genkey >/var/lib/key && wg set none private-key /var/lib/key")
    assert "fopen: Permission denied" in denied.stderr
    assert hosts.rules_before.startswith("Status: active")
    assert vm.run("systemctl is-active docker; ls /run/systemd/network").startswith("active\n10-netplan-")
    assert {"-P FORWARD DROP", "-A FORWARD -j DOCKER-USER"} <= set(vm.run("iptables -S FORWARD").splitlines())


def test_ports_are_opened_only_with_consent_and_doctor_names_ufw(hosts: TwoHosts) -> None:
    assert "Open them to all addresses? [y/N]" in hosts.cluster.install_output
    assert "ufw is active and was not changed" in hosts.join_output
    assert hosts.second.run("ufw status") == hosts.rules_before
    assert hosts.doctor_remedies()["PortClosed"].startswith("ufw allow 10250/tcp  #")
    hosts.second.run("orchestr8 network open-ports")
    assert "master" not in hosts.second.run("ufw status")
    until("doctor finds no network problem", lambda: not hosts.doctor_remedies())


def test_a_project_moves_in_from_docker_even_after_a_power_cut(hosts: TwoHosts) -> None:
    vm = hosts.cluster.vm
    vm.run("ufw delete allow orchestr8-ingress")  # an installation does not open ports that Traefik has
    vm.copy(COMPOSE, "/usr/local/bin/docker-compose")
    vm.copy(root_archive(vm.network.directory / "root.tar.gz"), "/root/root.tar.gz")
    shop = DockerProject(VmDockerHost(vm), "/root/root.tar.gz", traefik=None)
    shop.start_hanging_move()
    vm.power_off()
    vm.power_on()
    shop.assert_runs_in_docker()
    hosts.cluster.wait_until_started()
    with shop.under_writes():
        shop.run(f"rm conf/hang; {MOVE} --yes --timeout 15m")
    vm.run("systemctl restart docker")
    shop.assert_moved()
    assert vm.run("find /etc/systemd -name '*from-docker*'") == ""
    vm.run("orchestr8 delete namespace shop")
    hosts.cluster.configure(ingress={"enabled": False})


def test_pods_services_and_ingress_work_across_nodes(hosts: TwoHosts) -> None:
    hosts.assert_pods_answer_over_wireguard(hosts.deploy_example())
    readme_checks.assert_ingress_answers(hosts.cluster)
    readme_checks.assert_pod_uses_services_and_volumes(hosts.cluster)


def test_traffic_survives_restarts_of_the_hosts_programs(hosts: TwoHosts) -> None:
    hosts.second.run("netplan apply && ufw reload && systemctl restart docker")
    hosts.assert_traffic_crosses()


def test_uninstall_restores_the_rules(hosts: TwoHosts) -> None:
    hosts.assert_uninstall_restores_the_rules()
