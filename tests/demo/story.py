"""The steps of the demo, each printed with its duration.

Every printed number is measured in the current run. If a step fails, the demo stops and reports what it observed. Steps
always wait for a condition, never for a fixed time.
"""

from __future__ import annotations

import json
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests.cluster.api import CONFIG_MAPS, PODS, Api, is_live, is_ready, until
from tests.cluster.cluster import Cluster, kernel_has_wireguard
from tests.cluster.lab import Host, registry
from tests.cluster.lab.lab import REGISTRY
from tests.cluster.traffic import traffic

ROOT = Path(__file__).resolve().parents[2]
EXAMPLE = ROOT / "docs" / "examples" / "web.yaml"
_REPLICAS = 3
_PATIENCE_SECONDS = 10  # per request; generous because the machine may be busy


class Narrator:
    """Printer of numbered steps and their durations."""

    def __init__(self) -> None:
        self._steps = 0

    @contextmanager
    def step(self, what: str) -> Iterator[None]:
        """Print the step's title, run the block, and print how long it took."""
        self._steps += 1
        print(f"\n{self._steps:2}. {what}", flush=True)
        start = time.perf_counter()
        yield
        print(f"    done in {time.perf_counter() - start:.2f} s", flush=True)

    def show(self, text: str) -> None:
        print("    " + text.rstrip().replace("\n", "\n    "), flush=True)


def tell(cluster: Cluster) -> None:
    """Run the demo: create a cluster on the running hosts, deploy a workload, and inject failures."""
    narrator = Narrator()
    build(cluster, narrator)
    run_workload(cluster, narrator)


def build(cluster: Cluster, narrator: Narrator) -> None:
    """Start the registry, the masters and the workers."""
    hosts = [*cluster.masters, *cluster.workers]
    print("Hosts (each in its own Linux namespaces): " + ", ".join(f"{host.name} {host.ip}" for host in hosts))
    with narrator.step(f"Build an image offline and push it to the demo's registry at {REGISTRY}"):
        registry.start(cluster.lab)
    with narrator.step("Start three masters: `orchestr8 master init` on the first, `orchestr8 join` on the others"):
        cluster.start_masters()
    narrator.show(f"{cluster.leader()} is the leader")
    if not kernel_has_wireguard(cluster.masters[0]):
        narrator.show("this kernel has no WireGuard, so the demo has turned the pod network's encryption off")
    with narrator.step("Add two workers, each with its own Podman: `orchestr8 join` with a one-line token"):
        cluster.start_workers()
    narrator.show(cluster.cli("get", "nodes"))


def run_workload(cluster: Cluster, narrator: Narrator) -> None:
    """Deploy a Deployment and a Service on the running cluster, then inject failures."""
    api = cluster.api
    example = EXAMPLE.relative_to(ROOT)
    with narrator.step(f"Deploy three HTTP pods and a Service, and wait until ready: `orchestr8 apply -f {example}`"):
        applied = cluster.cli("apply", "-f", str(EXAMPLE))
        pods = until(
            "three pods are running and ready",
            lambda: api.items(PODS),
            holds=lambda p: sum(map(is_live, p)) == _REPLICAS,
        )
    narrator.show(applied + "\n".join(pulls(api)))
    narrator.show(cluster.cli("get", "pods", "-o", "wide"))

    client, address = cluster.workers[0], service_address(api)
    with narrator.step(f"Send 20 requests from {client.name} to the Service at {address}"):
        answers = until(
            "20 requests are spread over all three pods",
            lambda: Counter(ask(client, address) for _ in range(20)),
            holds=lambda seen: set(seen) == {pod["metadata"]["name"] for pod in pods},
        )
    narrator.show("\n".join(f"{count:2} served by {name}" for name, count in sorted(answers.items())))

    kill_a_process(cluster, narrator)
    replace_a_pod(cluster, narrator, client, address)
    kill_the_leader(cluster, narrator)
    kill_a_worker(cluster, narrator, address)


def kill_a_process(cluster: Cluster, narrator: Narrator) -> None:
    api = cluster.api
    pod = next(pod for pod in api.items(PODS) if is_live(pod))
    name, host = pod["metadata"]["name"], cluster.lab[pod["spec"]["nodeName"]]
    victim = str(container_pid(host, pod["metadata"]["uid"]))
    with narrator.step(f"Kill the HTTP server in pod {name} on {host.name} (kill -9) and wait for it to restart"):
        host.run(["kill", "-9", victim])
        again = until(
            "the container has restarted",
            lambda: api.get(f"{PODS}/{name}"),
            holds=lambda p: p["status"]["containerStatuses"][0]["restartCount"] == 1 and "running" in state_of(p),
        )
    narrator.show(f"The container restarted once, and the pod kept its IP address {again['status']['podIP']}")
    until("the pod is ready again", lambda: api.get(f"{PODS}/{name}"), holds=is_ready)


def replace_a_pod(cluster: Cluster, narrator: Narrator, client: Host, address: str) -> None:
    api = cluster.api
    old = next(pod for pod in api.items(PODS) if is_live(pod))
    name, old_ip = old["metadata"]["name"], old["status"]["podIP"]
    with traffic(client, address, patience_seconds=_PATIENCE_SECONDS) as sent:
        with narrator.step(f"Delete a pod under load and wait for its replacement: `orchestr8 delete pod {name}`"):
            cluster.cli("delete", "pod", name)
            now = until(
                "three pods are ready and the deleted pod is gone",
                lambda: api.items(PODS),
                holds=lambda pods: sum(map(is_live, pods)) == _REPLICAS == len(pods) and name not in names(pods),
            )
    new = max(now, key=lambda pod: str(pod["metadata"]["creationTimestamp"]))
    narrator.show(f"{name} ({old_ip}) was replaced by {new['metadata']['name']} ({new['status']['podIP']})")
    require(new["status"]["podIP"] != old_ip, "the new pod reuses the deleted pod's IP address")
    narrator.show(f"A client sent {sent.sent} requests during the replacement; {len(sent.failed)} failed")
    require(sent.sent and not sent.failed, f"{len(sent.failed)} of {sent.sent} requests failed: {sent.failed[:5]}")


def kill_the_leader(cluster: Cluster, narrator: Narrator) -> None:
    api, leader = cluster.api, cluster.leader()
    api.request("POST", CONFIG_MAPS, {"metadata": {"name": "note"}, "data": {"written": "before"}})
    change = {"data": {"written": "after"}}
    with narrator.step(f"Kill the leader, {leader} (kill -9), and wait until a write succeeds"):
        cluster.kill(leader, "master")
        until(
            "a write is acknowledged",
            lambda: api.request("PATCH", f"{CONFIG_MAPS}/note", change, media_type="application/merge-patch+json"),
            holds=bool,
            step=0.01,
        )
    narrator.show(f"{cluster.leader()} is the new leader. Restarting {leader} as a follower")
    cluster.start_master(leader)
    cluster.wait_masters()
    require(api.get(f"{CONFIG_MAPS}/note")["data"] == change["data"], "an acknowledged write was lost")


def kill_a_worker(cluster: Cluster, narrator: Narrator, address: str) -> None:
    api = cluster.api
    on = Counter(pod["spec"]["nodeName"] for pod in api.items(PODS))
    lost, survivor = sorted(cluster.workers, key=lambda host: on[host.name], reverse=True)
    with narrator.step(
        f"Power off worker {lost.name}, which runs {on[lost.name]} of the pods, and wait for replacements"
    ):
        lost.power_off()
        until(
            f"three pods are ready on {survivor.name}",
            lambda: api.items(PODS),
            holds=lambda pods: (
                sum(is_live(p) and p["spec"].get("nodeName") == survivor.name for p in pods) == _REPLICAS
            ),
            seconds=60,
        )
    narrator.show(cluster.cli("get", "nodes"))
    narrator.show(cluster.cli("get", "pods", "-o", "wide"))
    until(
        "20 requests are spread over the three ready pods",
        lambda: Counter(ask(survivor, address) for _ in range(20)),
        holds=lambda seen: "" not in seen and len(seen) == _REPLICAS,
    )
    narrator.show(f"These three pods served all 20 requests from {survivor.name} to {address}")


# -- queries ------------------------------------------------------------------------------------------------


def service_address(api: Api) -> str:
    address: str = api.get("/api/v1/namespaces/default/services/web")["spec"]["clusterIP"]
    return address


def ask(host: Host, address: str) -> str:
    """Send one request and return the name of the pod that served it, or "" if it failed."""
    done = host.run(["curl", "-s", "--max-time", str(_PATIENCE_SECONDS), f"http://{address}/cgi-bin/who"], check=False)
    return done.stdout.split()[0] if done.returncode == 0 and done.stdout else ""


def pulls(api: Api) -> list[str]:
    """Return the messages of the nodes' image pull events."""
    events = api.items("/api/v1/namespaces/default/events")
    pulled = {(event["source"].get("host", ""), event["message"]) for event in events if event["reason"] == "Pulled"}
    return [f"{node}: {message}" for node, message in sorted(pulled) if message.startswith("Successfully pulled")]


def names(pods: list[dict[str, Any]]) -> set[str]:
    return {pod["metadata"]["name"] for pod in pods}


def container_pid(host: Host, pod_uid: str) -> int:
    """Return the PID of the pod's only container, as seen on ``host``."""
    listed = host.run(["podman", "ps", "--format", "json", "--filter", f"label=io.orchestr8.pod.uid={pod_uid}"]).stdout
    return next(int(container["Pid"]) for container in json.loads(listed) if not container.get("IsInfra"))


def state_of(pod: dict[str, Any]) -> dict[str, Any]:
    state: dict[str, Any] = pod["status"]["containerStatuses"][0]["state"]
    return state


def require(condition: object, message: str) -> None:
    if not condition:
        raise AssertionError(message)
