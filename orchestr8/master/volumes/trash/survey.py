"""Lists the trash of every node and NFS export. It is not in the store, so it survives a restore of the cluster."""

from __future__ import annotations

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_messages import TrashItem, TrashListRequest, TrashListResponse, TrashSurvey, has_trash
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import Sessions
from orchestr8.master.volumes.serving_nodes import NO_NFS_NODE, known_exports
from orchestr8.master.volumes.streams import call_node
from orchestr8.store.view import View

_LIST_SECONDS, _MEASURE_SECONDS = 5.0, 30.0


async def survey_trash(view: View, sessions: Sessions, *, measure: bool = False) -> TrashSurvey:
    items: list[TrashItem] = []
    problems: dict[str, str] = {}
    seconds = _MEASURE_SECONDS if measure else _LIST_SECONDS

    async def ask(node: str, export: NfsExport | None) -> None:
        place = export.address if export is not None else node
        try:
            with trio.fail_after(seconds):
                response = await call_node(
                    sessions, node, "trash.list", TrashListRequest(measure=measure, export=export)
                )
            listed = msgspec.convert(response, TrashListResponse).items
        except trio.TooSlowError:
            problems[place] = f"no response within {seconds:.0f} s"
        except msgspec.ValidationError as error:
            problems[place] = f"invalid response: {error}"
        except Orchestr8Error as error:
            problems[place] = error.message
        else:
            items.extend(msgspec.structs.replace(item, node=node, export=export) for item in listed)

    async with trio.open_nursery() as nursery:
        for node in filter(has_trash, view.list(Node)):
            nursery.start_soon(ask, node.metadata.name, None)
        for export, reader in known_exports(view):
            if reader is None:
                problems[export.address] = NO_NFS_NODE
            else:
                nursery.start_soon(ask, reader.metadata.name, export)
    items.sort(key=lambda item: (item.entry.trashed_at.timestamp(), item.entry.id))
    return TrashSurvey(items=tuple(items), problems=dict(sorted(problems.items())))
