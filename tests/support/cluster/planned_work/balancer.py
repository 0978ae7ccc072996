"""A lab that resembles a cloud: every host is on a subnet of its own, behind the load balancer of the manual."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator

from tests import ROOT
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host, Lab
from tests.cluster.sites import ip

ROUTER = "10.77.0.1"  # also the clients' address


def route(lab: Lab, *hosts: Host) -> None:
    """Make hosts reach each other only through the router, which knows no route to a pod or a floating address."""
    redirects = (f"net.ipv4.conf.{name}.send_redirects=0" for name in ("all", "br0"))
    lab.outside(["sysctl", "-q", "net.ipv4.ip_forward=1", *redirects])
    for port in re.findall(r"(?m)^\d+: ([^@:]+)", lab.outside(["bridge", "link"])):
        lab.outside(["bridge", "link", "set", "dev", port, "isolated", "on"])
    for host in hosts:
        addresses = (f"addr add {host.ip}/32 dev eth0", f"addr del {host.ip}/24 dev eth0")
        ip(host, *addresses, f"route add {ROUTER} dev eth0", f"route replace default via {ROUTER}")


@contextlib.contextmanager
def balancer(cluster: Cluster, host: Host) -> Iterator[None]:
    """Run the manual's HAProxy configuration, but without retries, which would hide a node that left too early."""
    (config,) = re.findall(r"(?s)```haproxy\n(.*?)```", (ROOT / "docs/guide/api-address.md").read_text())
    for number, worker in enumerate(cluster.workers, 1):
        config = config.replace(f"10.0.{number}.2", worker.ip)
    host.write(
        "/etc/balancer.cfg", "global\n  maxconn 2000\n" + config.replace("defaults\n", "defaults\n  retries 0\n")
    )
    with (host.directory / "balancer.log").open("w") as log:
        process = host.popen(["haproxy", "-db", "-f", "/etc/balancer.cfg"], stdout=log, stderr=log)
        try:
            yield
        finally:
            process.kill()
            process.wait()
