"""Pack a configuration into the Secret that the proxies mount. Pure.

The files are stored as one compressed archive, so a proxy always reads a consistent version and more routes fit.
"""

from __future__ import annotations

import gzip
import io
import tarfile
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache

import msgspec

from orchestr8.api.core.configuration import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.limits import KIB
from orchestr8.master.controllers import WarmUpStep
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.proxy import backends, event_dedup, haproxy
from orchestr8.master.ingress.proxy.files import digest
from orchestr8.master.ingress.proxy.pods import SUPERVISOR, SUPERVISOR_KEY, ProxySet
from orchestr8.master.ingress.routes import size_limit
from orchestr8.master.ingress.routes.model import Listener, Routes
from orchestr8.store.plan import Create, Plan, PlannedEvent, Remove, Update, Write
from orchestr8.store.view import View

CONFIG_BYTES_MAX = 768 * KIB  # 1 MiB in base64, which masters of every version can write
_INLINE_ROUTE_BYTES = 256 * KIB  # larger routes are rendered and compressed in a thread
VERSION_KEY, ARCHIVE_KEY = "version", "routes.tar.gz"
CONFIG_FULL_MESSAGE = (
    f"the proxy configuration is full ({CONFIG_BYTES_MAX // KIB} KiB) and this namespace exceeds its share: use "
    "fewer certificates, hosts or rules"
)


class TooLarge(Exception):
    """The configuration does not fit in a Secret."""

    def __init__(self, size_bytes: int) -> None:
        text = f"the routes need {size_bytes} bytes of proxy configuration, but the limit is {CONFIG_BYTES_MAX}"
        self.message = f"{text}: changes are no longer applied"
        super().__init__(self.message)


class FittedConfiguration(msgspec.Struct, frozen=True):
    """The Secret data, and the entries that were omitted to make it fit."""

    data: dict[str, bytes]
    left_out: frozenset[size_limit.ConfigEntry]


class Fitting:
    """Computes and caches the Secret data for ``routes``, omitting the hosts that exceed the size limit."""

    def __init__(self, routes: Routes) -> None:
        self._routes = routes
        self._result: FittedConfiguration | None = None

    @property
    def is_done(self) -> bool:
        return self._result is not None

    def result(self) -> FittedConfiguration:
        data: dict[str, bytes] = {}  # the result of the last attempt

        def fill(listeners: tuple[Listener, ...]) -> float:
            data.update(packed(haproxy.configuration(msgspec.structs.replace(self._routes, listeners=listeners))))
            return (sum(map(len, data.values())) + event_dedup.RECORDED_EVENTS_BYTES_MAX) / CONFIG_BYTES_MAX

        if self._result is None:
            self._result = FittedConfiguration(data, size_limit.overflow(self._routes.listeners, fill))
        return self._result


def config_plan(view: View, proxies: ProxySet, routes: Routes | None, events: Iterable[PlannedEvent]) -> Plan:
    """Plan the Secret for ``proxies``, and the ``events`` not yet recorded. ``routes`` None deletes the Secret.

    Raises TooLarge if the parts that belong to no namespace do not fit.
    """
    by_hash = event_dedup.events_by_hash(events)
    data = {**fitted(routes).data, event_dedup.RECORDED_EVENTS_KEY: b"".join(by_hash)} if routes is not None else None
    new_events = event_dedup.unrecorded_events(by_hash, view.get(Secret, names.NAMESPACE, proxies.secret))
    return Plan(tuple(secret_writes(view, proxies.secret, data)), new_events)


@lru_cache(maxsize=4)  # the routes are unchanged in most reconciles and `status` calls
def fitting(routes: Routes) -> Fitting:
    return Fitting(routes)


def fitted(routes: Routes) -> FittedConfiguration:
    return fitting(routes).result()


def warm_caches(routes: Routes) -> Iterator[WarmUpStep]:
    """Compute ``fitted(routes)``, in a thread if the routes are large."""
    if (pending := fitting(routes)).is_done:
        return
    if len(msgspec.msgpack.encode(routes.listeners)) > _INLINE_ROUTE_BYTES:
        yield pending.result
    else:
        pending.result()
        yield None


def left_out(routes: Routes | None) -> frozenset[size_limit.ConfigEntry]:
    return fitted(routes).left_out if routes is not None else frozenset()


def packed(files: Mapping[str, str]) -> dict[str, bytes]:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for name, text in files.items():
            member, data = tarfile.TarInfo(name), text.encode()
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
    # the main file names all others by content hash
    version = digest(files[haproxy.MAIN_FILE] + files.get(backends.FORBIDDEN, ""))
    archive = gzip.compress(out.getvalue(), compresslevel=6, mtime=0)
    return {VERSION_KEY: f"{version}\n".encode(), ARCHIVE_KEY: archive, SUPERVISOR_KEY: SUPERVISOR}


def check_size(data: Mapping[str, bytes]) -> None:
    """Raise TooLarge unless ``data`` fits in a Secret."""
    if (size_bytes := sum(map(len, data.values()))) > CONFIG_BYTES_MAX:
        raise TooLarge(size_bytes)


def secret_writes(view: View, name: str, data: dict[str, bytes] | None) -> list[Write]:
    """Return the write, if any, that sets the Secret ``name`` to ``data``; None deletes it. Raises TooLarge."""
    stored = view.get(Secret, names.NAMESPACE, name)
    if data is None:
        return [Remove(stored)] if stored is not None else []
    check_size(data)
    if stored is None:
        meta = ObjectMeta(name=name, namespace=names.NAMESPACE, labels={names.POD_LABEL: "config"})
        return [Create(Secret(metadata=meta, data=data, type="Opaque"))]
    return [] if stored.data == data else [Update(msgspec.structs.replace(stored, data=data))]
