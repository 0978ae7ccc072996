"""Two hosts with the conditions of Fedora and its relatives: firewalld, NetworkManager and enforcing SELinux.

The policy is Debian's with a few of Fedora's rules. The tests are the steps of one installation, and run in order.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.cluster.manifests import pod
from tests.vm import readme_checks, two_hosts, variants
from tests.vm.cluster import container
from tests.vm.qemu import until
from tests.vm.two_hosts import TwoHosts


@pytest.fixture(scope="module")
def hosts() -> Iterator[TwoHosts]:
    with two_hosts.installed(variants.FIREWALLD, "nft list table inet firewalld") as installed:
        yield installed


def test_the_image_has_the_conditions(hosts: TwoHosts) -> None:
    assert hosts.second.run("getenforce; systemctl is-active firewalld NetworkManager").split() == [
        *("Enforcing", "active", "active")
    ]


def test_ports_are_opened_only_with_consent_and_doctor_names_firewalld(hosts: TwoHosts) -> None:
    assert "Open them to all addresses? [y/N]" in hosts.cluster.install_output
    assert "firewalld is active and was not changed" in hosts.join_output
    assert hosts.second.run(hosts.list_rules) == hosts.rules_before
    remedies = hosts.doctor_remedies()
    assert remedies["PortClosed"].startswith("firewall-cmd --add-port=10250/tcp && firewall-cmd --permanent")
    hosts.second.run(remedies["FirewallDropsPods"])
    assert "6443" not in hosts.second.run(hosts.list_rules)
    until("doctor finds no network problem", lambda: not hosts.doctor_remedies())


def test_pods_services_and_ingress_work_across_nodes(hosts: TwoHosts) -> None:
    hosts.assert_pods_answer_over_wireguard(hosts.deploy_example())
    assert "container_t" in hosts.second.run("ps -e -o label,args | grep [/]server.py")
    readme_checks.assert_ingress_answers(hosts.cluster)
    readme_checks.assert_pod_uses_services_and_volumes(hosts.cluster)


def test_traffic_survives_restarts_of_the_hosts_programs(hosts: TwoHosts) -> None:
    # This is the call behind `firewall-cmd --reload`, which gives up after 25 seconds: too soon for an emulated host.
    service = "org.fedoraproject.FirewallD1"
    hosts.second.run(f"busctl --timeout=300 call {service} /org/fedoraproject/FirewallD1 {service} reload")
    hosts.second.run("systemctl restart NetworkManager && nm-online -s -t 300")
    hosts.assert_traffic_crosses()


def test_uninstall_restores_the_rules(hosts: TwoHosts) -> None:
    hosts.assert_uninstall_restores_the_rules()


def test_pods_are_confined_and_the_roles_leave_systemds_domain(hosts: TwoHosts) -> None:
    vm = hosts.cluster.vm
    domains = "for role in master worker; do ps -o label= $(systemctl show -P MainPID orchestr8-$role); done"
    assert vm.run(domains).split() == ["system_u:system_r:initrc_t:s0"] * 2
    vm.run("mkdir /srv/plain /srv/labelled && chcon -R -t container_file_t /srv/labelled")
    names = ("plain", "labelled")
    main = container(
        "for each in plain labelled; do touch /$each/file 2>/dev/null && echo $each; done",
        volumeMounts=[{"name": name, "mountPath": f"/{name}"} for name in names],
    )
    volumes = [{"name": name, "hostPath": {"path": f"/srv/{name}"}} for name in names]
    assert hosts.cluster.output_of(pod("writer", main, volumes=volumes, nodeName=vm.name)) == "labelled"


def test_a_build_runs(hosts: TwoHosts) -> None:
    hosts.cluster.kubectl("delete", "deployment", "web", "--wait=false")  # to leave the CPU to the builder
    readme_checks.assert_build_runs(hosts.cluster)
