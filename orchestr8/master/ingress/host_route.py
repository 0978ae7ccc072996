"""Report how a host name is served for a namespace, for `deploy`, `certificate ingress-ca` and the dashboard.

    GET /orchestr8/v1/ingress-hosts/NAMESPACE/HOST[?dns=true]

The Ingress need not exist yet. Permission to list Ingresses is enough, because the response contains no key.
"""

from __future__ import annotations

import datetime as dt

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.dns01_settings import allowed_solver
from orchestr8.api.cluster.ingress_settings import HTTPS_PORT, READY_PATH
from orchestr8.api.core.configuration import Secret
from orchestr8.api.network.ingress import GROUP
from orchestr8.errors import NotFound
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.admission.host_names import may_write_ingresses
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.controllers.warm_ups import warm_up
from orchestr8.master.ingress.acme import certificate_orders, cluster_ca
from orchestr8.master.ingress.acme.issuer import resolve_host
from orchestr8.master.ingress.classic import controller, nginx, summaries
from orchestr8.master.ingress.gateway.hosts import hosts
from orchestr8.master.ingress.routes.certificates import read_certificate
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.pki.ca import split_bundle
from orchestr8.pki.user_certificates import host_names
from orchestr8.store.view import View

_LOOKUP_SECONDS = 5.0
_USE_LOAD_BALANCER = (
    "A node's address is unreachable while that node is down. Use a load balancer that checks"
    f" {READY_PATH} on each node, or add a DNS record for every node."
)
_USE_FLOATING_ADDRESS = (
    "A node's address is unreachable while that node is down. For an address that moves between the nodes, run"
    f" `orchestr8 cluster set-address IP`. In a cloud, use a load balancer that checks {READY_PATH} on each node, or"
    " add a DNS record for every node."
)


class IngressHostReport(msgspec.Struct, kw_only=True, rename="camel"):
    """The state of one host name, as one namespace sees it."""

    enabled: bool  # whether Ingresses are served at all
    acme: bool
    dns01: bool  # whether ACME validates the host through DNS, so that it needs no open port
    url: str
    taken: bool  # by another namespace, or by a Gateway
    addresses: tuple[str, ...] = ()  # the floating address, or those of the ready proxies
    address_advice: str = ""  # how to keep the site reachable when a node stops, if the addresses do not
    problems: dict[str, tuple[str, ...]] = {}  # by the name of each Ingress that has this host
    restricted: tuple[str, ...] = ()  # those of them that restrict access
    issuer: str = ""  # cluster, acme or user; "" until there is a certificate for the host
    certificate: str = ""
    ca: str = ""  # only if the issuer is the cluster
    ca_hosts: tuple[str, ...] = ()  # the names for which that CA can sign
    resolved: tuple[str, ...] | None = None  # with ``dns``, the host's addresses, unless this master got no answer


async def answer(deps: FeatureDeps, call: Call) -> Response:
    if call.request.method != "GET" or len(call.rest) != 2 or not all(call.rest):
        raise NotFound(NO_SUCH_RESOURCE)
    namespace, host = call.rest
    call.require(Attributes("list", GROUP, "ingresses", namespace=namespace))
    await warm_up(controller.warm_caches, deps.store.view(), deps.clock)
    report = host_report(deps.store.view(), namespace, host.lower(), deps.clock.now(), call.identity)
    if call.request.query.flag("dns") and report.problems:  # only for a name that the namespace serves
        with trio.move_on_after(_LOOKUP_SECONDS):
            report.resolved = tuple(sorted(set(await resolve_host(host))))
    return json_response(report)


def host_report(
    view: View, namespace: str, host: str, now: dt.datetime, user: Identity | None = None
) -> IngressHostReport:
    settings, claims = cluster_settings(view).spec.ingress, hosts(view)
    naming = [each for each in summaries.served(view) if host in each.claimed]
    report = IngressHostReport(
        enabled=bool(settings.enabled),
        acme=bool(settings.acme.directory),
        dns01=allowed_solver(settings.acme.dns01, namespace, host) is not None,
        url=f"https://{host}" + ("" if settings.https_port in (None, HTTPS_PORT) else f":{settings.https_port}"),
        taken=host in claims.won or _is_foreign(view, namespace, host, user),
    )
    own = [each for each in naming if each.ingress.metadata.namespace == namespace]
    if not own or not report.enabled or report.taken:
        return report
    report.addresses, problems = controller.site_addresses(view), controller.problems(view)
    if len(controller.chosen_nodes(view)) > 1 and not (controller.floating_address(view) or settings.trusted_proxies):
        report.address_advice = _USE_LOAD_BALANCER if cluster_settings(view).spec.api.address else _USE_FLOATING_ADDRESS
    report.problems = {each.ingress.metadata.name: problems.get(each.name, ()) for each in own}
    report.restricted = tuple(
        each.ingress.metadata.name for each in own if nginx.annotated(view, each.ingress).restrictions
    )
    names = [tls.secret_name or "" for each in own for tls in each.ingress.spec.tls if host in tls.hosts]
    if names and (secret := view.get(Secret, namespace, names[0])) is not None:
        _add_certificate(report, view, secret, host, now)
    return report


def _is_foreign(view: View, namespace: str, host: str, user: Identity | None) -> bool:
    """Return whether an application that ``user`` deploys in the namespace would not own the host."""
    ownership = hosts(view).ownership
    reserved = ownership.reserved_by(host)
    if reserved is None or reserved.owner == namespace:
        return False
    is_permitted = reserved.lists(namespace) or (user is not None and may_write_ingresses(user, view, reserved.owner))
    return reserved.host == host or not is_permitted


def _add_certificate(report: IngressHostReport, view: View, secret: Secret, host: str, now: dt.datetime) -> None:
    namespace, name, issuer = secret.metadata.namespace, secret.metadata.name, certificate_orders.issuer_of(secret)
    found = read_certificate(view, namespace, name)
    if isinstance(found, str):
        return
    if {host, f"*.{host.partition('.')[2]}"}.isdisjoint(host_names(found.chain)):
        if issuer == "user":  # otherwise it is about to be replaced
            problem = f"secret {namespace}/{name} is not valid for {host}: replace or delete it"
            report.problems = {ingress: (*texts, problem) for ingress, texts in report.problems.items()}
        return
    report.issuer, report.certificate = issuer, split_bundle(found.chain.encode())[0].decode()
    for order in cluster_ca.requested_orders(view, namespace) if issuer == "cluster" else ():
        if order.secret == name and (authority := cluster_ca.find_ca(view, order)) is not None:
            # The namespace's editors can replace ca.crt, so it is returned only after verification.
            report.ca = authority.authority(now, secret.data.get("ca.crt", b"")).certificate_pem.decode()
            report.ca_hosts = order.hosts
