"""Pack a configuration into the Secret that proxies mount. Pure.

The files travel as one compressed archive: a proxy reads all of one version, and more of them fit.
"""

from __future__ import annotations

import gzip
import io
import tarfile
from collections.abc import Iterable, Mapping
from functools import lru_cache

import msgspec

from orchestr8.api.config import Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.limits import KIB
from orchestr8.master.controllers import ingress as names
from orchestr8.master.controllers.proxy import backends, complaints, haproxy
from orchestr8.master.controllers.proxy.files import digest
from orchestr8.master.controllers.proxy.pods import SUPERVISOR, SUPERVISOR_KEY, ProxySet
from orchestr8.master.controllers.routes import room
from orchestr8.master.controllers.routes.model import Listener, Routes
from orchestr8.store.plan import Create, Plan, PlannedEvent, Remove, Update, Write
from orchestr8.store.view import View

CONFIG_BYTES_MAX = 768 * KIB  # in base64 it is 1 MiB, which masters of every version can write
VERSION_KEY, ARCHIVE_KEY = "version", "routes.tar.gz"
NO_ROOM = (
    f"the proxies' configuration is full ({CONFIG_BYTES_MAX // KIB} KiB), and this namespace has more than its share of"
    " it: use fewer certificates, hosts or rules"
)


class TooLarge(Exception):
    """Says that a configuration does not fit into a Secret."""

    def __init__(self, size_bytes: int) -> None:
        text = f"all routes together need {size_bytes} bytes of configuration, {CONFIG_BYTES_MAX} can be told to nodes"
        self.message = f"{text}: changes are not served any more"
        super().__init__(self.message)


class FittedConfiguration(msgspec.Struct, frozen=True):
    """Holds the data of a Secret, and what there was no room for."""

    data: dict[str, bytes]
    left_out: frozenset[room.Holding]


def config_plan(view: View, proxies: ProxySet, routes: Routes | None, events: Iterable[PlannedEvent]) -> Plan:
    """Plan that ``proxies`` get their routes, and the ``events`` that are new. None removes the Secret.

    Raises TooLarge if what belongs to no namespace does not fit.
    """
    marked = complaints.marked(events)
    data = {**fitted(routes).data, complaints.TOLD_KEY: b"".join(marked)} if routes is not None else None
    untold = complaints.untold(marked, view.get(Secret, names.NAMESPACE, proxies.secret))
    return Plan(tuple(secret_writes(view, proxies.secret, data)), untold)


@lru_cache(maxsize=4)  # most decisions, and `status`, find the routes as they were
def fitted(routes: Routes) -> FittedConfiguration:
    data: dict[str, bytes] = {}

    def fill(listeners: tuple[Listener, ...]) -> float:
        data.update(packed(haproxy.configuration(msgspec.structs.replace(routes, listeners=listeners))))
        return (sum(map(len, data.values())) + complaints.TOLD_BYTES_MAX) / CONFIG_BYTES_MAX

    return FittedConfiguration(data, room.overflow(routes.listeners, fill))  # its last try is what stays


def left_out(routes: Routes | None) -> frozenset[room.Holding]:
    return fitted(routes).left_out if routes is not None else frozenset()


def packed(files: Mapping[str, str]) -> dict[str, bytes]:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for name, text in files.items():
            member, data = tarfile.TarInfo(name), text.encode()
            member.size = len(data)
            tar.addfile(member, io.BytesIO(data))
    version = digest(files[haproxy.MAIN_FILE] + files.get(backends.FORBIDDEN, ""))  # it names all others by content
    archive = gzip.compress(out.getvalue(), compresslevel=6, mtime=0)
    return {VERSION_KEY: f"{version}\n".encode(), ARCHIVE_KEY: archive, SUPERVISOR_KEY: SUPERVISOR}


def check_size(data: Mapping[str, bytes]) -> None:
    """Raise TooLarge unless ``data`` fits into a Secret."""
    if (size_bytes := sum(map(len, data.values()))) > CONFIG_BYTES_MAX:
        raise TooLarge(size_bytes)


def secret_writes(view: View, name: str, data: dict[str, bytes] | None) -> list[Write]:
    """Return the write, if any, that makes the Secret ``name`` hold ``data``; None removes it. Raises TooLarge."""
    known = view.get(Secret, names.NAMESPACE, name)
    if data is None:
        return [Remove(known)] if known is not None else []
    check_size(data)
    if known is None:
        meta = ObjectMeta(name=name, namespace=names.NAMESPACE, labels={names.POD_LABEL: "config"})
        return [Create(Secret(metadata=meta, data=data, type="Opaque"))]
    return [] if known.data == data else [Update(msgspec.structs.replace(known, data=data))]
