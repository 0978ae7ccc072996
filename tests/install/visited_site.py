"""An HTTPS site with one pod at the floating address of booted systems, and visitors who load it from outside."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Sequence

from tests.cluster.lab.inside import entered
from tests.install.machine import Machine
from tests.support.cluster.ingress.ingress import ingress, wait_for_response
from tests.support.cluster.planned_work.visitors import Visit, Visitors, assert_no_violations, find_violations

_HOST, _ORDERS, _EDGE = "shop.lab", "/srv/orders/numbers", "edge"
_TIMEOUT = "--timeout=5m"
# The server appends the number of each POST to a file on its node, and finishes its open requests on SIGTERM.
_SERVER = f"""\
import http.server, signal, threading
orders = open("{_ORDERS}", "ab", buffering=0)

class Shop(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_POST(self):
        orders.write(self.path.rpartition("/")[2].encode() + b"\\n")
        self.do_GET()

class Server(http.server.ThreadingHTTPServer):
    daemon_threads, request_queue_size = False, 4096

with Server(("", 8080), Shop) as server:
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
    server.serve_forever()
"""
_OBJECTS = f"""\
apiVersion: apps/v1
kind: Deployment
metadata: {{name: shop}}
spec:
  selector: {{matchLabels: {{app: shop}}}}
  template:
    metadata: {{labels: {{app: shop}}}}
    spec:
      terminationGracePeriodSeconds: 60  # the server may stall for many seconds beside other tests
      containers:
        - name: shop
          image: localhost/orchestr8-example:1
          imagePullPolicy: Never
          command: [python3, -S, -c, {json.dumps(_SERVER)}]
          readinessProbe: {{tcpSocket: {{port: 8080}}, periodSeconds: 1, timeoutSeconds: 30}}
          volumeMounts: [{{name: orders, mountPath: /srv/orders}}]
      volumes: [{{name: orders, hostPath: {{path: /srv/orders}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: shop}}
spec: {{selector: {{app: shop}}, ports: [{{name: http, port: 8080}}]}}
---
"""


class VisitedSite:
    """The visitors of a site, and the master that controls it."""

    def __init__(self, master: Machine, visitors: Visitors) -> None:
        self.visitors = visitors
        self._master = master

    def ready_proxies(self) -> set[str]:
        """Return the UIDs of the proxy pods that are ready."""
        pods = json.loads(self._master.type("orchestr8 get pods -n kube-system -o json"))["items"]
        return {
            pod["metadata"]["uid"]
            for pod in pods
            if any(each["ready"] for each in pod["status"].get("containerStatuses", ()))
        }


@contextlib.contextmanager
def visited_site(master: Machine, nodes: Sequence[Machine]) -> Iterator[VisitedSite]:
    """Load a site during the block, then check that no request has failed and that each POST has run once.

    All of ``nodes`` run a proxy. The first node has the pod and the floating address at the start.
    """
    subnet = master.address.rpartition(".")[0]
    address, others = f"{subnet}.100", [node.name for node in nodes[1:]]
    master.lab.outside(["ip", "address", "replace", f"{subnet}.254/24", "dev", "br0"])
    with entered(master.lab.segment), contextlib.ExitStack() as cleanup:
        master.run("orchestr8", "cordon", *others)
        _create_site(master, nodes, cleanup)
        cleanup.callback(master.run, "orchestr8", "cluster", "unset-address")
        master.run("orchestr8", "cluster", "set-address", address, _TIMEOUT)
        master.run("orchestr8", "uncordon", *others)
        master.run("orchestr8", "wait", "secret/shop-tls", "--for=create", _TIMEOUT)
        trust = master.text("orchestr8", "certificate", "ingress-ca", _HOST)
        for each in (*(node.address for node in nodes), address):
            wait_for_response(each, _HOST, trust=trust)
        site = VisitedSite(master, Visitors(address, _HOST, trust))
        with site.visitors.running():
            yield site
        stored = [int(line) for node in nodes for line in node.text("cat", _ORDERS).split()]
        if violations := find_violations(site.visitors.visits(), stored):
            _print_diagnostics(master, nodes, site.visitors.visits())
        assert_no_violations(violations)


def _print_diagnostics(master: Machine, nodes: Sequence[Machine], visits: Sequence[Visit]) -> None:
    for problem in dict.fromkeys(each.problem for each in visits):
        same = [each for each in visits if each.problem == problem]
        waits = f"{min(each.seconds for each in same):.1f} to {max(each.seconds for each in same):.1f} s"
        print(
            f"{problem or 'status 200'}: {len(same)} of requests {same[0].number} to {same[-1].number}, after {waits}"
        )
    print(master.type("orchestr8 get events -A -o wide; orchestr8 get pods -A -o wide"))
    for node in nodes:
        logs = f"orchestr8 logs -n kube-system ingress-{node.name} --timestamps --tail=40"
        print(node.journal(), master.type(f"{logs} --previous; {logs}; true"), sep="\n")


def _create_site(master: Machine, nodes: Sequence[Machine], cleanup: contextlib.ExitStack) -> None:
    def set_ingress(settings: object) -> None:
        patch = json.dumps({"spec": {"ingress": settings}})
        master.run("orchestr8", "patch", "clustersettings", "cluster", "--type=merge", "-p", patch)

    for node in nodes:
        node.write(_ORDERS, "")
    master.run("orchestr8", "label", "nodes", *(node.name for node in nodes), f"{_EDGE}=yes")
    cleanup.callback(set_ingress, None)
    set_ingress({"enabled": True, "nodeSelector": {_EDGE: "yes"}})
    site = ingress("shop", (_HOST, "/", "shop"), tls=[{"hosts": [_HOST], "secretName": "shop-tls"}])
    site["metadata"]["annotations"] = {"ingress.orchestr8.io/cluster-ca": "true"}
    objects = _OBJECTS + json.dumps(site)
    cleanup.callback(master.run, "orchestr8", "delete", "-f", "-", input=objects)
    master.run("orchestr8", "apply", "-f", "-", "--wait", _TIMEOUT, input=objects)
    master.run("orchestr8", "wait", "-n", "kube-system", "pods", "--all", "--for=condition=Ready", _TIMEOUT)
