"""Requests that wait for a pod on a host without power fail once that pod is gone or restarted, and not before."""

from __future__ import annotations

import http.client
import select
from contextlib import ExitStack, closing

from tests.cluster.api import NODES, is_live, is_ready, until
from tests.cluster.lab.inside import entered
from tests.cluster.manifests import STAYS, container, pod, service
from tests.cluster.space import space
from tests.support.cluster.ingress.ingress import ingress, wait_for_response

HANGS = """
mkdir -p /tmp/www/cgi-bin; cd /tmp/www; echo ok >index.html
printf '#!/bin/sh\\necho waiting >>/tmp/www/waiting; sleep 900' >cgi-bin/hang; chmod +x cgi-bin/hang; : >waiting
httpd -p 8080; trap '' TERM; sleep 900
"""
SERVERS = {"lost": "w2", "returns": "w2", "terminating": "w1"}


def test_connections_end_with_their_pod(ingress_on, cluster):
    w1, w2 = cluster.lab["w1"], cluster.lab["w2"]
    with entered(cluster.lab.segment), space(cluster.api, "dead-pods") as here, ExitStack() as stack:
        for name, node in SERVERS.items():
            here.create(pod(name, container(HANGS), nodeName=node, tolerations=STAYS))
            here.create(service(name, {"name": "http", "port": 80, "targetPort": 8080}))
        here.create(ingress("sites", *((f"{name}.lab", "/", name) for name in SERVERS)))
        proxied = {}
        for name in SERVERS:
            ip = here.pod_when(name, "runs", is_live)["status"]["podIP"]
            wait_for_response(w1.ip, f"{name}.lab")
            requests = (
                f"(wget -qO- {each}/cgi-bin/hang; echo failed) &" for each in (here.address(name), f"{ip}:8080")
            )
            here.create(pod(f"to-{name}", container(f"{' '.join(requests)} sleep 900"), nodeName="w1"))
            proxied[name] = stack.enter_context(closing(http.client.HTTPConnection(w1.ip, timeout=60)))
            proxied[name].request("POST", "/cgi-bin/hang", headers={"Host": f"{name}.lab"})
        for name in SERVERS:
            until(
                "all wait",
                lambda n=name: wait_for_response(w1.ip, f"{n}.lab", "/waiting").count("waiting"),
                holds=(3).__eq__,
            )

        def failures():
            logs = {name: cluster.cli("logs", "-n", here.name, f"to-{name}").split() for name in SERVERS}
            return [
                logs[name].count("failed") + len(select.select([proxied[name].sock], [], [], 0)[0]) for name in SERVERS
            ]

        here.delete("Pod", "terminating", gracePeriodSeconds=900)
        w2.power_off()
        until("w2 is lost", lambda: cluster.api.get(f"{NODES}/w2"), holds=lambda node: not is_ready(node))
        here.backends_when("lost", set())
        assert failures() == [0, 0, 0]
        here.delete("Pod", "lost", gracePeriodSeconds=0)
        until("the lost pod's clients fail", failures, holds=[3, 0, 0].__eq__)
        w2.boot()
        cluster.start_worker("w2")
        until("the restarted pod's clients fail", failures, holds=[3, 3, 0].__eq__, seconds=60)
        assert {proxied[name].getresponse().status for name in ("lost", "returns")} <= {502, 503}
        wait_for_response(w1.ip, "returns.lab")
        here.delete("Pod", "terminating", gracePeriodSeconds=1)
