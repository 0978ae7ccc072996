"""Publish the authentication settings for extension API servers, and the Role that can read them. Pure.

Programs built on Kubernetes' apiserver library read kube-system/extension-apiserver-authentication at startup.
Source: Kubernetes, "Configure the Aggregation Layer".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from orchestr8.api.access.rbac import PolicyRule, Role
from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.fields import change
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.access import trust_record
from orchestr8.master.controllers import Moment
from orchestr8.master.state.batches import key_of
from orchestr8.pki import front_proxy
from orchestr8.pki.trust import Trust
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Create, Plan, Update, Write
from orchestr8.store.view import Change, View

_KEY = Key("ConfigMap", "kube-system", "extension-apiserver-authentication")
_READER = Role(
    metadata=ObjectMeta(
        name=f"{_KEY.name}-reader", namespace=_KEY.namespace, labels={"kubernetes.io/bootstrapping": "rbac-defaults"}
    ),
    rules=(
        PolicyRule(
            api_groups=("",), resources=("configmaps",), resource_names=(_KEY.name,), verbs=("get", "list", "watch")
        ),
    ),
)
_WATCHED_KEYS = frozenset({_KEY, key_of(_READER), Key("Namespace", "", _KEY.namespace), trust_record.KEY})


def decide(view: View, key: Key, now: Moment, trust: Trust | None) -> Plan:
    """Reconcile the ConfigMap and the Role; ``key`` is constant."""
    if trust is None or view.get(Namespace, "", _KEY.namespace) is None:
        return NOTHING
    trusted = trust.authorities.trusted
    data = {
        "client-ca-file": trust.authorities.bundle_pem.decode(),
        "requestheader-allowed-names": f'["{front_proxy.CLIENT_NAME}"]',
        "requestheader-client-ca-file": "".join(front_proxy.identity(each).ca_pem.decode() for each in trusted),
        "requestheader-extra-headers-prefix": '["X-Remote-Extra-"]',
        "requestheader-group-headers": '["X-Remote-Group"]',
        "requestheader-uid-headers": '["X-Remote-Uid"]',
        "requestheader-username-headers": '["X-Remote-User"]',
    }
    writes: list[Write] = []
    stored = view.get(ConfigMap, _KEY.namespace, _KEY.name)
    if stored is None:
        writes.append(Create(ConfigMap(metadata=ObjectMeta(name=_KEY.name, namespace=_KEY.namespace), data=data)))
    elif stored.data != data:
        writes.append(Update(change(stored, data=data)))
    if view.stored(*key_of(_READER)) is None:
        writes.append(Create(_READER))
    return Plan(tuple(writes))


def affected(change: Change, view: View) -> Iterator[Key]:
    if change.key in _WATCHED_KEYS:
        yield _KEY


def all_keys(view: View) -> Iterable[Key]:
    return (_KEY,)
