"""Tests of /orchestr8/v1/backups, which is for administrators and streams progress, then a result or a Status."""

from __future__ import annotations

import dataclasses
import json
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from orchestr8.backup import archive, recovery_keys
from orchestr8.backup import directory as backup_directory
from orchestr8.backup.peers import BackupPeers
from orchestr8.master.apiserver.deps import AdminRoute
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate, Query, Request, Response, StreamResponse
from orchestr8.master.cluster_backups.route import BackupHandler
from orchestr8.util.names import NameGenerator
from tests.support.apiserver.fakes import FakeWorker, deps
from tests.support.backup import build
from tests.support.backup.build import KEY
from tests.support.backup.master import FixedClock, LocalStore, keeper
from tests.support.store.build import config_map, put, run, txn

ADMIN = ClientCertificate("kubernetes-admin", ("system:masters",))
VIEWER = ClientCertificate("jo", ("orchestr8:viewers",))
NODE = ClientCertificate("system:node:w1", ("system:nodes",))
PATH = "/orchestr8/v1/backups"


class Client:
    def __init__(self, handler: ApiHandler, store: LocalStore, directory: Path) -> None:
        self.store = store
        self.directory = directory
        self._handler = handler

    async def ask(
        self, method: str, path: str, body: Any = None, query: str = "", certificate: ClientCertificate = ADMIN
    ) -> tuple[int, Any]:
        """Return the status and the JSON of the response, or of its last line."""
        raw = body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()
        request = Request(method, path, Query.parse(query), {}, raw, certificate)
        answer = await self._handler.handle(request)
        if isinstance(answer, Response):
            return answer.status, json.loads(answer.body)
        assert isinstance(answer, StreamResponse)
        sent: list[bytes] = []

        async def send(data: bytes) -> None:
            sent.append(data)

        await answer.run(send)
        whole = b"".join(sent)
        return answer.status, whole if answer.content_type != "application/json" else json.loads(whole.splitlines()[-1])

    def names(self) -> list[str]:
        return [stored.key.name for stored in self.store.view().stored_list("ConfigMap", "default")]


@asynccontextmanager
async def serving(root: Path) -> AsyncIterator[Client]:
    recovery_keys.save(root / "m1" / "pki", [KEY])
    store = LocalStore()
    mine = keeper(root, store)

    def dial(address: str) -> Any:
        raise AssertionError(f"there is no other master: {address}")

    backups = BackupHandler(mine, BackupPeers(mine, dial), NameGenerator(random.Random(3)), FixedClock(build.NOW))
    routes = {"backups": AdminRoute(backups.answer)}
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.key_sync.run)
        yield Client(
            ApiHandler(
                dataclasses.replace(deps(store.state, FakeWorker()), routes=routes, store_metrics_fn=backups.metrics)
            ),
            store,
            root,
        )
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("certificate", [VIEWER, NODE])
@pytest.mark.parametrize("method, path", [("GET", PATH), ("POST", PATH), ("GET", f"{PATH}/latest")])
async def test_backup_routes_require_an_administrator(
    tmp_path: Path, certificate: ClientCertificate, method: str, path: str
) -> None:
    async with serving(tmp_path) as client:
        code, answer = await client.ask(method, path, certificate=certificate)
        assert (code, answer["reason"]) == (403, "Forbidden")


async def test_create_list_verify_download_and_restore(tmp_path: Path) -> None:
    async with serving(tmp_path) as client:
        _, made = await client.ask("POST", PATH, {"reason": "before the party"})
        name = made["result"]["name"]
        _, answer = await client.ask("GET", PATH)
        (master,) = answer["masters"]
        assert [entry["header"]["reason"] for entry in master["entries"]] == ["before the party"]
        _, verified = await client.ask("POST", f"{PATH}/latest/verify")
        assert verified["result"]["objects"] == client.store.state.count and "contents" not in verified["result"]
        _, whole = await client.ask("GET", f"{PATH}/{name}")
        file = tmp_path / "fetched.o8b"
        file.write_bytes(whole)
        assert archive.verify(file, [KEY]).header.reason == "before the party"
        run(client.store.state, txn(put(config_map("late"))))
        _, restored = await client.ask("POST", f"{PATH}/{name}/restore")
        assert restored["result"]["objects"] == verified["result"]["objects"] and "late" not in client.names()
        _, answer = await client.ask("GET", PATH)
        assert len(answer["masters"][0]["entries"]) == 2, "the state of before is kept"


async def test_chunked_upload_is_deleted_after_the_restore(tmp_path: Path) -> None:
    async with serving(tmp_path) as client:
        whole = build.backup(tmp_path, client.store.state).read_bytes()
        run(client.store.state, txn(put(config_map("late"))))
        upload = f"{PATH}/uploads/abc123"
        half = len(whole) // 2
        assert await client.ask("PUT", upload, whole[:half], "offset=0") == (200, {"bytes": half})
        code, answer = await client.ask("PUT", upload, b"x", "offset=1")
        assert code == 409 and f"has {half} bytes" in answer["message"]
        _, answer = await client.ask("POST", f"{upload}/restore")
        assert (
            answer["error"]["code"] == 400
            and "truncated or modified" in answer["error"]["message"]
            and "late" in client.names()
        )
        await client.ask("PUT", upload, whole[:half], "offset=0")
        await client.ask("PUT", upload, whole[half:], f"offset={half}")
        _, answer = await client.ask("POST", f"{upload}/verify")
        assert answer["result"]["objects"] == 5
        _, answer = await client.ask("POST", f"{upload}/restore")
        assert "result" in answer and "late" not in client.names()
        code, _ = await client.ask("POST", f"{upload}/restore")
        assert code == 404
        assert not list((tmp_path / "m1" / "backups").glob(".upload*"))


async def test_disk_error_returns_503(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    async with serving(tmp_path) as client:
        monkeypatch.setattr(backup_directory.BackupDirectory, "receive", full)
        code, answer = await client.ask("PUT", f"{PATH}/uploads/abc", b"data", "offset=0")
        assert code == 503 and "No space left" in answer["message"]
        await client.ask("POST", PATH)
        monkeypatch.setattr(archive, "check", full)
        _, answer = await client.ask("POST", f"{PATH}/latest/restore")
        assert answer["error"]["code"] == 503 and "No space left" in answer["error"]["message"]


@pytest.mark.parametrize("upload", ["..", "a%2Fb", "a.b", "x" * 65])
async def test_upload_name_cannot_escape_the_directory(tmp_path: Path, upload: str) -> None:
    async with serving(tmp_path) as client:
        code, _ = await client.ask("PUT", f"{PATH}/uploads/{upload}", b"data", "offset=0")
        assert code in (400, 404)


@pytest.mark.parametrize("name", ["nothing", "..", "orchestr8-20200101T000000Z-r1.o8b", "recovery.key"])
async def test_unknown_backup_name_returns_404(tmp_path: Path, name: str) -> None:
    async with serving(tmp_path) as client:
        assert (await client.ask("GET", f"{PATH}/{name}"))[0] == 404
        assert (await client.ask("POST", f"{PATH}/{name}/restore"))[0] == 404


@pytest.mark.parametrize(
    "method, path, body, query, code",
    [
        ("POST", PATH, b"{", "", 400),
        ("POST", PATH, {"what": 1}, "", 400),
        ("PUT", f"{PATH}/uploads/abc", b"x", "", 400),
        ("DELETE", PATH, None, "", 404),
        ("POST", f"{PATH}/a/b/c", None, "", 404),
    ],
)
async def test_malformed_requests_are_rejected(
    tmp_path: Path, method: str, path: str, body: Any, query: str, code: int
) -> None:
    async with serving(tmp_path) as client:
        assert (await client.ask(method, path, body, query))[0] == code


async def test_metrics_report_the_backup_age(tmp_path: Path) -> None:
    async with serving(tmp_path) as client:
        await client.ask("POST", PATH)
        answer = await client._handler.handle(Request("GET", "/metrics", certificate=ADMIN))
        assert isinstance(answer, Response) and b"\norchestr8_backup_age_seconds 0\n" in answer.body
