"""A running pod and the final status message, for tests of exec."""

from __future__ import annotations

import json

import pytest

PODS = "/api/v1/namespaces/default/pods"


@pytest.fixture(autouse=True)
def web_1(api):
    containers = [{"name": "side"}, {"name": "app"}]
    metadata = {"name": "web-1", "namespace": "default", "labels": {"app": "web", "tier": "front"}}
    metadata["annotations"] = {"kubectl.kubernetes.io/default-container": "app"}
    status = {"phase": "Running"}
    document = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata}
    return api.put(f"{PODS}/web-1", {**document, "spec": {"containers": containers}, "status": status})


def ended(code=0):
    """Return the final message of an exec stream, which holds the command's exit status."""
    status = {"status": "Success"}
    if code:
        causes = [{"reason": "ExitCode", "message": str(code)}]
        status = {"status": "Failure", "reason": "NonZeroExitCode", "message": "failed", "details": {"causes": causes}}
    return bytes([3]) + json.dumps(status).encode()
