"""Keep a copy of a namespace apart from production when a Compose project is released in it. Pure."""

from __future__ import annotations

from orchestr8.applications.clone import confine_released
from orchestr8.applications.objects import Document
from orchestr8.master.clones.record import find_copy
from orchestr8.store.view import View


def adjust_for_copy(view: View, namespace: str, objects: list[Document]) -> list[Document]:
    """Return a project's objects as a clone would have copied them, or unchanged outside a copy. Raises BadRequest.

    Pass a workload together with its Secrets, whose variables get the copy's host names.
    """
    copy = find_copy(view, namespace)
    return objects if copy is None else confine_released(objects, copy.source, copy.name, copy.hosts, copy.urls)
