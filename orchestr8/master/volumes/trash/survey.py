"""Asks every node for the contents of its trash. Only the nodes know it, so it survives a restore of the cluster."""

from __future__ import annotations

import msgspec
import trio

from orchestr8.api.cluster.node import Node
from orchestr8.api.storage.trash_messages import TrashItem, TrashListRequest, TrashListResponse, TrashSurvey, has_trash
from orchestr8.errors import Orchestr8Error
from orchestr8.master.apiserver.deps import Sessions
from orchestr8.master.volumes.streams import call_node
from orchestr8.store.view import View

_LIST_SECONDS, _MEASURE_SECONDS = 5.0, 30.0


async def survey_trash(view: View, sessions: Sessions, *, measure: bool = False) -> TrashSurvey:
    items: list[TrashItem] = []
    problems: dict[str, str] = {}
    seconds = _MEASURE_SECONDS if measure else _LIST_SECONDS

    async def ask(node: str) -> None:
        try:
            with trio.fail_after(seconds):
                response = await call_node(sessions, node, "trash.list", TrashListRequest(measure=measure))
            listed = msgspec.convert(response, TrashListResponse).items
        except trio.TooSlowError:
            problems[node] = f"no response within {seconds:.0f} s"
        except msgspec.ValidationError as error:
            problems[node] = f"invalid response: {error}"
        except Orchestr8Error as error:
            problems[node] = error.message
        else:
            items.extend(msgspec.structs.replace(item, node=node) for item in listed)

    async with trio.open_nursery() as nursery:
        for node in filter(has_trash, view.list(Node)):
            nursery.start_soon(ask, node.metadata.name)
    items.sort(key=lambda item: (item.entry.trashed_at.timestamp(), item.entry.id))
    return TrashSurvey(items=tuple(items), problems=dict(sorted(problems.items())))
