"""The trash of a cluster in which masters or workers still run the release 961f5a10."""

from __future__ import annotations

import json
import subprocess
import sys

import msgspec
import pytest

from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin
from orchestr8.api.storage.trash_messages import TrashListRequest
from orchestr8.master.storage.trash.survey import survey_trash
from tests.cluster.faults import previous
from tests.support.volumes.trash import TrashApi

ARCHIVE = previous.ARCHIVE.with_name("961f5a10.tar.xz")  # git archive 961f5a10 orchestr8 systemd | xz -9

# Writes entries to a directory, and prints its response to a request.
WORKER = """if True:
    import contextlib, json, os, pathlib, sys, types, trio
    from orchestr8.api.cluster.node_settings import NodeSettings
    from orchestr8.api.storage.trash_entry import TrashOrigin
    from orchestr8.worker.agent.host.volumes.trash import LinuxTrash, TrashDirectory
    from orchestr8.worker.agent.volumes.trash_keeper import TrashKeeper
    assert not hasattr(TrashOrigin, "namespace_uid")
    os.fsync = lambda descriptor: None
    root, count, request = json.load(sys.stdin)
    directory = TrashDirectory(pathlib.Path(root, ".trash"))
    for number in range(count):
        (files := pathlib.Path(root, "files-1")).mkdir(parents=True)
        directory.add(files, TrashOrigin(volume=f"pvc-{number}", reason="deleted", claim_uid="uid"))

    async def send(message):
        print(json.dumps(message))

    volumes = types.SimpleNamespace(trash=LinuxTrash(directory), opened=lambda _: contextlib.nullcontext(volumes))
    serve = TrashKeeper(volumes, "w1", None, NodeSettings).service.streams["trash.list"]
    trio.run(serve, None, request, types.SimpleNamespace(send=send))
"""
# Prints its own request, and the volumes that it reads in a response.
MASTER = """if True:
    import json, sys, msgspec
    from orchestr8.api.storage.trash_messages import TrashListRequest, TrashListResponse
    assert not hasattr(TrashListResponse, "more")
    items = msgspec.convert(json.load(sys.stdin), TrashListResponse).items
    print(json.dumps([msgspec.to_builtins(TrashListRequest()), [each.entry.origin.volume for each in items]]))
"""


@pytest.fixture(scope="module")
def run_release(tmp_path_factory):
    directory = tmp_path_factory.mktemp("release")
    previous.extract_source(directory, ARCHIVE)

    def run(program, value):
        command = [sys.executable, "-c", program]
        return json.loads(subprocess.check_output(command, input=json.dumps(value).encode(), cwd=directory))

    return run


@pytest.mark.parametrize("count", [2, 1_001])
async def test_released_worker_is_searched_and_its_truncated_list_is_reported(
    run_release, tmp_path, count, autojump_clock
):
    """The virtual clock keeps the start of the released worker from counting against the timeout."""

    async def list_trash(peer, params, stream):
        await stream.send(run_release(WORKER, [str(tmp_path), count, params]))

    api = TrashApi()
    api.sessions.nodes["w1"] = {"trash.list": list_trash}
    survey = await survey_trash(api.store.view(), api.sessions, TrashListRequest(volumes=frozenset({"pvc-0"})))
    found = [msgspec.structs.asdict(each.entry.origin) for each in survey.items]
    if count == 2:
        assert [(each["claim_uid"], each["namespace_uid"]) for each in found] == [("uid", "")]
        assert survey.problems == {}
    else:
        assert (found, survey.problems) == ([], {"w1": "node w1 lists only the newest 1000 entries: upgrade it"})


async def test_released_master_reads_the_newest_entries_from_the_first_page(run_release):
    api = TrashApi()
    api.add_entries(1_000)
    api.trash.add(b"", TrashOrigin(volume="newest", reason=DELETED, namespace_uid="uid"))
    request, _ = run_release(MASTER, {"items": []})
    async with api.sessions.open_stream("w1", "trash.list", request) as stream:
        _, volumes = run_release(MASTER, await stream.receive())
    assert (len(volumes), volumes[-1]) == (1_000, "newest")
