"""The `expose` command, which creates a Service from the ports and labels of existing pods."""

from __future__ import annotations

from collections.abc import Mapping
from shlex import quote
from typing import Any

import click

from orchestr8.applications.hosts import HostChange, host_warnings, main_host, updated_ingress
from orchestr8.applications.objects import APPLICATION_LABEL, USE_CLUSTER_CA, https_ingress
from orchestr8.cli.applications.deploy.hosts import checked_sites, parse_hosts, redirect_option
from orchestr8.cli.applications.deploy.reporting import keeping_stdout_for_objects
from orchestr8.cli.objects.changes import ChangeSender, with_change_options
from orchestr8.cli.objects.create.new_objects import create_object, number_or_name, with_overrides
from orchestr8.cli.objects.selection import SelectionOptions, with_file_selection
from orchestr8.cli.objects.site import wait_for_sites
from orchestr8.cli.objects.workloads.applications import LiveApplication, read_application
from orchestr8.cli.objects.workloads.pods import pod_spec_of, selector_labels
from orchestr8.cli.objects.writing import read_objects, write_objects
from orchestr8.cli.options.arguments import parse_map
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output.printing import print_warnings
from orchestr8.cli.transport.cluster import Cluster, duration_seconds
from orchestr8.compose.objects import ingress_name
from orchestr8.errors import BadRequest, Conflict

Document = dict[str, Any]
Port = tuple[int, str]  # number and protocol
_NAME_LENGTH = 63


@click.command(
    epilog="""\b
Examples:
  orchestr8 expose deploy/web  # Use the ports that the containers declare
  orchestr8 expose deploy/web --port 80 --target-port 8080
  orchestr8 expose pod web-1 --port 80 --name web --type NodePort
  orchestr8 expose deploy/web --host shop.example.org  # Also serve it over HTTPS
"""
)
@click.argument("what", nargs=-1, metavar="KIND NAME | KIND/NAME", shell_complete=complete_names())
@click.option(
    "--host", multiple=True, metavar="HOSTNAME", help="Also serve HTTPS under this name; HOSTNAME- removes it."
)
@redirect_option
@click.option("--timeout", default="5m", show_default=True, metavar="TIME", help="How long to wait with --host.")
@click.option("--port", "number", metavar="PORT", help="Port of the Service; default: the containers' ports.")
@click.option("--target-port", metavar="PORT", help="Pod port, by number or name; default: the Service's port.")
@click.option(
    "--protocol", type=click.Choice(("TCP", "UDP", "SCTP"), case_sensitive=False), help="Protocol; default: TCP."
)
@click.option("--name", metavar="NAME", help="Name of the Service; default: the object's name.")
@click.option("--type", "service_type", metavar="TYPE", help="ClusterIP, NodePort or LoadBalancer.")
@click.option("--cluster-ip", metavar="IP", help="Cluster IP to use, or None for a headless Service.")
@click.option(
    "--external-ip", metavar="IP", help="Additional IP address on which nodes accept traffic for the Service."
)
@click.option("--load-balancer-ip", metavar="IP", help="IP address to request for a LoadBalancer.")
@click.option(
    "--session-affinity",
    type=click.Choice(("None", "ClientIP")),
    help="Use ClientIP to send all requests from a client to the same pod.",
)
@click.option("--selector", metavar="LABELS", help="Selector for the pods; default: the object's.")
@click.option("-l", "--labels", metavar="LABELS", help="Labels of the Service; default: the object's.")
@click.option("--overrides", metavar="JSON", help="Inline JSON to merge into the generated Service.")
@click.option("--save-config", is_flag=True, help="Record the last-applied annotation for a later `apply`.")
@with_file_selection
@with_change_options
@with_cluster
def expose(
    cluster: Cluster,
    what: tuple[str, ...],
    selection: SelectionOptions,
    sender: ChangeSender,
    save_config: bool,
    overrides: str | None,
    host: tuple[str, ...],
    redirect: tuple[str, ...],
    timeout: str,
    **options: Any,
) -> None:
    """Create a Service for a workload or pod.

    With --host, also create an Ingress, wait until it serves HTTPS, and print the URL. An existing Service for the same
    pods is reused, and its earlier host names are kept.
    """
    selected = selection.objects(cluster, what)
    if len(selected) != 1:
        raise BadRequest("specify exactly one object to expose")
    (item, target), hosts = selected[0], parse_hosts(host, redirect)
    if item.resource.is_application:
        target = _application_target(cluster, read_application(cluster, item), has_hosts=any(hosts))
    if any(hosts):
        added = hosts._replace(main="", added=tuple(filter(None, (hosts.main, *hosts.added))))
        _expose_hosts(cluster, sender, target, added, duration_seconds(timeout), overrides, options)
        return
    service = service_for(target, **options)
    create_object(cluster, sender, with_overrides(service, overrides), "exposed", is_applied=save_config)


def _application_target(cluster: Cluster, app: LiveApplication, *, has_hosts: bool) -> Document:
    """Return the main workload. The host names of a Compose project lead to a Service of their own instead."""
    if not has_hosts or app.spec.source.compose is None:
        return cluster.get(app.main_workload(cluster))
    cluster.namespace = app.namespace
    if found := read_objects(cluster, {"Service": ingress_name(app.given_name)}):
        return found["Service"]
    raise BadRequest(
        f"app/{app.name} has no host name yet: give a Compose project its first with "
        f"`orchestr8 deploy --host HOSTNAME --name {quote(app.given_name)} -n {cluster.namespace}`"
    )


def _expose_hosts(
    cluster: Cluster,
    sender: ChangeSender,
    target: Document,
    hosts: HostChange,
    wait_seconds: float,
    overrides: str | None,
    options: dict[str, Any],
) -> None:
    name = options["name"] or target["metadata"]["name"][:_NAME_LENGTH]
    cluster.namespace = target["metadata"].get("namespace") or cluster.namespace

    def plan(live: Mapping[str, Document]) -> list[Document]:
        if service := live.get("Service"):
            _check_reusable(service, target, overrides, options)
        else:
            service = with_overrides(service_for(target, **options), overrides)
            service["metadata"]["namespace"] = cluster.namespace
        return [service, _ingress_for(service, hosts, options["number"], live.get("Ingress"))]

    before = read_objects(cluster, {"Ingress": name}).get("Ingress")
    sites = checked_sites(cluster, name, before, hosts)
    written = write_objects(cluster, sender, dict.fromkeys(("Service", "Ingress"), name), plan)
    print_warnings(host_warnings(hosts, before, written))
    if sites and not sender.is_dry:
        sites[0].enable_ingress()
        with keeping_stdout_for_objects(sender):
            wait_for_sites(sites, name, cluster.clock.monotonic_seconds() + wait_seconds)


def _check_reusable(service: Document, target: Document, overrides: str | None, options: dict[str, Any]) -> None:
    """Raise Conflict unless an existing Service selects the target's pods and agrees with the options."""
    name, selector = service["metadata"]["name"], service["spec"].get("selector") or {}
    if service["metadata"]["uid"] != target["metadata"].get("uid"):
        pod_labels = target["spec"].get("template", target)["metadata"].get("labels") or {}
        wanted = parse_map(options["selector"]) or pod_labels | selector_labels(target)
        if not selector or not selector.items() <= wanted.items():
            raise Conflict(f"Service {name} already exists and selects other pods: choose another --name")
    if overrides or any(value for option, value in options.items() if option not in ("name", "number")):
        requested = with_overrides(service_for(target, **options), overrides)["spec"]
        has_ports = all(
            any(port.items() <= each.items() for each in service["spec"].get("ports", ()))
            for port in requested.pop("ports", ())
        )
        if not has_ports or any(service["spec"].get(field) != value for field, value in requested.items()):
            raise Conflict(f"Service {name} already exists with other settings: omit them, or choose another --name")


def _ingress_for(service: Document, hosts: HostChange, number: str | None, live: Document | None) -> Document:
    metadata, name = service["metadata"], service["metadata"]["name"]
    ports = [each for each in service["spec"].get("ports", ()) if each.get("protocol", "TCP") == "TCP"]
    chosen = [each for each in ports if number in (None, str(each["port"]))]
    if len(chosen) != 1:
        offered = ", ".join(str(each["port"]) for each in ports) or "none"
        raise BadRequest(f"--host needs one TCP port of Service {name}, which has {offered}: specify it with --port")
    port = chosen[0].get("name") or chosen[0]["port"]
    # Other labels could make Helm or Compose treat the Ingress as theirs.
    labels = {key: value for key, value in metadata.get("labels", {}).items() if key == APPLICATION_LABEL}
    ingress = https_ingress(name, metadata["namespace"], main_host(hosts, live), port, labels)
    if live is not None:
        is_generated = USE_CLUSTER_CA in live["metadata"].get("annotations", {})
        paths = (live["spec"].get("rules") or [{}])[0].get("http")
        if not is_generated or paths != ingress["spec"]["rules"][0]["http"]:
            raise Conflict(f"Ingress {name} already exists with other settings: edit it, or choose another --name")
    return updated_ingress(ingress, live, hosts)


def service_for(
    document: Document,
    *,
    number: str | None = None,
    target_port: str | None = None,
    protocol: str | None = None,
    name: str | None = None,
    service_type: str | None = None,
    cluster_ip: str | None = None,
    external_ip: str | None = None,
    load_balancer_ip: str | None = None,
    session_affinity: str | None = None,
    selector: str | None = None,
    labels: str | None = None,
) -> Document:
    """Return the Service for an object. Raises BadRequest if it selects no pods or declares no ports."""
    metadata = document["metadata"]
    spec: Document = {"selector": parse_map(selector) or selector_labels(document)}
    if ports := _ports(document, number, (protocol or "").upper()):
        spec["ports"] = [
            {**port, "targetPort": number_or_name(target_port) if target_port else port["port"]} for port in ports
        ]
    elif cluster_ip != "None":
        raise BadRequest(f"the containers of {metadata['name']} declare no ports: specify one with --port")
    optional_fields = {
        "type": service_type,
        "clusterIP": cluster_ip,
        "externalIPs": [external_ip] if external_ip else None,
        "loadBalancerIP": load_balancer_ip if service_type == "LoadBalancer" else None,
        "sessionAffinity": session_affinity,
    }
    spec |= {field: value for field, value in optional_fields.items() if value}
    named = {"name": name or metadata["name"][:_NAME_LENGTH]}
    if service_labels := parse_map(labels) or metadata.get("labels"):
        named["labels"] = service_labels
    return {"apiVersion": "v1", "kind": "Service", "metadata": named, "spec": spec}


def _ports(document: Document, requested: str | None, protocol: str) -> list[Document]:
    """Return the Service's ports, with names if there are several."""
    container_ports = _declared_ports(document)
    if requested:
        numbers = requested.split(",")
        if not all(number.isdecimal() for number in numbers):
            raise BadRequest(f"--port {requested}: expected a port number")
    else:
        numbers = list(dict.fromkeys(str(number) for number, _ in container_ports))
    ports = []
    for index, number in enumerate(numbers, 1):
        protocols = [declared for port, declared in container_ports if str(port) == number] or ["TCP"]
        name = f"port-{index}" if len(numbers) > 1 else ""
        if protocol or len(protocols) == 1:
            named = [(name, protocol or protocols[0])]
        else:
            named = [(f"port-{index}-{each.lower()}", each) for each in protocols]
        ports += [
            {**({"name": name} if name else {}), "port": int(number), "protocol": protocol} for name, protocol in named
        ]
    return ports


def _declared_ports(document: Document) -> list[Port]:
    if document["kind"] == "Service":
        return [(port["port"], port.get("protocol", "TCP")) for port in document["spec"].get("ports") or ()]
    return [
        (port["containerPort"], port.get("protocol", "TCP"))
        for container in pod_spec_of(document)["containers"]
        for port in container.get("ports") or ()
    ]
