"""Builders of Ingresses and the objects that they refer to."""

from __future__ import annotations

import base64
import datetime as dt
from typing import Any

from orchestr8.api import kinds
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.pki import ca, certificates
from orchestr8.store.command import Key, Put, Txn, encode_batch
from orchestr8.store.state import State
from orchestr8.store.view import View

NOW = dt.datetime(2026, 1, 2, 3, 4, 5, tzinfo=dt.UTC)


def view_of(*objects: dict[str, Any]) -> View:
    state = State(kinds.LEVEL)
    put(state, *objects)
    return state.view()


def put(state: State, *objects: dict[str, Any]) -> None:
    for value in objects:
        obj = apply_defaults(codec.from_builtins(value["kind"], value))
        key = Key(obj.kind, obj.metadata.namespace or "", obj.metadata.name)
        (result,) = state.apply(encode_batch([Txn("", (), (Put(key, codec.encode(obj)),))]))
        assert not result.error, result


def ingress(
    name: str = "web", *rules: tuple[str, str, str, str], minute: int = 0, annotations: Any = None, **spec: Any
) -> dict[str, Any]:
    """Return an Ingress. Each rule is (host, pathType, path, service:port)."""
    ingress_rules = [
        {
            **({"host": host} if host else {}),
            "http": {"paths": [{"pathType": kind, **({"path": path} if path else {}), "backend": backend(target)}]},
        }
        for host, kind, path, target in rules
    ]
    created = (NOW + dt.timedelta(minutes=minute)).isoformat().replace("+00:00", "Z")
    meta = {"name": name, "namespace": "shop", "creationTimestamp": created, "annotations": annotations or {}}
    return {
        "kind": "Ingress",
        "metadata": meta,
        "spec": {**({"rules": ingress_rules} if ingress_rules else {}), **spec},
    }


def backend(target: str) -> dict[str, Any]:
    name, _, port = target.partition(":")
    return {"service": {"name": name, "port": {"number": int(port)} if port.isdigit() else {"name": port}}}


def service(name: str, ip: str, *ports: tuple[str, int], **spec: Any) -> dict[str, Any]:
    listed = [{"name": each, "port": number} for each, number in ports or (("http", 80),)]
    fields = {"clusterIP": ip, "ports": listed, **spec}
    return {"kind": "Service", "metadata": {"name": name, "namespace": "shop"}, "spec": fields}


def settings(**ingress: Any) -> dict[str, Any]:
    return {
        "kind": "ClusterSettings",
        "metadata": {"name": "cluster"},
        "spec": {"ingress": {"enabled": True, **ingress}},
    }


def node(name: str, ip: str, *, haproxy: bool = True, **labels: str) -> dict[str, Any]:
    status = {"addresses": [{"type": "InternalIP", "address": ip}], "declaredFeatures": ["HAProxy"] * haproxy}
    return {"kind": "Node", "metadata": {"name": name, "labels": labels}, "status": status}


AUTHORITY = ca.create(NOW)


def tls(name: str, *, key: bytes = b"") -> dict[str, Any]:
    """Return a TLS Secret with a matching key, or with ``key`` if given."""
    own = ca.new_key()
    chain = certificates.issue(AUTHORITY, own.public_key(), certificates.master(name, ["h.com"]), NOW)
    pair = {"tls.crt": chain, "tls.key": key or ca.key_to_pem(own)}
    data = {part: base64.b64encode(value).decode() for part, value in pair.items()}
    return {
        "kind": "Secret",
        "metadata": {"name": name, "namespace": "shop"},
        "type": "kubernetes.io/tls",
        "data": data,
    }
