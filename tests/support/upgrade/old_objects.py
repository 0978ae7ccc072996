"""Objects in the shapes of earlier releases."""

from __future__ import annotations

from pathlib import Path

from orchestr8.applications.databases.objects import DATABASE_LABEL


def released_script(engine):
    return (Path(__file__).parent / f"released_scripts/{engine}.txt").read_text()


def database(name, script, kind="Deployment", **metadata):
    labels = {DATABASE_LABEL: name}
    container = {
        "name": "database",
        "image": "registry/db:1",
        "command": ["serve", script],
    }  # a simulated shell would exit
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 2}}
    spec = {"replicas": 1, "selector": {"matchLabels": labels}, "template": template}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}


def script_of(workload):
    return getattr(workload.spec, "template", workload).spec.containers[0].command[-1]
