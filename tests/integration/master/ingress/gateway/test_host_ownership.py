"""Tests that a host name belongs to the namespace that named it first, with real admission, controllers and HAProxy.

The user ann edits the namespace default, with the Services v1 to v3. The user ed edits the namespace other, with far.
"""

from __future__ import annotations

import datetime as dt
import re

import pytest

from orchestr8.api.cluster.dns01_settings import Dns01Solver
from orchestr8.api.cluster.ingress_settings import AcmeSettings
from orchestr8.api.core.namespace import Namespace
from orchestr8.api.meta import with_metadata
from orchestr8.api.network.ingress import Ingress
from orchestr8.api.well_known import HOST_APPROVALS
from orchestr8.applications.objects import USE_CLUSTER_CA
from orchestr8.master.ingress.acme import certificate_orders, cluster_ca
from orchestr8.master.ingress.classic import controller, routing
from orchestr8.master.ingress.classic.annotation_reader import PREFIX
from orchestr8.master.ingress.host_route import host_report
from orchestr8.master.policy.host_names import records
from orchestr8.master.policy.host_names.claims import SHARE_HOSTS
from orchestr8.master.status.problems.listing import state_problems
from orchestr8.store.command import Delete, Key, Txn
from orchestr8.store.plan import UpdateStatus
from tests.support.ingress.gateway.lab import POOL
from tests.support.ingress.gateway.manifests import (
    ALL,
    editor,
    exact,
    gateway,
    https,
    ingress,
    listener,
    listener_set,
    route,
    rule,
    tls_secret,
)
from tests.support.ingress.proxy.routes import TRUST, certificate, shown

BANK, OUTPOST = "bank.example.com", "/outpost.goauthentik.io"
LONG_AGO = dt.datetime(2000, 1, 1, tzinfo=dt.UTC)
HTTP, HTTPS = 8080, 8443
PLAIN = listener(port=HTTP, allowedRoutes=ALL)


@pytest.fixture
def lab(lab):
    lab.configure(gateway={"enabled": True}, ingress={"enabled": True, "httpPort": HTTP, "httpsPort": HTTPS})
    lab.apply(editor("ann", "default"), editor("ed", "other"))
    lab.apply(tls_secret("other/mine", certificate("mine", BANK, "*.example.com")))
    return lab


def site(name, *urls, secret="", annotations=None, **spec):
    """Return an Ingress. A URL is HOST/PATH, with a leading = for an exact path."""
    service = {"name": "far" if name.startswith("other/") else "v1", "port": {"number": 8080}}
    rules = []
    for url in urls:
        host, _, path = url.lstrip("=").partition("/")
        entry = {
            "path": f"/{path}",
            "pathType": "Exact" if url[0] == "=" else "Prefix",
            "backend": {"service": service},
        }
        rules.append({"http": {"paths": [entry]}, **({"host": host} if host else {})})
    tls = [{"hosts": list(dict.fromkeys(each["host"] for each in rules)), "secretName": secret}] if secret else []
    made = ingress(name, "")
    made["metadata"]["annotations"] = {USE_CLUSTER_CA: "true", **(annotations or {})}
    return made | {"spec": {"rules": rules, "tls": tls, **spec}}


def reaches(lab, *urls):
    return lab.reaches(*urls, port=HTTP)


def owner(lab, host=BANK):
    record = records.read_records(lab.view).get(host)
    return record and record.namespace


def ordered(lab):
    """Return the hosts in each namespace's orders, which must be the same for every kind of issuer."""
    solver = Dns01Solver(domain="example.com", namespaces=("*",))
    results = [
        {(each.namespace, host) for each in orders for host in each.hosts}
        for orders in (
            cluster_ca.requested_orders(lab.view),
            certificate_orders.due_orders(lab.view, AcmeSettings(directory="d"), lab.now.wall),
            certificate_orders.due_orders(lab.view, AcmeSettings(directory="d", dns01=(solver,)), lab.now.wall),
        )
    ]
    assert results[0] == results[1] == results[2]
    return results[0]


def unserved(lab):
    return {each.hurts: each.cause for each in state_problems(lab.view, lab.now.wall) if each.reason == "NotServed"}


def annotate(lab, name, text, kind="Ingress"):
    lab.patch(kind, name, {"metadata": {"annotations": {SHARE_HOSTS: text}}})


def forget_records(lab):
    """Leave the state as an earlier release stores it."""
    for key, stored in lab.stored().items():
        if records.is_record(key):
            lab.api.store.commit(Txn("", (), (Delete(key),)))
        elif isinstance(stored.obj, Ingress):
            kept = {name: text for name, text in stored.obj.metadata.annotations.items() if name != HOST_APPROVALS}
            lab.api.store.put(with_metadata(stored.obj, annotations=kept))


def test_sharing_does_not_hand_the_owners_own_paths_to_an_older_ingress(lab):
    lab.apply(site("other/old", "old.test"), user="ed")
    lab.apply(site("site", BANK), user="ann")
    lab.api.store.put(with_metadata(lab.view.get(Ingress, "other", "old"), creation_timestamp=LONG_AGO))
    lab.apply(site("other/old", BANK, f"{BANK}/blog"), user="ed")
    annotate(lab, "site", "other")
    assert reaches(lab, BANK, f"{BANK}/blog") == "v1 far"
    assert "belongs to namespace default" in "".join(unserved(lab).values())


@pytest.mark.parametrize("is_race", [False, True])
def test_editing_an_older_ingress_takes_neither_traffic_nor_certificate(lab, is_race):
    lab.apply(site("other/old", "old.test"), user="ed")
    (lab.write if is_race else lab.apply)(site("bank", BANK, secret="new"), user="ann")
    lab.apply(site("other/old", BANK, secret="new"), user="ed")
    assert (reaches(lab, BANK), owner(lab), ordered(lab)) == ("v1", "default", {("default", BANK)})
    lab.apply(site("bank", BANK, secret="site"), user="ann")  # now the owner's revision is the later one
    lab.apply(site("other/old", BANK, secret="mine"), user="ed")
    assert (lab.reaches(BANK, port=HTTPS, trust=TRUST), shown(lab.proxy, BANK)) == ("v1", "site")
    lab.delete("Ingress", "bank")
    assert (reaches(lab, BANK), owner(lab), unserved(lab)) == ("far", "other", {})


def test_refused_path_is_explained_and_the_advice_works(lab):
    lab.apply(site("bank", BANK), user="ann")
    (warning,) = lab.apply(site("other/more", f"={BANK}/", f"{BANK}/more", "own.test"), user="ed")
    assert reaches(lab, BANK, f"{BANK}/more", "own.test") == "v1 v1 far"
    cause = unserved(lab)["ingress other/more"]
    assert cause in warning and cause in [each.message for each in lab.events if each.reason == "NotServed"]
    name, value = re.search(rf"annotate --overwrite ingress (\w+) -n default {SHARE_HOSTS}=(\w+)", cause).groups()
    annotate(lab, name, value)
    assert (reaches(lab, f"{BANK}/more", f"{BANK}/rest"), unserved(lab)) == ("far v1", {})
    annotate(lab, name, "third")
    assert reaches(lab, f"{BANK}/more") == "v1"


@pytest.mark.parametrize("user", ["", "both"])
def test_writer_of_both_namespaces_approves_only_the_paths_that_it_adds(lab, user):
    lab.apply(editor("both", "default"), editor("both", "other"))
    lab.write(site("bank", BANK), user="ann")  # not recorded yet
    lab.apply(site("other/more", f"{BANK}/a"), user=user)
    assert reaches(lab, f"{BANK}/a") == "far"
    lab.apply(site("other/more", f"{BANK}/a", f"{BANK}/b"), user="ed")
    lab.apply(site("other/more", f"{BANK}/a", f"{BANK}/b", f"{BANK}/.well-known/acme-challenge/x", "c.test"), user=user)
    assert reaches(lab, f"{BANK}/a", f"{BANK}/b") == "far v1"
    assert "/b and 1 more is not served" in unserved(lab)["ingress other/more"]
    lab.apply(site("other/more", "c.test"), user="ed")
    lab.apply(site("other/more", f"{BANK}/a"), user="ed")
    assert reaches(lab, f"{BANK}/a") == "v1"


def test_annotations_of_the_guest_grant_nothing(lab):
    lab.apply(site("bank", BANK), site("other/more", f"{BANK}/a"))
    genuine = lab.get("Ingress", "other/more")["metadata"]["annotations"][HOST_APPROVALS]
    lab.delete("Ingress", "other/more")
    forged = {HOST_APPROVALS: genuine, SHARE_HOSTS: "*", f"{PREFIX}auth-url": "http://far.other.svc:8080/"}
    for _ in ("create", "update"):
        lab.apply(site("other/more", f"{BANK}/a", annotations=forged), user="ed")
    lab.patch("Ingress", "other/more", {"metadata": {"annotations": forged}}, "/status")
    assert reaches(lab, f"{BANK}/a") == "v1"


def test_wildcard_reserves_later_names_and_leaves_earlier_ones(lab):
    lab.apply(site("other/early", "early.example.com"), user="ed")
    lab.apply(site("star", "*.example.com", secret="site"), user="ann")
    (warning,) = lab.apply(site("other/late", BANK, secret="new"), user="ed")
    assert "*.example.com belongs to namespace default" in warning
    assert (reaches(lab, "early.example.com", BANK), ordered(lab)) == ("far v1", set())
    assert lab.reaches(BANK, port=HTTPS, trust=TRUST) == "v1"
    assert host_report(lab.view, "other", "new.example.com", lab.now.wall).taken
    annotate(lab, "star", "other")
    assert (reaches(lab, BANK), ordered(lab)) == ("far", {("other", BANK)})


def test_default_backend_and_wildcard_get_no_requests_for_a_neighbours_host(lab):
    tls = [{"hosts": [BANK, "only.example.com"], "secretName": "site"}]
    lab.apply(site("bank", f"{BANK}/api", tls=tls), user="ann")
    default = {"service": {"name": "far", "port": {"number": 8080}}}
    lab.apply(site("other/rest", "*.example.com", "/", defaultBackend=default), user="ed")
    assert reaches(lab, BANK, "only.example.com", "free.example.com", "free.test") == "404 404 far far"
    annotate(lab, "bank", "other")
    assert reaches(lab, BANK, "only.example.com") == "far far"


@pytest.mark.parametrize("is_outpost_first", [True, False])
def test_outpost_leaves_the_host_to_the_application_and_keeps_its_own(lab, is_outpost_first):
    outpost = site("other/outpost", BANK + OUTPOST, f"next.example.com{OUTPOST}", "own.example.com", secret="new")
    steps = [(outpost, "ed"), (site("bank", BANK, secret="new"), "ann")]
    for obj, user in steps if is_outpost_first else reversed(steps):
        assert not host_report(lab.view, "default", BANK, lab.now.wall).taken
        lab.apply(obj, user=user)
    assert ordered(lab) == {("default", BANK), ("other", "next.example.com"), ("other", "own.example.com")}
    assert reaches(lab, BANK, BANK + OUTPOST) == "v1 v1", "anybody could have planted that path"
    login = {f"{PREFIX}auth-url": f"http://far.other.svc.cluster.local:8080{OUTPOST}/auth/nginx"}
    lab.apply(site("bank", BANK, secret="new", annotations=login), user="ann")
    assert reaches(lab, f"{BANK}{OUTPOST}/start") == "far"
    assert "not served" not in unserved(lab)["ingress other/outpost"]
    lab.apply(site("other/more", f"{BANK}/more"), user="ed")
    assert "belongs to namespace default" in unserved(lab)["ingress other/more"]


@pytest.mark.parametrize("path", ["/api", "/oauth2", OUTPOST])
def test_host_that_is_in_use_below_a_sub_path_is_not_lost_to_a_neighbours_root(lab, path):
    login = {f"{PREFIX}auth-signin": f"https://{BANK}{path}/start"} if path == OUTPOST else {}
    lab.apply(site("bank", BANK + path, secret="new"), site("app", "app.test", annotations=login), user="ann")
    lab.apply(site("other/root", BANK, secret="new"), user="ed")
    assert (reaches(lab, BANK + path, BANK), ordered(lab)) == ("v1 404", {("default", BANK)})


def test_sub_path_yields_to_an_application_whose_writer_has_permission(lab):
    lab.apply(site("other/login", f"{BANK}/oauth2", secret="new"))
    same_host = {f"{PREFIX}auth-url": "https://$host/oauth2/auth"}
    (warning,) = lab.apply(site("bank", BANK, secret="new", annotations=same_host))
    assert "is shared with namespace other" in warning
    assert (reaches(lab, f"{BANK}/oauth2", BANK), ordered(lab)) == ("far v1", {("default", BANK)})


def test_guest_keeps_a_host_until_its_owner_returns(lab):
    lab.apply(editor("th", "third"))
    lab.apply(site("bank", BANK, annotations={SHARE_HOSTS: "other"}), user="ann")
    lab.apply(site("third/waiting", BANK), user="th")
    lab.apply(site("other/more", f"{BANK}/more"), user="ed")
    lab.delete("Ingress", "bank")
    assert (owner(lab), reaches(lab, f"{BANK}/more", BANK)) == ("other", "far 404")
    lab.apply(site("bank", BANK, annotations={SHARE_HOSTS: "other"}), user="ann")
    assert (owner(lab), reaches(lab, f"{BANK}/more", BANK)) == ("default", "far v1")


def test_sharing_from_before_the_upgrade_stays_but_cannot_grow(lab):
    default = {"service": {"name": "far", "port": {"number": 8080}}}
    lab.write(site("bank", f"{BANK}/api"), site("star", "*.example.com"), user="ann")
    lab.write(site("other/more", f"{BANK}/a", "x.example.com", defaultBackend=default), user="ed")
    forget_records(lab)
    before = routing.ingress_routes(lab.view)
    lab.settle()
    assert routing.ingress_routes(lab.view) == before and owner(lab) == "default"
    assert reaches(lab, f"{BANK}/a", f"{BANK}/rest", "x.example.com", f"{BANK}/api/b") == "far far far v1"
    lab.apply(site("other/more", f"{BANK}/a", f"{BANK}/api/b", defaultBackend=default), user="ed")
    assert reaches(lab, f"{BANK}/a", f"{BANK}/api/b") == "far v1"
    annotate(lab, "bank", "")
    assert reaches(lab, f"{BANK}/a", f"{BANK}/rest") == "404 404"


def test_record_does_not_pass_to_a_new_namespace_of_the_same_name(lab):
    lab.apply(site("other/bank", BANK), user="ed")
    lab.apply(site("bank", BANK), user="ann")
    lab.api.store.put(with_metadata(lab.view.get(Namespace, "", "other"), uid="recreated"))
    lab.apply(site("other/bank", BANK, "more.test"), user="ed")
    assert (owner(lab), reaches(lab, BANK)) == ("default", "v1")


def test_disabling_ingress_releases_nothing(lab):
    lab.apply(site("other/old", "old.test"), user="ed")
    lab.apply(site("bank", BANK), user="ann")
    for is_enabled in (False, True):
        lab.patch("ClusterSettings", "cluster", {"spec": {"ingress": {"enabled": is_enabled}}})
        lab.apply(site("other/old", BANK), user="ed")
    assert reaches(lab, BANK) == "v1"


def test_namespace_that_fills_its_record_affects_only_itself(lab, monkeypatch):
    monkeypatch.setattr(records, "HOST_BYTES_MAX", 30)
    lab.apply(site("other/many", "a.test", "b.test", "c.test"), user="ed")
    lab.apply(site("bank", BANK), user="ann")
    assert reaches(lab, "b.test", "c.test", BANK) == "far 404 v1"
    assert "exceed 30 bytes" in unserved(lab)["ingress other/many"]


def test_route_cannot_use_the_host_of_another_route_on_a_shared_gateway(lab):
    def theirs(name, *matches, hostnames):
        return route(rule("far", *matches), name=f"other/{name}", parents=["third/main"], hostnames=hostnames)

    lab.apply(gateway(PLAIN, name="third/main"))
    lab.apply(theirs("old", exact("/api"), hostnames=["old.test"]), user="ed")
    lab.apply(route(rule("v1", "/api"), parents=["third/main"], hostnames=[BANK]), user="ann")
    lab.apply(theirs("old", exact("/api"), hostnames=[BANK, "old.test"]), user="ed")
    lab.apply(theirs("star", hostnames=["*.example.com"]), theirs("any", hostnames=()), user="ed")
    urls = f"{BANK}/api", f"{BANK}/rest", "old.test/api", "free.example.com"
    assert reaches(lab, *urls) == "v1 404 far far"
    assert lab.parents("other/old")[0]["HostConflict"] == "HostOfAnotherNamespace"
    assert f"annotate --overwrite httproute web -n default {SHARE_HOSTS}=other" in unserved(lab)["httproute other/old"]
    lab.patch("ClusterSettings", "cluster", {"spec": {"loadBalancer": POOL}})
    assert lab.reaches(*urls, port=HTTP, gateway="third/main") == "v1 404 far far"
    annotate(lab, "web", "other", "HTTPRoute")
    assert lab.reaches(*urls, port=HTTP, gateway="third/main") == "far far far far"


def test_host_of_a_rejected_route_stays_protected(lab):
    lab.apply(gateway(PLAIN, name="third/main"))
    lab.apply(route(parents=["third/main"], hostnames=[BANK]), user="ann")
    lab.apply(route(parents=["third/main#missing"], hostnames=[BANK]), user="ann")
    lab.apply(
        route(rule("far"), name="other/all", parents=["third/main"], hostnames=[BANK, "*.example.com"]), user="ed"
    )
    assert (owner(lab), reaches(lab, BANK, "free.example.com")) == ("default", "404 far")


def test_no_status_or_certificate_precedes_the_record(lab):
    """A status write changes the revision that decides a race, and the next leader must reach the same decision."""
    lab.write(site("bank", BANK, secret="new"), user="ann")
    plan = controller.decide(lab.view, Key("Ingress", "", ""), lab.now)
    assert not [each for each in plan.writes if isinstance(each, UpdateStatus)] and not ordered(lab)
    lab.settle()
    assert lab.get("Ingress", "bank")["status"]["loadBalancer"]["ingress"] and ordered(lab)


def test_gateway_gets_a_certificate_for_the_host_of_an_attached_route(lab):
    lab.apply(editor("op", "third", "admin"))
    lab.apply(gateway(PLAIN, name="third/main"), user="op")
    lab.apply(route(parents=["third/main"], hostnames=[BANK]), user="ann")
    lab.apply(gateway(PLAIN, https("tls", BANK, HTTPS, "new", allowedRoutes=ALL), name="third/main"), user="op")
    lab.apply(route(rule("far"), name="other/any", parents=["third/main#tls"]), user="ed")
    (order,) = certificate_orders.due_orders(lab.view, AcmeSettings(directory="d"), lab.now.wall)
    assert (order.name, order.hosts) == ("third/new", (BANK,))
    assert lab.parents("other/any")[0]["Accepted"] == "not HostOfAnotherNamespace"


@pytest.mark.parametrize("hostname", [BANK, "*.example.com"])
def test_older_listener_set_takes_neither_traffic_nor_certificate(lab, hostname):
    def theirs(host):
        listeners = https("tls", host, HTTPS, "mine"), listener("plain", host, HTTP)
        return listener_set("other/set", *listeners, parent="third/main")

    parent = {"kind": "ListenerSet", "name": "set"}
    lab.apply(gateway(PLAIN, name="third/main", allowedListeners=ALL))
    lab.apply(theirs("old.test"), route(rule("far"), name="other/web", parents=[parent]), user="ed")
    mine = listener_set("set", https("tls", BANK, HTTPS), parent="third/main")
    lab.apply(mine, route(parents=[parent, "third/main"], hostnames=[BANK]), user="ann")
    lab.apply(theirs(hostname), user="ed")
    assert (reaches(lab, BANK), lab.reaches(BANK, port=HTTPS, trust=TRUST), shown(lab.proxy, BANK)) == (
        "v1",
        "v1",
        "site",
    )


def test_ingress_and_gateway_cannot_take_hosts_or_ports_from_each_other(lab):
    lab.apply(gateway(https("tls", BANK, HTTPS), PLAIN), route(parents=["main#tls"]))
    lab.apply(site("other/old", "old.test"), route(rule("far"), name="other/old", hostnames=["old2.test"]), user="ed")
    lab.apply(site("shop", "shop.test"), user="ann")
    lab.apply(site("other/old", BANK, "*.example.com", secret="mine"), user="ed")
    lab.apply(route(rule("far"), name="other/old", hostnames=["shop.test"]), user="ed")
    assert reaches(lab, BANK, "shop.test", "free.example.com") == "404 v1 far"
    assert (lab.reaches(BANK, port=HTTPS, trust=TRUST), shown(lab.proxy, BANK)) == ("v1", "site")
