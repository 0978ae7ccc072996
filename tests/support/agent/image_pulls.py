"""A sample pull secret and a helper that reads a container's waiting message."""

from __future__ import annotations

import base64
import json

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.well_known import DOCKER_CONFIG_JSON_SECRET
from orchestr8.worker.runtime.image_store import PullCredentials
from tests.support.agent.world import World

ANN = PullCredentials(username="ann", password="secret")


def pull_secret(host: str = "r.lab") -> Secret:
    auth = base64.b64encode(b"ann:secret").decode()
    data = {".dockerconfigjson": json.dumps({"auths": {host: {"auth": auth}}}).encode()}
    return Secret(metadata=ObjectMeta(name="login", namespace="default"), type=DOCKER_CONFIG_JSON_SECRET, data=data)


def message(w: World, uid: str) -> str:
    state = w.cluster.statuses[uid].container_statuses[0].state
    return (state.waiting.message or "") if state is not None and state.waiting is not None else ""
