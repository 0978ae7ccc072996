"""Lists the trash of every node and NFS export. It is not in the store, so it survives a restore of the cluster."""

from __future__ import annotations

from collections.abc import Collection

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.nas import NfsExport
from orchestr8.api.storage.trash_messages import TRASH_PAGE_ITEMS, TrashItem, TrashListRequest, TrashSurvey, has_trash
from orchestr8.errors import Orchestr8Error
from orchestr8.master.storage.access.serving_nodes import NO_NFS_NODE, known_exports
from orchestr8.master.storage.access.streams import receive_response
from orchestr8.rpc.methods import StreamOpener
from orchestr8.rpc.methods.volumes import TRASH_LIST
from orchestr8.store.view import View

_LIST_SECONDS, _MEASURE_SECONDS = 5.0, 30.0  # for each page
_PAGES_MAX = 100


async def survey_trash(
    view: View,
    sessions: StreamOpener,
    query: TrashListRequest,
    *,
    only_nodes: Collection[str] | None = None,
    page_seconds: float = _LIST_SECONDS,
) -> TrashSurvey:
    """Return the entries that ``query`` selects. A place whose list is incomplete is reported as a problem.

    With ``only_nodes``, no other node and no export is asked.
    """
    items: list[TrashItem] = []
    problems: dict[str, str] = {}
    seconds = _MEASURE_SECONDS if query.measure else page_seconds

    async def read_pages(node: str, export: NfsExport | None, timeout: trio.CancelScope) -> str:
        """Return why the list is incomplete, or ""."""
        async with TRASH_LIST.open_on(sessions, node, msgspec.structs.replace(query, export=export)) as stream:
            for _ in range(_PAGES_MAX):
                page = await receive_response(stream, node)
                timeout.deadline = trio.current_time() + seconds
                items.extend(msgspec.structs.replace(item, node=node, export=export) for item in page.items)
                if not page.more:
                    return ""
        return f"only the newest {_PAGES_MAX * TRASH_PAGE_ITEMS} entries are listed: purge some to see the others"

    async def ask(node: str, export: NfsExport | None) -> None:
        try:
            with trio.fail_after(seconds) as timeout:
                problem = await read_pages(node, export, timeout)
        except trio.TooSlowError:
            problem = f"no response within {seconds:.0f} s"
        except Orchestr8Error as error:
            problem = error.message
        if problem:
            problems[export.address if export is not None else node] = problem

    async with trio.open_nursery() as nursery:
        for node in filter(has_trash, view.list(Node)):
            if only_nodes is None or node.metadata.name in only_nodes:
                nursery.start_soon(ask, node.metadata.name, None)
        for export, reader in known_exports(view) if only_nodes is None else ():
            if reader is None:
                problems[export.address] = NO_NFS_NODE
            else:
                nursery.start_soon(ask, reader.metadata.name, export)
    items.sort(key=lambda item: (item.entry.order.timestamp(), item.entry.id))
    return TrashSurvey(items=tuple(items), problems=dict(sorted(problems.items())))
