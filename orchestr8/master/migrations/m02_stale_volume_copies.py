"""Put the node with a moved volume's old copy into the list of stale nodes. 40eb196 and 175e209e had no list."""

from __future__ import annotations

from orchestr8.api.meta import with_metadata
from orchestr8.api.storage.volume import STALE_ON, PersistentVolume, stale_nodes
from orchestr8.master.migrations.migration import Migration
from orchestr8.store.view import View

_LEFT_ON = "orchestr8.io/left-on"


def _convert(volume: PersistentVolume, _view: View) -> PersistentVolume:
    annotations = dict(volume.metadata.annotations)
    if not (node := annotations.pop(_LEFT_ON, "")):
        return volume
    return with_metadata(volume, annotations=annotations | {STALE_ON: ",".join(sorted({node, *stale_nodes(volume)}))})


MIGRATION = Migration(kinds=("PersistentVolume",), marker=_LEFT_ON, convert=_convert, is_exported=True)
