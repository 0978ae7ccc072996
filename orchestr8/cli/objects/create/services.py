"""The `create service` and `create ingress` commands."""

from __future__ import annotations

from collections.abc import Sequence

import click

from orchestr8.cli.objects.create.new_objects import Document, creates, number_or_name, split_values
from orchestr8.cli.options.arguments import parse_pairs
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import BadRequest

_tcp = click.option(
    "--tcp", multiple=True, metavar="PORT[:TARGET]", help="Port of the Service, and the pods' port if it differs."
)


@click.group(
    epilog="""\b
Examples:
  orchestr8 create service clusterip web --tcp=80:8080
  orchestr8 create service nodeport web --tcp=80 --node-port=30080
"""
)
def service() -> None:
    """Create a Service for the pods labelled app=NAME.

    To select other pods, use `orchestr8 expose`.
    """


@service.add_command
@creates("clusterip", "service clusterip web --tcp=80:8080\nservice clusterip db --clusterip=None")
@click.argument("name")
@_tcp
@click.option("--clusterip", metavar="ADDRESS", help="Cluster IP to use, or None for a headless Service.")
def cluster_ip(cluster: Cluster, name: str, tcp: tuple[str, ...], clusterip: str | None) -> Document:
    """Create a Service with a cluster-internal IP address."""
    return _service(name, "ClusterIP", tcp, needs_port=clusterip != "None", clusterIP=clusterip)


@service.add_command
@creates("nodeport", "service nodeport web --tcp=80:8080 --node-port=30080")
@click.argument("name")
@_tcp
@click.option("--node-port", type=int, metavar="PORT", help="Port to open on every node; default: any free port.")
def node_port(cluster: Cluster, name: str, tcp: tuple[str, ...], node_port: int | None) -> Document:
    """Create a Service that is exposed on a port of every node."""
    document = _service(name, "NodePort", tcp)
    for port in document["spec"]["ports"]:
        port |= {"nodePort": node_port} if node_port else {}
    return document


@service.add_command
@creates("loadbalancer", "service loadbalancer web --tcp=80:8080")
@click.argument("name")
@_tcp
def load_balancer(cluster: Cluster, name: str, tcp: tuple[str, ...]) -> Document:
    """Create a Service with an external IP address."""
    return _service(name, "LoadBalancer", tcp)


@service.add_command
@creates("externalname", "service externalname db --external-name=db.example.com")
@click.argument("name")
@click.option("--external-name", required=True, metavar="HOST", help="Host name that the Service resolves to.")
@_tcp
def external_name(cluster: Cluster, name: str, external_name: str, tcp: tuple[str, ...]) -> Document:
    """Create a Service that is a DNS alias for an external host."""
    return _service(name, "ExternalName", tcp, needs_port=False, externalName=external_name)


def _service(name: str, kind: str, tcp: Sequence[str], *, needs_port: bool = True, **spec: str | None) -> Document:
    ports = [_parse_port(text) for text in split_values(tcp)]
    if needs_port and not ports:
        raise BadRequest("specify a port with --tcp PORT[:TARGET]")
    optional_fields = {field: value for field, value in spec.items() if value}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"type": kind, "selector": {"app": name}, **({"ports": ports} if ports else {}), **optional_fields},
    }


def _parse_port(text: str) -> Document:
    port, _, target = text.partition(":")
    if not port.isdecimal():
        raise BadRequest(f"--tcp {text}: expected PORT or PORT:TARGET, such as 80:8080")
    return {
        "name": text.replace(":", "-"),
        "port": int(port),
        "protocol": "TCP",
        "targetPort": number_or_name(target or port),
    }


@creates(
    "ingress",
    'ingress web --rule="web.example.com/*=web:80"\n'
    'ingress web --rule="web.example.com/*=web:80,tls=web-cert" --rule="web.example.com/api=api:http"\n'
    "ingress all --default-backend=web:80",
)
@click.argument("name")
@click.option(
    "--rule",
    "rules",
    multiple=True,
    metavar="HOST/PATH=SERVICE:PORT[,tls=SECRET]",
    help="Routing rule. A path that ends in * is a prefix.",
)
@click.option("--default-backend", metavar="SERVICE:PORT", help="Backend for requests that match no rule.")
@click.option("--class", "ingress_class", metavar="NAME", help="Ingress class; default: the cluster's default class.")
@click.option(
    "--annotation", "annotations", multiple=True, metavar="NAME=VALUE", help="Annotation for the ingress controller."
)
def ingress(
    cluster: Cluster,
    name: str,
    rules: tuple[str, ...],
    default_backend: str | None,
    ingress_class: str | None,
    annotations: tuple[str, ...],
) -> Document:
    """Create an Ingress, which routes hosts and paths to Services."""
    if not rules and not default_backend:
        raise BadRequest("specify at least one --rule HOST/PATH=SERVICE:PORT, or --default-backend SERVICE:PORT")
    spec: Document = {}
    if ingress_class:
        spec["ingressClassName"] = ingress_class
    if default_backend:
        spec["defaultBackend"] = _parse_backend(default_backend)
    by_host: dict[str, list[Document]] = {}
    secrets: dict[str, str] = {}
    for rule in rules:
        path, _, tls = rule.partition(",")
        where, equals, backend = path.partition("=")
        host, slash, subpath = where.partition("/")
        if not equals or not slash or (tls and tls.partition("=")[0] != "tls"):
            raise BadRequest(f"--rule {rule}: expected HOST/PATH=SERVICE:PORT[,tls=SECRET]")
        kind = "Prefix" if subpath.endswith("*") else "Exact"
        path_rule = {"path": "/" + subpath.removesuffix("*"), "pathType": kind, "backend": _parse_backend(backend)}
        by_host.setdefault(host, []).append(path_rule)
        if tls:
            secrets.setdefault(host, tls.partition("=")[2])
    if by_host:
        spec["rules"] = [
            {**({"host": host} if host else {}), "http": {"paths": paths}} for host, paths in by_host.items()
        ]
    encrypted = []
    for secret in dict.fromkeys(secrets.values()):
        hosts = [host for host in secrets if host and secrets[host] == secret]
        encrypted.append({**({"hosts": hosts} if hosts else {}), **({"secretName": secret} if secret else {})})
    if any(encrypted):
        spec["tls"] = [each for each in encrypted if each]
    metadata = {"name": name, **({"annotations": parse_pairs(annotations)} if annotations else {})}
    return {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec}


def _parse_backend(text: str) -> Document:
    name, colon, port = text.partition(":")
    if not colon or not port:
        raise BadRequest(f"{text}: expected SERVICE:PORT")
    number = number_or_name(port)
    return {"service": {"name": name, "port": {"number" if isinstance(number, int) else "name": number}}}
