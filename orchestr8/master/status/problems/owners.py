"""Find the workloads that a pod belongs to. Pure."""

from __future__ import annotations

from orchestr8.api.meta import Object, controller_of
from orchestr8.problems import affected_object
from orchestr8.store.view import View

_MAX_OWNER_DEPTH = 4  # pod -> ReplicaSet -> Deployment, plus any owners that custom resources add


def owner_chain(view: View, obj: Object) -> list[str]:
    """Return the object and then its controllers, each in the form ``deployment default/web``."""
    namespace = obj.metadata.namespace or ""
    chain = [affected_object(obj.kind, namespace, obj.metadata.name)]
    while len(chain) <= _MAX_OWNER_DEPTH and (reference := controller_of(obj)) is not None:
        chain.append(affected_object(reference.kind, namespace, reference.name))
        if (stored := view.stored(reference.kind, namespace, reference.name)) is None:
            break
        obj = stored.obj
    return chain


def top_owner(view: View, obj: Object) -> str:
    """Return the top-level owner, or the object itself if it has no owner."""
    return owner_chain(view, obj)[-1]
