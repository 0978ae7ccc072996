"""Note on an object that the user who added a path may also write Ingresses in other namespaces.

The note is an annotation that admission alone writes, so it is stored atomically with the path. Each entry is a digest
of the path, the object's namespace and the UID of the namespace in which the user had permission. Earlier releases
stored any annotation, but their users could not compute an entry without that UID, nor copy one from another namespace.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import islice
from typing import Any

from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import Object, with_metadata
from orchestr8.api.well_known import HOST_APPROVALS
from orchestr8.master.policy.host_names.claims import ClaimedPath, claims_of
from orchestr8.store.view import View

EVERY_NAMESPACE = ""
_ENTRIES_MAX = 1_000
_PATH_CHARS = 8  # the beginning of an entry, which identifies the path
# cert-manager may write everywhere, and adds this path for any host for which an editor requests a Certificate.
_CHALLENGE_PATH = "/.well-known/acme-challenge"


def namespace_uid(view: View, name: str) -> str:
    namespace = view.get(Namespace, "", name)
    return (namespace.metadata.uid if namespace is not None else "") or name


def is_approved(view: View, obj: Object, path: ClaimedPath, owner: str) -> bool:
    """Return whether the user who added ``path`` to the object could write Ingresses in the namespace ``owner``."""
    entries = _entries(obj.metadata.annotations.get(HOST_APPROVALS, ""))
    return bool(entries) and any(_entry(view, obj, path, each) in entries for each in (EVERY_NAMESPACE, owner))


def with_approvals(
    view: View, old: Any, new: Any, permitted: Callable[[Sequence[ClaimedPath]], Iterable[str]], *, is_revert: bool
) -> Any:
    """Return ``new`` with the entries of ``old`` that still apply, and with entries for the paths that it adds.

    ``permitted`` returns the namespaces to note for the added paths. Existing paths gain no entry, or an administrator
    or controller would approve them by changing a label. In a revert, ``new`` has the entries of the earlier version.
    A path regains only those, and only if the user could give them again: they may have been withdrawn on purpose.
    """
    text = old.metadata.annotations.get(HOST_APPROVALS, "") if old is not None else ""
    if old is None or old.spec != new.spec:
        before, paths = set(_paths(old) if old is not None else ()), _paths(new)
        remaining = {_path_id(each) for each in paths if each in before} if text else set()
        kept = sorted(each for each in _entries(text) if each[:_PATH_CHARS] in remaining)
        candidates = paths if is_revert else (each for each in paths if each not in before)
        added = [each for each in candidates if not each.path.startswith(_CHALLENGE_PATH)]
        namespaces = list(permitted(added)) if added else []
        entries = (_restored_entries if is_revert else _new_entries)(view, new, added, namespaces)
        text = ",".join(sorted({*kept, *islice(entries, max(0, _ENTRIES_MAX - len(kept)))}))
    others = {key: value for key, value in new.metadata.annotations.items() if key != HOST_APPROVALS}
    annotations = {**others, HOST_APPROVALS: text} if text else others
    return new if annotations == new.metadata.annotations else with_metadata(new, annotations=annotations)


def _new_entries(view: View, obj: Object, paths: Sequence[ClaimedPath], namespaces: Sequence[str]) -> Iterator[str]:
    return (_entry(view, obj, path, each) for path in paths for each in namespaces)


def _restored_entries(
    view: View, obj: Object, paths: Sequence[ClaimedPath], namespaces: Sequence[str]
) -> Iterator[str]:
    if EVERY_NAMESPACE in namespaces:
        ids, earlier = set(map(_path_id, paths)), _entries(obj.metadata.annotations.get(HOST_APPROVALS, ""))
        return (each for each in sorted(earlier) if each[:_PATH_CHARS] in ids)
    return (
        _entry(view, obj, path, each) for path in paths for each in namespaces if is_approved(view, obj, path, each)
    )


def _paths(obj: Any) -> list[ClaimedPath]:
    return [path for claim in claims_of(obj) for path in claim.paths]


@lru_cache(maxsize=16)  # consecutive calls check the paths of one object
def _entries(text: str) -> frozenset[str]:
    return frozenset(text.split(",") if text else ())


def _path_id(path: ClaimedPath) -> str:
    return path.digest("")[:_PATH_CHARS]


def _entry(view: View, obj: Object, path: ClaimedPath, permitted: str) -> str:
    uid = namespace_uid(view, permitted or "kube-system")
    return _path_id(path) + path.digest(f"{obj.metadata.namespace}/{permitted}/{uid}")
