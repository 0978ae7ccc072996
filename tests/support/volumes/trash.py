"""An API server with history, and a node w1 whose real trash service keeps its entries in memory."""

from __future__ import annotations

import dataclasses
from contextlib import nullcontext
from types import SimpleNamespace

from orchestr8.api.cluster.node_settings import NodeSettings
from orchestr8.api.core.configuration import Secret
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta
from orchestr8.api.storage.layout import TRASH_FEATURE
from orchestr8.api.storage.trash_entry import DELETED, TrashOrigin
from orchestr8.backup.key_sync import KEY_NAME
from orchestr8.backup.recovery_keys import RecoveryKey
from orchestr8.worker.agent.storage.trash_keeper import TrashKeeper
from tests.fakes.trash import FakeTrash
from tests.support.history.cluster import HistoryApi
from tests.support.volumes import objects
from tests.support.volumes.streams import LocalSessions


class TrashApi(HistoryApi):
    def __init__(self):
        super().__init__()
        self.trash, self.restored = FakeTrash(), []
        volumes = SimpleNamespace(trash=self.trash, opened=lambda export: nullcontext(volumes))
        streams = dict(TrashKeeper(volumes, "w1", None, NodeSettings).service.streams)
        self.sessions = LocalSessions(w1=streams | {"volume.undelete": self._undelete})
        self.deps = dataclasses.replace(self.deps, sessions=self.sessions)
        self.serve()
        node, key = objects.node("w1"), {"key": RecoveryKey(bytes(32)).text().encode()}
        self.store.put(change(node, status=change(node.status, declared_features=(TRASH_FEATURE,))))
        self.store.put(Secret(metadata=ObjectMeta(name=KEY_NAME, namespace="kube-system"), data=key))

    def add_entries(self, count):
        """Fill the trash with the entries of a neighbour."""
        for number in range(count):
            self.trash.add(b"", TrashOrigin(volume=f"pvc-{number}", reason=DELETED, namespace="other", claim="job"))

    async def _undelete(self, peer, params, stream):
        self.restored.append(self.trash.take(params["entry"]))
        await stream.send({})
