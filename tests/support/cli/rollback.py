"""A helper that creates a workload with a revision history."""

from __future__ import annotations

from orchestr8.api.well_known import CHANGE_CAUSE, DEPLOYMENT_REVISION
from tests.support.apiserver import samples

APPS = "/apis/apps/v1/namespaces/default"


async def with_revisions(api, kind, *images):
    """Create the workload web with the last image, and a revision for each image, as its controller does."""
    for number, image in reversed(list(enumerate(images, 1))):
        document = samples.deployment()
        document["spec"]["template"]["spec"]["containers"][0]["image"] = image
        notes = {DEPLOYMENT_REVISION: str(number), CHANGE_CAUSE: f"to {image}"}
        if number == len(images):
            spec = {key: value for key, value in document["spec"].items() if key != "replicas"}
            body = {"metadata": {"name": "web", "annotations": notes}, "spec": spec}
            created = await api.request("POST", f"{APPS}/{kind.lower()}s", body)
        template = created["spec"]["template"]
        template["spec"]["containers"][0]["image"] = image
        owner = {
            "apiVersion": "apps/v1",
            "kind": kind,
            "name": "web",
            "uid": created["metadata"]["uid"],
            "controller": True,
        }
        metadata = {"name": f"web-{number}", "labels": {"app": "web"}, "annotations": notes, "ownerReferences": [owner]}
        if kind == "Deployment":
            spec = {"replicas": 0, "selector": created["spec"]["selector"], "template": template}
            await api.request("POST", f"{APPS}/replicasets", {"metadata": metadata, "spec": spec})
        else:
            data = {"spec": {"template": {**template, "$patch": "replace"}}}
            await api.request(
                "POST", f"{APPS}/controllerrevisions", {"metadata": metadata, "data": data, "revision": number}
            )
