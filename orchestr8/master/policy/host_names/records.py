"""Store the owners of host names in ConfigMaps in kube-system, where no tenant can write.

Each owning namespace has its own ConfigMap, so that one namespace cannot use up another's space. A further ConfigMap
marks that the hosts which existed before the first record have been adopted.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from functools import lru_cache

import msgspec

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.machinery import selectors
from orchestr8.api.meta import ObjectMeta
from orchestr8.limits import KIB
from orchestr8.master.policy.host_names.approvals import namespace_uid
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Remove, Update, Write
from orchestr8.store.view import View

KINDS = frozenset({"ConfigMap", "Namespace"})
# Together these two limits, which apply to each namespace, stay below a ConfigMap's 1 MiB.
HOST_BYTES_MAX = 512 * KIB
SHARED_PATHS_MAX = 20_000
_NAMESPACE, _MARKER = "kube-system", "orchestr8-hosts"
_PREFIX = f"{_MARKER}."
_LABELS = {"orchestr8.io/host-owners": "true"}
_SELECTOR = selectors.from_labels(_LABELS)
_UID_KEY, _HOSTS_KEY = "namespaceUID", "hosts"


class HostRecord(msgspec.Struct, frozen=True, gc=False):
    """A host's owner. ``shared`` holds digests of the paths that other namespaces may keep, with their UIDs."""

    namespace: str
    shared: frozenset[str] = frozenset()


def host_bytes(host: str) -> int:
    return len(host) + len('"":[],')


def is_record(key: Key) -> bool:
    return key[:2] == ("ConfigMap", _NAMESPACE) and key.name.partition(".")[0] == _MARKER


def has_started(view: View) -> bool:
    return view.stored("ConfigMap", _NAMESPACE, _MARKER) is not None


def read_records(view: View) -> dict[str, HostRecord]:
    """Return the record of each host, without those of a namespace that was deleted, even if its name is back."""
    return view.derived(KINDS, _read_records)


def record_writes(view: View, desired: Mapping[str, HostRecord]) -> list[Write]:
    """Return the writes that store exactly these records. The marker is last, because the plan may be split."""
    by_namespace: dict[str, dict[str, list[str]]] = defaultdict(dict)
    for host, record in desired.items():
        by_namespace[record.namespace][host] = sorted(record.shared)
    writes: list[Write] = []
    for namespace, hosts in by_namespace.items():
        stored = view.get(ConfigMap, _NAMESPACE, _PREFIX + namespace)
        text = msgspec.json.encode(hosts, order="sorted").decode()
        data = {_UID_KEY: namespace_uid(view, namespace), _HOSTS_KEY: text}
        if stored is None:
            meta = ObjectMeta(name=_PREFIX + namespace, namespace=_NAMESPACE, labels=_LABELS)
            writes.append(Create(ConfigMap(metadata=meta, data=data)))
        elif stored.data != data or not _SELECTOR.matches(stored.metadata.labels):
            meta = msgspec.structs.replace(stored.metadata, labels=stored.metadata.labels | _LABELS)
            writes.append(Update(msgspec.structs.replace(stored, metadata=meta, data=data)))
    writes += [Remove(each) for namespace, each in _stored(view).items() if namespace not in by_namespace]
    if not has_started(view):
        writes.append(Create(ConfigMap(metadata=ObjectMeta(name=_MARKER, namespace=_NAMESPACE))))
    return writes


def _stored(view: View) -> dict[str, ConfigMap]:
    found = view.matching(ConfigMap, _NAMESPACE, _SELECTOR)
    return {each.metadata.name.removeprefix(_PREFIX): each for each in found if each.metadata.name.startswith(_PREFIX)}


def _read_records(view: View) -> dict[str, HostRecord]:
    records: dict[str, HostRecord] = {}
    for namespace, each in _stored(view).items():
        if each.data.get(_UID_KEY) == namespace_uid(view, namespace):
            records |= _decode(namespace, each.data.get(_HOSTS_KEY, ""))
    return records


@lru_cache(maxsize=16)
def _decode(namespace: str, text: str) -> dict[str, HostRecord]:
    try:
        hosts = msgspec.json.decode(text, type=dict[str, frozenset[str]])
    except msgspec.DecodeError:  # an administrator has damaged it, and the controller writes it again
        return {}
    unshared = HostRecord(namespace)
    return {host: HostRecord(namespace, shared) if shared else unshared for host, shared in hosts.items()}
