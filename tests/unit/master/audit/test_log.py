"""Tests of the audit log: which requests it records, and its limits on memory and disk usage."""

from __future__ import annotations

import dataclasses
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from orchestr8 import limits
from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.apiserver.audit import AuditEntry
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.apiserver.messages import ClientCertificate
from orchestr8.master.audit.log import FILE_NAME, AuditLog, RotatingFile
from tests.support.apiserver.local_api import ADMIN, Api
from tests.support.apiserver.samples import PODS, config_map

MAPS, SECRETS = "/api/v1/namespaces/default/configmaps", "/api/v1/namespaces/default/secrets"
PROXY = "/api/v1/namespaces/default/pods/none:80/proxy"
STRANGER = ClientCertificate("eve")


@pytest.fixture
async def api() -> Api:
    return Api()


@pytest.mark.parametrize(
    ("who", "method", "path", "body", "expected"),
    [
        (ADMIN, "POST", MAPS, config_map("c", x="secret"), ("create", "configmaps", "c", 201)),
        (STRANGER, "DELETE", f"{MAPS}/c", None, ("delete", "configmaps", "c", 403)),
        (ADMIN, "GET", f"{SECRETS}/key", None, ("get", "secrets", "key", 200)),
        (ADMIN, "GET", SECRETS, None, ("get", "secrets", "", 200)),
        (ADMIN, "GET", MAPS, None, None),
        (ADMIN, "PUT", f"{PROXY}/a", None, ("update", "pods/proxy", "none:80", 404)),
        (ADMIN, "GET", f"{PROXY}/a", None, None),
        (STRANGER, "GET", f"{PODS}/none/exec", None, ("connect", "pods/exec", "none", 403)),
        (None, "DELETE", f"{MAPS}/c", None, None),
    ],
)
async def test_writes_and_secret_reads_are_logged_without_their_content(
    api: Api, who: ClientCertificate | None, method: str, path: str, body: Any, expected: tuple[Any, ...] | None
) -> None:
    api.store.put(Secret(metadata=ObjectMeta(name="key", namespace="default"), data={"x": b"y"}))
    async with recorded(api) as entries:
        answer = await api.call(method, path, body, who=who)
    if expected is None:
        assert not entries
        return
    (entry,) = entries
    assert who is not None and entry["user"] == who.common_name
    assert (entry["verb"], entry["resource"], entry.get("name", ""), entry["code"]) == expected
    assert entry["id"] == answer.headers["audit-id"]
    assert entry.get("path", "") == (path if path.startswith(PROXY) else "")
    if expected[3] < 300:
        assert entry["revision"] == int(answer.value["metadata"]["resourceVersion"])


@pytest.mark.parametrize(
    ("method", "path", "expected"),
    [
        ("GET", "volumes/default/data/backup", ("backup", "volumes", "default", "data")),
        ("GET", "volumes/default/data/restore", ("restore", "volumes", "default", "data")),
        ("GET", "backups/latest", ("get", "backups", "", "latest")),
        ("POST", "backups/latest/restore", ("restore", "backups", "", "latest")),
        ("POST", "masters/m2/remove", ("remove", "masters", "", "m2")),
        ("POST", "edit", None),
        ("POST", "whatif", None),
        ("GET", "volumes", None),
        ("GET", "status", None),
    ],
)
async def test_orchestr8_routes_are_logged_with_verb_and_resource(
    api: Api, method: str, path: str, expected: tuple[str, ...] | None
) -> None:
    async with recorded(api) as entries:
        await api.call(method, f"/orchestr8/v1/{path}", who=STRANGER)
    names = ("verb", "resource", "namespace", "name")
    assert [tuple(entry.get(name, "") for name in names) for entry in entries] == ([expected] if expected else [])
    assert all((entry["code"], entry["path"]) == (403, f"/orchestr8/v1/{path}") for entry in entries)


async def test_denied_impersonation_is_logged_even_for_reads(api: Api) -> None:
    async with recorded(api) as entries:
        await api.call("GET", MAPS, who=STRANGER, impersonate_user="root")
    (entry,) = entries
    fields = (entry["user"], entry["verb"], entry["resource"], entry["name"], entry["path"], entry["code"])
    assert fields == ("eve", "impersonate", "users", "root", MAPS, 403)


@pytest.mark.parametrize(
    ("method", "path", "body", "dry"),
    [
        ("DELETE", f"{SECRETS}/key", {"kind": "DeleteOptions", "apiVersion": "v1", "dryRun": ["All"]}, True),
        ("DELETE", f"{SECRETS}/key?dryRun=All", None, True),
        ("DELETE", f"{SECRETS}/key", {"kind": "DeleteOptions", "apiVersion": "v1"}, False),
        ("POST", f"{MAPS}?dryRun=All", config_map("c"), True),
        ("POST", f"{PODS}/p/eviction", {"kind": "Eviction", "deleteOptions": {"dryRun": ["All"]}}, True),
        ("POST", "/orchestr8/v1/volumes/default/data/restore", {"dryRun": True}, True),
        ("POST", "/orchestr8/v1/volumes/default/data/restore", {"source": "latest"}, False),
        ("PUT", "/api/v1/namespaces/default/configmaps/eviction", {"dryRun": True}, False),
    ],
)
async def test_dry_runs_are_marked(api: Api, method: str, path: str, body: Any, dry: bool) -> None:
    api.store.put(Secret(metadata=ObjectMeta(name="key", namespace="default")))
    async with recorded(api) as entries:
        await api.call(method, path, body)
    assert [entry.get("dryRun", False) for entry in entries] == [dry]


@asynccontextmanager
async def recorded(api: Api) -> AsyncIterator[list[dict[str, Any]]]:
    """Yield the list of audit entries, which is filled when the block exits."""
    written: list[bytes] = []
    entries: list[dict[str, Any]] = []
    audit = AuditLog(written.append)
    api.handler = ApiHandler(dataclasses.replace(api.deps, audit=audit))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(audit.run)
        yield entries
        nursery.cancel_scope.cancel()
    entries += [json.loads(line) for line in b"".join(written).splitlines()]


def entry(number: int, clock: Any) -> AuditEntry:
    return AuditEntry(time=clock.now(), id=str(number), user="u", address="", verb="get", code=200)


async def test_entries_dropped_from_a_full_queue_are_counted(api: Api) -> None:
    written: list[bytes] = []
    audit = AuditLog(written.append)
    for number in range(limits.AUDIT_WAITING + 3):
        audit.record(entry(number, api.deps.clock))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(audit.run)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    lines = b"".join(written).splitlines()
    assert len(lines) == limits.AUDIT_WAITING + 1 and json.loads(lines[-1]) == {"lost": 3}


def test_full_files_are_rotated_and_the_oldest_is_deleted(tmp_path: Path) -> None:
    files = RotatingFile(tmp_path / "audit", max_bytes=10, max_files=3)
    for number in range(5):
        files.write(b"line %d\n" % number)
    contents = {file.name: file.read_text() for file in (tmp_path / "audit").iterdir()}
    assert contents == {FILE_NAME: "line 4\n", f"{FILE_NAME}.1": "line 3\n", f"{FILE_NAME}.2": "line 2\n"}
