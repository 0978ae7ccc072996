"""Checks the pod network, Services, DNS and network policies between every pair of nodes.

Each node runs a probe pod with its own Service. Port 8080 is open to all pods, and a policy opens port 8081 only to the
probes of every second node. A probe responds with its name, so a request that reaches the wrong pod is noticed too.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from tests.bench import objects as bench_objects

IMAGE = "localhost/probe:1"
_SERVE = "hostname >/tmp/index.html; httpd -p 8081 -h /tmp; exec httpd -f -p 8080 -h /tmp"
_REQUEST = 'echo "{target} $(timeout {seconds} wget -qO- http://{target} 2>/dev/null)"'


def objects(nodes):
    """Return the probes with their policy and a Service for each of the ``nodes``, and a Deployment as large."""
    container = {"name": "c", "image": IMAGE, "imagePullPolicy": "Never", "command": ["sh", "-c", _SERVE]}
    web, probes = (bench_objects.deployment(name, len(nodes), containers=[container]) for name in ("web", "probe"))
    del probes["spec"]["replicas"]
    allowed = {"podSelector": {"matchExpressions": [{"key": "node", "operator": "In", "values": nodes[::2]}]}}
    rules = [{"ports": [{"port": 8080}]}, {"ports": [{"port": 8081}], "from": [allowed]}]
    policy = {"podSelector": {"matchLabels": {"app": "probe"}}, "ingress": rules}
    ports = [{"port": 80, "targetPort": 8080}]
    return [
        *(_object("v1", "Service", node, {"selector": {"node": node}, "ports": ports}) for node in nodes),
        _object("networking.k8s.io/v1", "NetworkPolicy", "probe", policy),
        {**probes, "kind": "DaemonSet"},
        web,
    ]


def label_with_nodes(api, probes):
    for pod in probes:
        patch = {"metadata": {"labels": {"node": pod["spec"]["nodeName"]}}}
        api.request(
            "PATCH",
            f"{bench_objects.PODS}/{pod['metadata']['name']}",
            patch,
            media_type="application/merge-patch+json",
        )


def find_faults(nodes, probes, run_in_pod):
    """Send each request once, and describe those with a wrong result."""

    def check(source):
        node, expected = source["spec"]["nodeName"], {}
        for target in probes:
            name, address = target["metadata"]["name"], target["status"]["podIP"]
            expected[f"{address}:8080"] = expected[target["spec"]["nodeName"]] = name
            expected[f"{address}:8081"] = name if node in nodes[::2] or target is source else ""
        # Blocked requests time out, so they run concurrently.
        lines = [
            _REQUEST.format(target=each, seconds=10 if name else 3) + ("" if name else " &")
            for each, name in expected.items()
        ]
        output = run_in_pod(source["metadata"]["name"], "\n".join([*lines, "wait"]))
        responses = dict(line.partition(" ")[::2] for line in output.splitlines())
        return [
            f"{node} to {each}: {responses.get(each)!r}, not {name!r}"
            for each, name in expected.items()
            if responses.get(each) != name
        ]

    with ThreadPoolExecutor(4) as pool:
        return [fault for faults in pool.map(check, probes) for fault in faults]


def _object(api_version, kind, name, spec):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}
