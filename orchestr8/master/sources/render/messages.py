"""The request that the master sends to the rendering process, and the result that it gets back."""

from __future__ import annotations

import msgspec

PUSH_A_FIX = "push a commit that fixes the error"
FieldPath = tuple[str | int, ...]


class RenderError(Exception):
    """The commit cannot be rendered in full, so none of it may be applied."""

    def __init__(self, cause: str, remedy: str = PUSH_A_FIX) -> None:
        super().__init__(cause)
        self.cause = cause
        self.remedy = remedy


class RenderContext(msgspec.Struct, frozen=True, kw_only=True):
    """The inputs of rendering that come from the cluster. ``age_keys`` is the text of an age key file."""

    release: str = "source"
    namespace: str = "default"
    kubernetes_version: str = ""
    api_versions: tuple[str, ...] = ()
    age_keys: str = ""


class DownloadProxy(msgspec.Struct, frozen=True, kw_only=True):
    """The proxy for downloads. If ``is_guarded`` is set, the programs must be unable to bypass it."""

    proxy_url: str
    is_guarded: bool
    extra_authorities: str = ""


class RenderRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A commit to render. ``programs`` has the paths of git, and of kubectl and helm if they are installed."""

    repository: str
    commit: str
    path: str
    values: tuple[str, ...]
    context: RenderContext
    network: DownloadProxy
    programs: dict[str, str]
    max_objects: int
    max_bytes: int


class RenderedObject(msgspec.Struct, frozen=True, kw_only=True):
    """One object, as JSON, and its origin. An object with a ``refusal`` must not be applied.

    A chart gives ``random_fields`` and ``versioned_fields`` a different value each time. The former always keep the
    value that they have in the cluster, and the latter while ``version`` stays the same (generated.py).
    """

    where: str
    api_version: str
    kind: str
    namespace: str
    name: str
    document: bytes
    refusal: str = ""
    random_fields: tuple[FieldPath, ...] = ()
    versioned_fields: tuple[FieldPath, ...] = ()
    version: str = ""


class Skipped(msgspec.Struct, frozen=True):
    """A file or an object that was left out. An ``unreadable`` file may be a damaged manifest."""

    where: str
    reason: str
    unreadable: bool = False


class Rendered(msgspec.Struct, frozen=True, kw_only=True):
    """The objects of a commit. ``tools`` names those that were needed: Kustomize, Helm and SOPS."""

    objects: tuple[RenderedObject, ...] = ()
    skipped: tuple[Skipped, ...] = ()
    tools: tuple[str, ...] = ()


class RenderResult(msgspec.Struct, frozen=True, kw_only=True):
    """Either the objects, or the ``error`` and its ``remedy``."""

    rendered: Rendered = Rendered()
    error: str = ""
    remedy: str = ""
