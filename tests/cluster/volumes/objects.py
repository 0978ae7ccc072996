"""Helpers that build claims and pods with volumes, and read their state."""

from __future__ import annotations

import base64
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from orchestr8.applications.objects import APPLICATION_LABEL
from tests.cluster.api import is_live, until
from tests.cluster.cluster import Cluster
from tests.cluster.lab import Host
from tests.cluster.manifests import FOR_EVER, container, pod
from tests.cluster.space import Object, Space


def secret(name: str, **data: str) -> Object:
    coded = {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": coded}


def claim(name: str, size: str = "16Mi", **spec: Any) -> Object:
    """Return a claim for a plain directory, unless ``storageClassName`` is another class, or None."""
    spec = {name: value for name, value in ({"storageClassName": "local"} | spec).items() if value is not None}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, **spec},
    }


def mount(name: str, path: str, **fields: Any) -> Object:
    return {"name": name, "mountPath": path, **fields}


def of_claim(name: str) -> Object:
    return {"name": name, "persistentVolumeClaim": {"claimName": name}}


def user(name: str, claim_name: str, script: str = FOR_EVER, **spec: Any) -> Object:
    """Return a pod that mounts a claim at /data."""
    main = container(script, volumeMounts=[mount(claim_name, "/data")])
    return pod(name, main, volumes=[of_claim(claim_name)], **spec)


def runs(here: Space, name: str) -> Object:
    return here.pod_when(name, "runs", is_live)


def has_ended(pod: Object) -> bool:
    return pod["status"].get("phase") in ("Succeeded", "Failed")


def output(cluster: Cluster, here: Space, name: str) -> list[str]:
    """Wait for a pod to succeed, and return its output lines."""
    done = here.pod_when(name, "has finished", has_ended)
    text = cluster.kubectl("logs", "-n", here.name, name)
    assert done["status"]["phase"] == "Succeeded", f"{done['status']}\n{text}"
    return text.splitlines()


def inside(cluster: Cluster, here: Space, name: str, script: str, *, check: bool = True) -> str:
    return cluster.kubectl("exec", "-n", here.name, name, "--", "sh", "-c", script, check=check).strip()


def gone(here: Space, kind: str, *names: str, seconds: float = 30) -> None:
    until(
        f"{kind} {', '.join(names)} are gone",
        lambda: {each["metadata"]["name"] for each in here.objects(kind)},
        holds=lambda left: not left & set(names),
        seconds=seconds,
    )


def ended(here: Space, *names: str) -> None:
    """Delete pods and wait until they are gone."""
    for name in names:
        here.delete("Pod", name, gracePeriodSeconds=1)
    gone(here, "Pod", *names)


def volume_of(here: Space, claim_name: str) -> Object:
    """Wait until the claim is bound, and return its volume."""
    bound = here.when("PersistentVolumeClaim", claim_name, "is bound", lambda c: c["status"].get("phase") == "Bound")
    return here.api.get(f"/api/v1/persistentvolumes/{bound['spec']['volumeName']}")


def node_of(volume: Object) -> str:
    (term,) = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]
    return str(term["matchExpressions"][0]["values"][0])


def host(cluster: Cluster, name: str) -> Host:
    return next(each for each in cluster.workers if each.name == name)


def directory_on(host_: Host, volume: Object) -> bool:
    """Return whether the volume's directory exists on the host."""
    path = Path(volume["spec"]["local"]["path"]).parent
    return host_.run(["test", "-d", str(path)], check=False).returncode == 0


def events(here: Space, name: str, reason: str) -> Sequence[str]:
    return [
        event["message"]
        for event in here.objects("Event")
        if event["involvedObject"]["name"] == name and event["reason"] == reason
    ]


def event_when(here: Space, name: str, reason: str, words: str) -> None:
    until(
        f"a {reason} event about {name} contains {words!r}",
        lambda: events(here, name, reason),
        holds=lambda events: any(words in each for each in events),
        seconds=30,
    )


def deployed_pods(here: Space, application: str) -> list[Object]:
    """Return the pods that `orchestr8 deploy` has started for an application."""
    return [pod for pod in here.objects("Pod") if pod["metadata"]["labels"].get(APPLICATION_LABEL) == application]


def deployed_pod(here: Space, application: str, image: str) -> str:
    """Wait until the application's only pod is live and has this image, and return its name."""

    def state(pod: Object) -> tuple[bool, str]:
        return bool(is_live(pod)), pod["spec"]["containers"][0]["image"].partition("@")[0]  # `deploy` adds the digest

    (found,) = until(
        f"the only pod of {application} runs {image}",
        lambda: deployed_pods(here, application),
        holds=lambda pods: list(map(state, pods)) == [(True, image)],
        seconds=120,
    )
    return str(found["metadata"]["name"])
