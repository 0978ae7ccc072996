"""List-and-watch that survives the loss of a master.

The watch resumes on another master from the last revision. The objects are listed again only if that revision has
expired.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster, split_lines
from orchestr8.client.failures import from_status
from orchestr8.errors import Expired, Unavailable

_RETRY_SECONDS = 1.0
_IDLE_TIMEOUT_SECONDS = 90.0  # servers send bookmarks more often than this, so silence means a dead master

Document = dict[str, Any]  # an object, a list or a table


def follow(
    cluster: Cluster, listing: Callable[[], Iterable[Document]], path: Callable[[str], str], accept: str
) -> Iterator[tuple[str, Document]]:
    """Yield ("LISTED", page) for each page of ``listing``, then ADDED, MODIFIED and DELETED events forever.

    ``path`` returns the path of a watch that starts at a given revision.
    """
    revision = ""
    while True:
        try:
            if not revision:
                for page in listing():
                    revision = revision or str((page.get("metadata") or {}).get("resourceVersion") or "")
                    yield "LISTED", page
            for kind, document in _events(cluster, path(revision), accept):
                revision = _revision(document) or revision
                if kind != "BOOKMARK":
                    yield kind, document
        except Expired:
            revision = ""
        except Unavailable as error:
            echo(f"{error.message}; trying another master", err=True)
            cluster.api.next_server()
            cluster.clock.sleep(_RETRY_SECONDS)


def _events(cluster: Cluster, path: str, accept: str) -> Iterator[tuple[str, Document]]:
    """Yield the type and object of each event. Raises Expired when the server no longer has the revision."""
    for line in split_lines(cluster.api.stream(path, accept, silent_seconds=_IDLE_TIMEOUT_SECONDS)):
        event = json.loads(line)
        if event["type"] == "ERROR":
            raise from_status(event["object"])
        yield event["type"], event["object"]


def _revision(document: Document) -> str:
    """Return the revision of an object, or of the single row of a table."""
    for each in [document, *[row.get("object") or {} for row in document.get("rows") or ()]]:
        revision = (each.get("metadata") or {}).get("resourceVersion")
        if revision:
            return str(revision)
    return ""
