"""Sites behind NAT in a lab, whose segment stands for the internet. The lab has no uplink."""

from __future__ import annotations

from collections.abc import Mapping

from tests.cluster.api import NODES, Api, until
from tests.cluster.cluster import ORCHESTR8, Cluster, kernel_has_wireguard
from tests.cluster.lab import Host, Lab
from tests.cluster.lab.segment import run

_NAT = """
table ip router {{
    chain inbound {{ type nat hook prerouting priority dstnat; {inbound}
    }}
    chain outbound {{ type nat hook postrouting priority srcnat; {outbound}
    }}
    chain unsolicited {{ type filter hook input priority filter; iifname eth0 drop
    }}
}}
"""


def ip(host: Host, *lines: str) -> None:
    run("ip", "-n", host.netns, "-batch", "-", stdin="".join(f"{line}\n" for line in lines))


def build_home(lab: Lab, router: str, hosts: Mapping[str, int], *, random_ports: bool = False) -> None:
    """Move hosts behind a masquerading router. Every home uses 192.168.1.0/24; ``hosts`` has the last octets."""
    _connect(lab, router, "192.168.1", hosts)
    outbound = f"oifname eth0 masquerade {'fully-random' if random_ports else ''}"
    lab[router].run(["nft", "-f", "-"], input=_NAT.format(inbound="", outbound=outbound))


def build_provider(lab: Lab, router: str, host: str) -> None:
    """Give a host a private address, and translate the router's address to it, as cloud providers do."""
    _connect(lab, router, "172.16.0", {host: 5})
    public = lab[router].ip
    rules = _NAT.format(
        inbound=f"ip daddr {public} dnat to 172.16.0.5", outbound=f"ip saddr 172.16.0.5 snat to {public}"
    )
    lab[router].run(["nft", "-f", "-"], input=rules)
    ip(lab[router], f"link set to-{host} type bridge_slave hairpin on")


def _connect(lab: Lab, router: str, prefix: str, hosts: Mapping[str, int]) -> None:
    ip(lab[router], "link add lan type bridge", f"addr add {prefix}.1/24 dev lan", "link set lan up")
    lab[router].run(["sh", "-c", "echo 1 >/proc/sys/net/ipv4/ip_forward"])
    for name, octet in hosts.items():
        cable = f"link add to-{name} type veth peer name lan0 netns {lab[name].netns}"
        ip(lab[router], cable, f"link set to-{name} master lan up")
        ip(lab[name], "addr flush dev eth0", "link set eth0 down", "link set lan0 up")
        ip(lab[name], f"addr add {prefix}.{octet}/24 dev lan0", f"route add default via {prefix}.1")


def wireguard_program(host: Host) -> str:
    """Return "" if the kernel has WireGuard, and otherwise the userspace program."""
    return "" if kernel_has_wireguard(host) else "wireguard-go"


def start_cluster(cluster: Cluster, public_address: str) -> None:
    """Start one master with a public address, and join every worker with the command that it prints."""
    (master,) = cluster.masters
    option, program = f"--public-address={public_address}", wireguard_program(master)
    master.run([ORCHESTR8, "master", "init", option])
    cluster.start_master(master.name)
    cluster.kubeconfig.write_text(master.run([ORCHESTR8, "kubeconfig"]).stdout)
    cluster.kubeconfig.chmod(0o600)
    cluster.api = Api(cluster.inside, cluster.kubeconfig)
    until("the API answers", lambda: cluster.api.items(NODES), holds=lambda _: True, seconds=90)
    line = master.run([ORCHESTR8, "token", "create", f"--uses={len(cluster.workers)}"]).stdout.strip()
    for host in cluster.workers:
        cluster.join(host.name, f"{line} {option}" if host is master else line)
        cluster.programs[host.name] = ["env", f"ORCHESTR8_WORKER_WIREGUARD_PROGRAM={program}", ORCHESTR8]
        cluster.start_worker(host.name)
    cluster.wait_nodes()
