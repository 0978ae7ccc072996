"""Convert a service's DNS names, published ports and networks. Pure.

A headless Service provides the name. It resolves to a second Service, which forwards every port and keeps its address
when a pod is replaced. Networks become pod labels, and a NetworkPolicy admits only pods that share a network.
"""

from __future__ import annotations

import re
from shlex import quote

from orchestr8.api.network.reservations import HostReservations
from orchestr8.api.validation import syntax
from orchestr8.api.well_known import ALL_PORTS, DNS_ALIASES, RESOLVES_TO
from orchestr8.applications.names import object_name
from orchestr8.compose import values
from orchestr8.compose.objects import Notes, Object, filled, label_value, labels, new_object
from orchestr8.compose.project import Project, Service, shared_namespaces

_NETWORK_LABEL = "network.compose.orchestr8.io/"
_DNS_NAME = re.compile(r"[a-z0-9_-]{1,63}(\.[a-z0-9_-]{1,63})*")
_MODES = ("", "host", "none", "bridge", "default")
_MAX_PORTS = 1000
_DISCARD_PORT = 9  # a Service with a cluster IP must list a port


class Networking:
    """A service's Services and NetworkPolicy (``objects``), and the pod fields that they require.

    ``owner`` is the service whose labels the pod has. A service that joins another's network has no objects.
    """

    def __init__(self, project: Project, name: str, owner: str, notes: Notes) -> None:
        self._project, self._name, self._notes = project, name, notes
        self._service = project.services[name]
        self._labels = labels(project.name, name)
        self._selector = labels(project.name, owner)
        self._mode = self._service.get("network_mode", "")
        self._network_owner = shared_namespaces(self._service).get("network_mode", "")
        if self._mode not in _MODES and not self._network_owner:
            notes.refuse("network_mode", "use host, none, bridge, or service:NAME with a service of this project")
        if self._mode and self._service["networks"]:
            notes.refuse("network_mode", "it cannot be combined with `networks`")
        self._networks = {each: project.networks[each] for each in self._service["networks"]}
        if self._mode in ("bridge", "default"):
            self._networks = {"default": project.networks.get("default", {})}
        self._is_internal = all(each.get("internal") for each in self._networks.values())
        self._published = self._published_ports()
        self.objects = [] if self._network_owner else [*self._name_services(), *self._port_services()]
        if self._mode != "host" and not self._network_owner:
            self.objects.append(self._policy())

    @property
    def pod_labels(self) -> dict[str, str]:
        return {self._label(name): "member" for name in self._networks}

    @property
    def container_ports(self) -> list[Object]:
        return [
            filled(
                containerPort=port["target"],
                protocol=port["protocol"].upper(),
                hostPort=port["published"],
                hostIP=port.get("host_ip"),
            )
            for port in self._published
            if _is_host_port(port)
        ]

    def pod_fields(self) -> Object:
        service, on_host = self._service, self._mode == "host"
        hostname = service.get("hostname", "").lower()
        if hostname and (on_host or syntax.subdomain(hostname) or len(hostname) > 64):
            self._notes.ignore(
                "hostname", "the pod uses the node's hostname" if on_host else f"{hostname!r} is not a valid hostname"
            )
            hostname = ""
        if hostname and self._network_owner:
            self._notes.ignore("hostname", f"the service has the hostname of {self._network_owner}")
            hostname = ""
        options = [each.partition(":") for each in service.get("dns_opt", ())]
        return filled(
            hostNetwork=on_host or None,
            dnsPolicy="ClusterFirstWithHostNet" if on_host else None,
            **{"hostnameOverride" if syntax.label(hostname) else "hostname": hostname},
            hostAliases=self._host_aliases(),
            dnsConfig=filled(
                searches=[each for each in service.get("dns_search", ()) if each not in ("", ".")],
                options=[filled(name=name, value=value) for name, _, value in options],
            ),
        )

    def _host_aliases(self) -> list[Object]:
        names: dict[str, list[str]] = {}
        for name, _, address in (each.lower().partition("=") for each in self._service.get("extra_hosts", ())):
            if address == "host-gateway":
                self._notes.ignore("extra_hosts", f"{name}: a pod's node is not known in advance; use an IP address")
            elif problem := syntax.address(address) or syntax.subdomain(name):
                self._notes.refuse("extra_hosts", f"{name}={address}: {problem}")
            else:
                names.setdefault(address, []).append(name)
        return [{"ip": address, "hostnames": each} for address, each in names.items()]

    # -- names ----------------------------------------------------------------------------------------------

    def _name_services(self) -> list[Object]:
        spec = {"selector": self._selector, "publishNotReadyAddresses": True}
        named = new_object("Service", object_name(self._name), self._labels, spec={"clusterIP": "None", **spec})
        annotations = filled(**{DNS_ALIASES: ",".join(self._aliases())})
        if self._mode in ("host", "none") or self._service.get("deploy", {}).get("endpoint_mode") == "dnsrr":
            return [_annotated(named, annotations)]
        name, ports = object_name(self._name, "stable-ip"), [{"name": "discard", "port": _DISCARD_PORT}]
        stable = new_object("Service", name, self._labels, spec={**spec, "ports": ports})
        return [_annotated(stable, {ALL_PORTS: "true"}), _annotated(named, annotations | {RESOLVES_TO: name})]

    def _aliases(self) -> list[str]:
        """Return the other names by which containers would find this service in Docker."""
        service = self._service
        links = (
            link.partition(":") for other in self._project.all_services.values() for link in other.get("links", ())
        )
        aliases = [alias for each in service["networks"].values() for alias in each.get("aliases", ())]
        aliases += [alias for target, _, alias in links if target == self._name and alias]
        for alias in aliases:
            if not _DNS_NAME.fullmatch(alias.lower()):
                self._notes.ignore("networks", f"the alias {alias!r} is not a valid DNS name")
        names = [self._name, service.get("container_name", ""), service.get("hostname", ""), *aliases]
        if "deploy" in service:
            names += [f"tasks.{self._name}", f"{self._project.name}_{self._name}"]  # Swarm's names
        elif "scale" in service:
            names.append(f"tasks.{self._name}")
        return sorted({each.lower() for each in names if _DNS_NAME.fullmatch(each.lower())} - {object_name(self._name)})

    # -- ports ----------------------------------------------------------------------------------------------

    def _published_ports(self) -> list[Object]:
        """Return the ports that can be published. ``published`` is a number, or None for any free port."""
        written = self._service.get("ports", ())
        if written and self._network_owner:
            self._notes.ignore("ports", f"publish them on {self._network_owner}, whose network the service uses")
            return []
        if written and (self._mode == "host" or self._is_internal):
            why = (
                "the service already uses the host's ports"
                if self._mode == "host"
                else ("all of the service's networks are internal")
            )
            self._notes.ignore("ports", why)
            return []
        if len(written) > _MAX_PORTS:
            self._notes.refuse("ports", f"more than {_MAX_PORTS} ports: use network_mode: host")
            return []
        found: dict[object, Object] = {}
        for port in written:
            address = "" if port.get("host_ip") in (None, "0.0.0.0", "::") else port["host_ip"]
            number = values.port_range(port.get("published") or 0)[0] or None
            if address.startswith("127.") or address == "::1":
                ports = f"{number or ''}:{port['target']}"
                forward = f"deploy/{quote(object_name(self._name))} {quote(ports)}"
                self._notes.ignore(
                    "ports",
                    f"pods cannot be published on {address}; use `orchestr8 port-forward {forward} -n NAMESPACE`",
                )
            elif why := HostReservations().port_problem(port["protocol"].upper(), number or 0):
                self._notes.refuse("ports", f"{why}: publish a different port")
            elif address and not number:
                self._notes.refuse("ports", f"publishing on {address} requires a port number")
            else:
                key = address, number or -port["target"], port["protocol"]
                if found.get(key, port)["target"] != port["target"]:
                    self._notes.refuse("ports", f"{number} is published twice")
                found[key] = port | {"host_ip": address, "published": number}
        return list(found.values())

    def _port_services(self) -> list[Object]:
        fixed = [port for port in self._published if port["published"] and not _is_host_port(port)]
        ephemeral = [port for port in self._published if not port["published"]]
        return [
            new_object(
                "Service",
                object_name(self._name, suffix),
                self._labels,
                spec={**kind, "selector": self._selector, "ports": [_service_port(port) for port in ports]},
            )
            for suffix, kind, ports in (
                ("published", {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False}, fixed),
                ("node-ports", {"type": "NodePort"}, ephemeral),
            )
            if ports
        ]

    # -- networks -------------------------------------------------------------------------------------------

    def _label(self, network: str) -> str:
        """Return the label for a network's pods, based on the name that Docker would give the network."""
        definition = self._networks[network]
        unnamed = network if definition.get("external") else f"{self._project.name}_{network}"
        return _NETWORK_LABEL + label_value(definition.get("name") or unnamed)

    def _policy(self) -> Object:
        peers = [
            {"podSelector": {"matchLabels": {self._label(name): "member"}}}
            | ({"namespaceSelector": {}} if _is_shared(definition) else {})
            for name, definition in self._networks.items()
        ]
        ports = [{"port": port["target"], "protocol": port["protocol"].upper()} for port in self._published]
        spec = filled(
            podSelector={"matchLabels": self._selector},
            policyTypes=["Ingress", "Egress"] if self._is_internal else ["Ingress"],
            ingress=[{key: items} for key, items in (("from", peers), ("ports", ports)) if items],
            egress=[{"to": peers}] if self._is_internal and peers else None,
        )
        return new_object("NetworkPolicy", object_name(self._name), self._labels, spec=spec)


def _annotated(document: Object, annotations: dict[str, str]) -> Object:
    return document | {"metadata": document["metadata"] | filled(annotations=annotations)}


def _is_shared(network: Object) -> bool:
    """Return whether other projects may join a network."""
    return any(network.get(key) for key in ("external", "name", "attachable"))


def _is_host_port(port: Service) -> bool:
    return bool(port["published"] and (port["mode"] == "host" or port["host_ip"]))


def _service_port(port: Object) -> Object:
    number = port["published"] or port["target"]
    return filled(
        name=object_name(port.get("name") or port["protocol"], str(number)),
        port=number,
        targetPort=port["target"],
        protocol=port["protocol"].upper(),
        appProtocol=port.get("app_protocol"),
    )
