"""Test that the masters find the trash entries that each release's worker wrote."""

from __future__ import annotations

import contextlib
from types import SimpleNamespace

import pytest
import trio

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.storage.trash_entry import DELETED
from orchestr8.api.storage.trash_messages import TrashListRequest
from orchestr8.master.storage.trash.survey import survey_trash
from orchestr8.worker.agent.host.volumes.trash import LinuxTrash, TrashDirectory
from orchestr8.worker.agent.storage.trash_keeper import TrashKeeper
from tests.releases import fixture_path, since
from tests.support.volumes.trash import TrashApi

TRASH = "var/lib/orchestr8/worker/volumes/.trash"


@pytest.mark.parametrize("release", since("961f5a10"))
async def test_entry_of_a_release_names_its_claim(release, tmp_path):
    await trio.run_process(["tar", "-xf", fixture_path(release, "host.tar.xz"), "-C", tmp_path, TRASH])
    volumes = SimpleNamespace(trash=LinuxTrash(TrashDirectory(tmp_path / TRASH)))
    volumes.opened = lambda _: contextlib.nullcontext(volumes)
    api = TrashApi()
    api.sessions.nodes["w1"] = TrashKeeper(volumes, "w1", None, NodeSettings).service.streams
    survey = await survey_trash(api.store.view(), api.sessions, TrashListRequest())
    (origin,) = (each.entry.origin for each in survey.items)
    assert (origin.namespace, origin.claim, origin.reason, survey.problems) == ("default", "trashed", DELETED, {})
