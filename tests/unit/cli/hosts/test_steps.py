"""Tests of the commands that `orchestr8 cluster` runs on hosts."""

from __future__ import annotations

from types import SimpleNamespace

from orchestr8.cli.hosts.remote.cluster_file import Login, WantedHost
from orchestr8.cli.hosts.remote.host_output import HostOutput
from orchestr8.cli.hosts.remote.observed import parse_host
from orchestr8.cli.hosts.remote.plan import SshStep
from orchestr8.cli.hosts.remote.steps import Hosts


def test_ports_are_opened_on_existing_hosts_and_right_after_an_installation(tmp_path):
    def host(name, role, facts):
        return parse_host(WantedHost(Login(name), (role,)), f"host_name={name}\n{facts}")

    ran = []
    ssh = SimpleNamespace(run=lambda login, _script, *words, **_: ran.append(" ".join([login.host, *words])))
    m1 = host("m1", "master", "program=yes\nfirewall=firewalld\nconnection=10.0.0.9 5000 10.0.0.1 22")
    w1, w2 = host("w1", "worker", "firewall=ufw"), host("w2", "worker", "")
    assert [each.firewall for each in (m1, w1, w2)] == ["firewalld", "ufw", ""]
    hosts, steps = Hosts(ssh, tmp_path, HostOutput()), [SshStep("install", w1), SshStep("install", w2)]
    hosts.open_ports([m1, w1], steps)
    for step in steps:
        hosts.execute([step])
    assert ran == [
        "m1 network open-ports --role=master --address=10.0.0.1",
        "w1 install --role=worker",
        "w1 network open-ports --role=worker",
        "w2 install --role=worker",
    ]
