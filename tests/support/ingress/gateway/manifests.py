"""Builders of Gateway API objects. The default namespace is default, and the default Gateway is main."""

from __future__ import annotations

import base64

GROUP = "gateway.networking.k8s.io"
ALL = {"namespaces": {"from": "All"}}


def custom(kind, name, **spec):
    namespace, _, name = name.rpartition("/")
    meta = {"name": name} | ({} if kind == "GatewayClass" else {"namespace": namespace or "default"})
    return {"apiVersion": f"{GROUP}/v1", "kind": kind, "metadata": meta, "spec": spec}


def core(kind, name, **fields):
    return {"apiVersion": "v1", "kind": kind, "metadata": custom(kind, name)["metadata"], **fields}


def ref(name, **more):
    namespace, _, name = name.rpartition("/")
    return {"name": name, **({"namespace": namespace} if namespace else {}), **more}


def listener(name="http", hostname="", port=80, protocol="HTTP", **more):
    return {"name": name, "port": port, "protocol": protocol, **({"hostname": hostname} if hostname else {}), **more}


def https(name="https", hostname="", port=443, secret="site", protocol="HTTPS", **more):
    reference = ref(secret) if isinstance(secret, str) else secret
    return listener(name, hostname, port, protocol, tls={"certificateRefs": [reference]}, **more)


def passthrough(name="tls", hostname="", port=443, **more):
    return listener(name, hostname, port, "TLS", tls={"mode": "Passthrough"}, **more)


def gateway(*listeners, name="main", **spec):
    return custom("Gateway", name, **{"gatewayClassName": "orchestr8", "listeners": listeners or [listener()], **spec})


def listener_set(name, *listeners, parent="default/main"):
    return custom("ListenerSet", name, parentRef=ref(parent), listeners=listeners)


def backend(name, port=8080, **more):
    return ref(name, port=port, **more)


def prefix(value, **more):
    return {"path": {"type": "PathPrefix", "value": value}, **more}


def exact(value, **more):
    return {"path": {"type": "Exact", "value": value}, **more}


def values(**named):
    return [{"name": name, "value": value} for name, value in named.items()]


def filter_of(type_, **fields):
    field = {"URLRewrite": "urlRewrite", "CORS": "cors"}.get(type_, type_[0].lower() + type_[1:])
    return {"type": type_, field: fields}


def rule(to, *matches, **more):
    """Return a route rule. ``to`` is a Service name or a list of backends, and a string match is a path prefix."""
    backends = [backend(to)] if isinstance(to, str) else to
    asked = [prefix(each) if isinstance(each, str) else each for each in matches]
    return {"backendRefs": backends, **({"matches": asked} if asked else {}), **more}


def route(*rules, name="web", kind="HTTPRoute", parents=("default/main",), hostnames=()):
    """Return a route. A string parent names a Gateway, optionally followed by ``#LISTENER``."""
    references = [
        ref(each.partition("#")[0], **({"sectionName": each.partition("#")[2]} if "#" in each else {}))
        if isinstance(each, str)
        else each
        for each in parents
    ]
    spec = {"parentRefs": references, "rules": rules or [rule("v1")]}
    return custom(kind, name, **spec, **({"hostnames": hostnames} if hostnames else {}))


def tls_route(to, *hostnames, **more):
    backends = [backend(to, 8443)] if isinstance(to, str) else to
    return route(rule(backends), kind="TLSRoute", hostnames=hostnames, **more)


def grant(called, source, target, source_namespace="default", source_group=GROUP, **to):
    sources = [{"group": source_group, "kind": source, "namespace": source_namespace}]
    return custom("ReferenceGrant", called, **{"from": sources, "to": [{"group": "", "kind": target, **to}]})


def near_grants(source, target, name):
    """Return grants that each differ in one field from a grant that lets ``source`` refer to ``name`` in other."""
    return [
        grant("default/elsewhere", source, target),
        grant("other/from-group", source, target, source_group="example.com"),
        grant("other/from-kind", "TCPRoute", target),
        grant("other/from-namespace", source, target, source_namespace="third"),
        grant("other/to-group", source, target, group="example.com"),
        grant("other/to-kind", source, "Pod"),
        grant("other/to-name", source, target, name=f"not-{name}"),
    ]


def tls_secret(name, certificate):
    data = {"tls.crt": certificate.chain, "tls.key": certificate.key}
    encoded = {entry: base64.b64encode(text.encode()).decode() for entry, text in data.items()}
    return core("Secret", name, type="kubernetes.io/tls", data=encoded)


def authorities(name, pem):
    return core("ConfigMap", name, data={"ca.crt": pem})


def editor(user, namespace, role="edit"):
    """Return the binding of a role to a user."""
    group = "rbac.authorization.k8s.io"
    subjects, reference = [{"kind": "User", "name": user}], {"apiGroup": group, "kind": "ClusterRole", "name": role}
    return core("RoleBinding", f"{namespace}/{user}", subjects=subjects, roleRef=reference) | {
        "apiVersion": f"{group}/v1"
    }


def ingress(name, host, service="v3", secret=""):
    paths = [{"path": "/", "pathType": "Prefix", "backend": {"service": {"name": service, "port": {"number": 8080}}}}]
    spec = {"rules": [{"http": {"paths": paths}, **({"host": host} if host else {})}]}
    spec |= {"tls": [{"hosts": [host], "secretName": secret}]} if secret else {}
    return core("Ingress", name, spec=spec) | {"apiVersion": "networking.k8s.io/v1"}
