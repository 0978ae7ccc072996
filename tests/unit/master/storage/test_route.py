"""Tests of the volumes route: permissions and error responses."""

from __future__ import annotations

import pytest

from orchestr8.master.apiserver.messages import ClientCertificate
from tests.support.apiserver.local_api import Api

PATH = "/orchestr8/v1/volumes"
VIEWER = ClientCertificate("jo", ("orchestr8:viewers",))
NODE = ClientCertificate("system:node:w1", ("system:nodes",))
CLAIM = f"{PATH}/default/data"


@pytest.fixture
async def api() -> Api:
    return Api()


async def test_viewers_list_volumes_and_only_administrators_touch_data(api: Api) -> None:
    assert await api.request("GET", PATH, who=VIEWER) == {"volumes": [], "nodes": []}
    for method, verb in (("GET", "backup"), ("GET", "restore"), ("POST", "move")):
        for who in (VIEWER, NODE):
            assert (await api.call(method, f"{CLAIM}/{verb}", {"node": "w2"}, who=who)).status == 403
    for verb in ("protect", "unprotect", "recover"):
        assert (await api.call("POST", f"{CLAIM}/{verb}", {}, who=VIEWER)).status == 403
    for method, verb in (("GET", "backups"), ("POST", "backups"), ("GET", "repository")):
        assert (await api.call(method, f"{CLAIM}/{verb}", who=VIEWER)).status == 403
    assert (await api.call("GET", PATH, who=NODE)).status == 403


@pytest.mark.parametrize(
    ("method", "path", "status", "words"),
    [
        ("GET", f"{CLAIM}/backup", 404, 'persistentvolumeclaim \\"data\\" not found in namespace \\"default\\"'),
        ("POST", f"{CLAIM}/move", 404, "not found"),
        ("DELETE", PATH, 404, "could not find the requested resource"),
        ("GET", f"{CLAIM}/burn", 404, "not found"),
    ],
)
async def test_unknown_claim_or_path_returns_404(method: str, path: str, status: int, words: str, api: Api) -> None:
    answer = await api.call(method, path)
    assert (answer.status, words in answer.body.decode()) == (status, True), answer.body
