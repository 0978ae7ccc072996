"""Tests of Ingress on a real cluster: HAProxy on every worker, real Services, and HTTP and HTTPS clients."""

from __future__ import annotations

import datetime as dt
import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from orchestr8.pki import ca, certificates
from tests.cluster.api import Refused, until
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.cluster.ingress.asking import Asking, ask
from tests.cluster.ingress.authority import acme_enabled
from tests.cluster.ingress.conftest import apply
from tests.cluster.lab.host import Host
from tests.support.cluster.ingress.ingress import AUTHORITY, ingress, wait_for_response, web

REFUSAL = 'reason="ProxyRefusedConfiguration"'


def create_certificate(kubectl: Program, name: str, host: str) -> None:
    key = ca.new_key()
    now = dt.datetime.now(dt.UTC)
    chain = certificates.issue(AUTHORITY, key.public_key(), certificates.master(name, [host]), now)
    certificate, private = kubectl.home / f"{name}.crt", kubectl.home / f"{name}.key"
    certificate.write_bytes(chain)
    private.write_bytes(ca.key_to_pem(key))
    kubectl("create", "secret", "tls", name, f"--cert={certificate}", f"--key={private}")


@contextmanager
def https_port_taken(host: Host) -> Iterator[None]:
    holding = "import signal, socket; held = socket.create_server(('', 443)); print(flush=True); signal.pause()"
    with host.popen([sys.executable, "-c", holding], stdout=subprocess.PIPE) as other:
        try:
            assert other.stdout is not None and other.stdout.readline()
            yield
        finally:
            other.kill()


def test_hosts_and_paths_route_to_services_on_every_node(ingress_on: Cluster, kubectl: Program) -> None:
    apply(
        kubectl,
        *web("a"),
        *web("b"),
        ingress("web", ("a.lab", "/", "a"), ("*.w.lab", "/", "a"), ("a.lab", "/cgi-bin", "b")),
    )
    kubectl("rollout", "status", "deployment/a", "--timeout=40s")
    kubectl("rollout", "status", "deployment/b", "--timeout=40s")
    for worker in ingress_on.workers:
        wait_for_response(worker.ip, "a.lab", "/healthz")
        assert wait_for_response(worker.ip, "a.lab", "/cgi-bin/who").startswith("b-")
        assert wait_for_response(worker.ip, "x.w.lab", "/cgi-bin/who").startswith("a-")
        assert ask(worker.ip, "w.lab")[0] == 404
    for worker in ingress_on.workers:
        assert ask(worker.ip, "a.lab", f"/missing/{worker.name}?key=hunter2")[0] == 404
    namespace = kubectl.out("get", "ingress", "web", "-o", "jsonpath={.metadata.namespace}")
    words = ("logs", "deploy/a", "-n", namespace, "--requests", "--status", "4xx", "--grep", "/missing")
    logged = until("both are logged", lambda: ingress_on.cli(*words).splitlines(), holds=lambda lines: len(lines) > 1)
    expected = [["404", "GET", f"a.lab/missing/{each.name}"] for each in ingress_on.workers]
    assert sorted([line.split()[at] for at in (2, 4, 5)] for line in logged) == expected
    assert (times := [line.split()[0] for line in logged]) == sorted(times)  # both may be in the same millisecond
    assert not ingress_on.cli(*words, "--slower-than", "60000ms")
    shown = kubectl.out("get", "ingress", "web", "--no-headers").split()
    assert shown[:3] == ["web", "orchestr8", "a.lab,*.w.lab,a.lab"]
    kubectl.until(  # after a reboot, a proxy responds before its pod is reported as ready
        ("get", "ingress", "web", "-o", "jsonpath={.status.loadBalancer.ingress[*].ip}"),
        lambda addresses: addresses.split() == sorted(worker.ip for worker in ingress_on.workers),
    )


def test_forward_authentication_and_its_problems(ingress_on: Cluster, kubectl: Program) -> None:
    def set_auth_path(path: str) -> None:
        annotation = f"nginx.ingress.kubernetes.io/auth-url=http://sso.{namespace}.svc.cluster.local{path}"
        kubectl("annotate", "--overwrite", "ingress", "web", annotation)

    def causes(report: dict[str, Any]) -> str:
        return " ".join(each["cause"] for each in report["problems"] if each["hurts"] == f"ingress {namespace}/web")

    apply(kubectl, *web("a"), *web("sso"), ingress("web", ("login.lab", "/", "a")))
    namespace = json.loads(kubectl.out("get", "ingress", "web", "-o", "json"))["metadata"]["namespace"]
    address = ingress_on.workers[0].ip
    wait_for_response(address, "login.lab", "/healthz")
    set_auth_path("/missing")
    until(
        "the status reports the wrong path",
        lambda: (ask(address, "login.lab", "/healthz")[0], causes(ingress_on.status())),
        holds=lambda seen: seen[0] == 503 and "responded with 404" in seen[1],
        seconds=60,
    )
    set_auth_path("/healthz")
    wait_for_response(address, "login.lab", "/healthz")
    kubectl("scale", "deployment/sso", "--replicas=0")
    until(
        "doctor reports the missing pods",
        lambda: causes(ingress_on.api.request("POST", "/orchestr8/v1/doctor", timeout_seconds=60)),
        holds=lambda text: "sso has no ready pods" in text,
        seconds=60,
    )
    wait_for_response(address, "login.lab", "/healthz", status=503)


def test_certificates_are_selected_by_sni(ingress_on: Cluster, kubectl: Program) -> None:
    apply(kubectl, *web("a"))
    for name in ("one", "two"):
        create_certificate(kubectl, name, f"{name}.lab")
    kubectl("create", "ingress", "web", "--rule=one.lab/*=a:http,tls=one", "--rule=two.lab/*=a:http,tls=two")
    trust = AUTHORITY.certificate_pem.decode()
    for worker in ingress_on.workers:
        for host in ("one.lab", "two.lab"):
            wait_for_response(worker.ip, host, "/healthz", trust=trust)


def test_status_reports_a_proxy_that_rejects_its_configuration(ingress_on: Cluster, kubectl: Program) -> None:
    def refusals() -> list[dict[str, Any]]:
        return [each for each in ingress_on.status()["problems"] if each["reason"] == "ProxyRefusedConfiguration"]

    w1 = ingress_on.lab["w1"]
    until(
        "no proxy serves HTTPS", lambda: w1.run(["ss", "-Hltn", "sport = :443"]).stdout, holds=lambda ports: not ports
    )
    with https_port_taken(w1):
        # No other test uses this host, because the last good configuration may still have a previous test's hosts.
        create_certificate(kubectl, "rejected", "rejected.lab")
        kubectl("create", "ingress", "web", "--rule=rejected.lab/*=a:http,tls=rejected")
        (problem,) = until("the status reports the rejection", refusals, holds=bool, seconds=60)
        kubectl.until(("get", "--raw", "/metrics"), lambda metrics: REFUSAL in metrics)
        w1.power_off()
    w1.boot()
    with https_port_taken(w1):
        ingress_on.repair()
        wait_for_response(w1.ip, "rejected.lab", status=404)  # the last good configuration, which has no such host
    assert problem["hurts"] == "node w1" and "(Address already in use) for [0.0.0.0:443]" in problem["cause"]
    assert problem["remedy"] == "ss -ltnp  # stop the process that is using the port"
    wait_for_response(w1.ip, "rejected.lab", status=503, trust=AUTHORITY.certificate_pem.decode())
    until("the status no longer reports the rejection", refusals, holds=lambda found: not found, seconds=60)


def test_no_request_fails_while_rules_and_pods_change(ingress_on: Cluster, kubectl: Program) -> None:
    apply(kubectl, *web("a", replicas=2), ingress("web", ("load.lab", "/healthz", "a"), ("load.lab", "/", "a")))
    kubectl("rollout", "status", "deployment/a", "--timeout=40s")
    address = ingress_on.workers[0].ip
    wait_for_response(address, "load.lab", "/")
    with Asking(address, "load.lab") as asking:
        asking.wait_for_responses(1)
        with socket.create_connection((address, 80), 10) as slow:
            slow.sendall(b"GET /healthz HTTP/1.1\r\nHost: load.lab\r\n")
            for number in range(4):
                apply(kubectl, ingress("other", (f"n{number}.lab", "/", "a")))
                wait_for_response(address, f"n{number}.lab", "/healthz")
            slow.sendall(b"\r\n")
            assert slow.recv(12) == b"HTTP/1.1 200", "a request begun four reloads ago must complete"
        kubectl("rollout", "restart", "deployment/a")
        kubectl("rollout", "status", "deployment/a", "--timeout=40s")
        asking.wait_for_responses(100)
    assert asking.failures == []


@pytest.mark.program("Pebble", "ran its main job", "as the ACME server: issues the certificate of an Ingress")
def test_acme_certificate_is_stored_and_served_by_every_node(ingress_on: Cluster, kubectl: Program) -> None:
    with acme_enabled(ingress_on, names_are=ingress_on.workers[1].ip) as authority:
        tls = [{"hosts": ["acme.lab", "www.acme.lab"], "secretName": "acme-tls"}]
        apply(kubectl, *web("a"), ingress("web", ("acme.lab", "/", "a"), ("www.acme.lab", "/", "a"), tls=tls))
        for worker in ingress_on.workers:
            for host in ("acme.lab", "www.acme.lab"):
                wait_for_response(worker.ip, host, "/healthz", trust=authority.issuer)
    secret = json.loads(kubectl.out("get", "secret", "acme-tls", "-o", "json"))
    assert secret["type"] == "kubernetes.io/tls" and secret["metadata"]["annotations"]["orchestr8.io/acme"]
    kubectl.until(("get", "events"), lambda text: "CertificateObtained" in text)
    challenges = "/api/v1/namespaces/kube-system/configmaps/orchestr8-ingress-challenges"
    with pytest.raises(Refused, match="404"):
        ingress_on.api.get(challenges)
