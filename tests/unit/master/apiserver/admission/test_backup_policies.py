"""Tests of the admission of backup annotations: their values, and who may choose the command."""

from __future__ import annotations

from typing import Any

import pytest

from orchestr8.api.storage.backup_policy import COMMAND, CONTAINER, ENABLED, RETENTION, SCHEDULE
from tests.support.apiserver.access.escalation import BINDINGS, CLUSTER_ROLES, binding, role
from tests.support.apiserver.local_api import Api, ClientCertificate

CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
SETS = "/apis/apps/v1/namespaces/default/statefulsets"
SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
CONTAINERS = [{"name": "db", "image": "db"}]
VERA = ClientCertificate("vera", ())


def claim(annotations: dict[str, str]) -> dict[str, Any]:
    return {"metadata": {"name": "data", "annotations": annotations}, "spec": SPEC}


def stateful_set(annotations: dict[str, str]) -> dict[str, Any]:
    template = {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": CONTAINERS}}
    spec = {"selector": {"matchLabels": {"app": "db"}}, "template": template}
    return {"metadata": {"name": "db"}, "spec": {**spec, "volumeClaimTemplates": [claim(annotations)]}}


async def allow(api: Api, name: str, *resources: str) -> None:
    await api.request(
        "POST", CLUSTER_ROLES, role(name, {"verbs": ["*"], "apiGroups": ["", "apps"], "resources": list(resources)})
    )
    await api.request("POST", BINDINGS, binding(name, name, "vera"))


@pytest.mark.parametrize(
    ("key", "value", "fix"),
    [
        (ENABLED, "no", 'write "false"'),
        (SCHEDULE, "nightly", "5"),
        (SCHEDULE, "0 0 31 2 *", "never occurs"),
        (SCHEDULE, "TZ=Europe/Berlin 0 3 * * *", "in UTC"),
        (RETENTION, "7", "daily=7"),
        (RETENTION, "daily=-1", "daily=7"),
        (RETENTION, "daily=1,daily=2", "daily=7"),
        (RETENTION, "daily=0", "at least one backup"),
        (COMMAND, " ", "is empty"),
        (COMMAND, "[]", "is empty"),
        (COMMAND, '["dump", "hunter2"', "JSON array"),
        (CONTAINER, "My DB", "name of a container"),
    ],
)
async def test_invalid_value_is_rejected_with_its_field_and_the_fix(key: str, value: str, fix: str) -> None:
    api = Api()
    for path, build, field in ((CLAIMS, claim, ""), (SETS, stateful_set, "spec.volumeClaimTemplates[0].")):
        answer = await api.call("POST", path, build({key: value}))
        message = answer.value["message"]
        assert answer.status == 422
        assert f"{field}metadata.annotations[{key}]" in message
        assert fix in message
        assert "hunter2" not in message


async def test_choosing_the_command_requires_the_right_to_exec() -> None:
    api, dump = Api(), {COMMAND: "pg_dump"}
    await allow(api, "storage", "persistentvolumeclaims", "statefulsets")

    async def annotate(annotations: dict[str, str]) -> int:
        patch = {"metadata": {"annotations": annotations}}
        answer = await api.call("PATCH", f"{CLAIMS}/data", patch, who=VERA, content_type="application/merge-patch+json")
        return answer.status

    assert (await api.call("POST", CLAIMS, claim(dump), who=VERA)).status == 403
    assert (await api.call("POST", SETS, stateful_set(dump), who=VERA)).status == 403
    await api.request("POST", CLAIMS, claim(dump))
    assert [await annotate(each) for each in ({COMMAND: "id"}, {CONTAINER: "x"}, {SCHEDULE: "@daily"})] == [
        403,
        403,
        200,
    ]
    await allow(api, "exec", "pods/exec")
    assert await annotate({COMMAND: "id"}) == 200
    await api.request("POST", SETS, stateful_set(dump), who=VERA)


async def test_ephemeral_volume_cannot_have_a_command() -> None:
    template = {"metadata": {"annotations": {COMMAND: "id"}}, "spec": SPEC}
    spec = {"containers": CONTAINERS, "volumes": [{"name": "v", "ephemeral": {"volumeClaimTemplate": template}}]}
    answer = await Api().call("POST", "/api/v1/namespaces/default/pods", {"metadata": {"name": "p"}, "spec": spec})
    assert (answer.status, "cannot have a backup command" in answer.value["message"]) == (422, True)
