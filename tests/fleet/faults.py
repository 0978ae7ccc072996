"""Ways to break an application. Each must be reported with its cause, and forgotten after its repair.

A fault is a generator: it breaks something, yields what the reports must say, and then repairs it.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from tests.cluster import containers
from tests.cluster.api import until
from tests.fleet import reports
from tests.fleet.applications.application import Application
from tests.fleet.fleet import Fleet

_SECONDS = 300
_DENY_ALL = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {matchLabels: {orchestr8.io/application: florist}}, policyTypes: [Ingress]}
"""


class Expected(NamedTuple):
    """``words`` are part of the message. ``others`` may be unhealthy too."""

    application: Application
    reason: str
    words: str
    others: tuple[str, ...] = ()


Fault = Callable[[Fleet], Iterator[Expected]]


def break_and_repair(fleet: Fleet, fault: Fault) -> tuple[float, float]:
    """Return the seconds until the cause was reported, and from the end of the repair until it was not."""
    reports.wait_for_health(fleet)
    with contextmanager(fault)(fleet) as (application, reason, words, others):
        broken_at, name = time.monotonic(), application.name
        reported = until(
            f"{name} is reported as {reason}",
            lambda: reports.get_apps(fleet),
            holds=lambda apps: apps[name]["reason"] == reason and words in apps[name].get("message", ""),
            seconds=_SECONDS,
            step=2,
        )
        noticed = time.monotonic() - broken_at
        assert {each for each, status in reported.items() if status["health"] != "Healthy"} <= {name, *others}
        assert reported[name]["health"] in ("Down", "Degraded") and reported[name]["conditions"][0]["status"] == "False"
        assert "is healthy" not in application.run(f"why app/{name}", check=False)
        assert any(name in json.dumps(each) for each in reports.list_problems(fleet))
    repaired_at = time.monotonic()
    application.run(f"wait app/{name} --for=condition=Ready --timeout={_SECONDS}s")
    recovered = time.monotonic() - repaired_at
    assert application.read_release() == (application.version, application.edition)
    print(f"{fault.__name__}: reported after {noticed:.0f} s, and healthy {recovered:.0f} s after the repair")
    return noticed, recovered


def quiet_site_fails(fleet: Fleet) -> Iterator[Expected]:
    (blog := fleet["blog"]).run("""exec app/blog -- sh -c 'mv index.php kept.php; echo "<?php oops" >index.php'""")
    yield Expected(blog, "SiteDown", "responds with 500")
    blog.run("exec app/blog -- mv kept.php index.php")


def server_hangs(fleet: Fleet) -> Iterator[Expected]:
    with _frozen(fleet, fleet["florist"], "florist"):
        yield Expected(fleet["florist"], "SiteDown", "does not respond")


def server_crashes(fleet: Fleet) -> Iterator[Expected]:
    forge, settings = fleet["forge"], "forge/gitea/gitea/conf/app.ini"
    fleet.shell(f"chmod 000 {settings}")
    forge.run("exec deploy/server -- s6-svc -t /etc/s6/gitea")
    yield Expected(forge, "PodsUnavailable", "deployment/server")
    fleet.shell(f"chmod 600 {settings}")


def writes_fail(fleet: Fleet) -> Iterator[Expected]:
    """The front page still works, so only the real requests show this."""
    bakery, table = fleet["bakery"], "wagtailredirects_redirect"
    bakery.run(f"database shell db -- -c 'revoke insert on {table} from app'")
    with fleet.writing([bakery], pause_seconds=1):
        yield Expected(bakery, "HighErrorRate", "of its requests")
    bakery.run(f"database shell db -- -c 'grant insert on {table} to app'")


def database_is_deleted(fleet: Fleet) -> Iterator[Expected]:
    (bakery := fleet["bakery"]).run("database delete db --yes")
    yield Expected(bakery, "DatabaseMissing", "database db")
    bakery.run("database create postgres db --deleted-data restore")
    bakery.run("rollout status app/bakery")  # it restarts with the new password, and Wagtail ignores SIGTERM


def database_is_stopped(fleet: Fleet) -> Iterator[Expected]:
    (blog := fleet["blog"]).run("scale deploy/blog-db --replicas 0")
    yield Expected(blog, "DatabaseUnavailable", "database blog-db")
    blog.run("scale deploy/blog-db --replicas 1 --wait")


def database_hangs(fleet: Fleet) -> Iterator[Expected]:
    with _frozen(fleet, fleet["bakery"], "db"):
        yield Expected(fleet["bakery"], "DatabaseUnavailable", "database db")


def certificate_is_wrong(fleet: Fleet) -> Iterator[Expected]:
    florist, name = fleet["florist"], "-subj /CN=other.test -addext subjectAltName=DNS:other.test"
    fleet.shell(f"openssl req -x509 -newkey rsa:2048 -nodes {name} -keyout other.key -out other.crt")
    florist.run("create secret tls other --cert other.crt --key other.key")
    with _patched(florist, "ingress/florist", "/spec/tls/0/secretName", "other"):
        yield Expected(florist, "CertificateInvalid", "certificate")
    florist.run("delete secret other")


def volume_is_full(fleet: Fleet) -> Iterator[Expected]:
    bakery = fleet["bakery"]
    (claim,) = (each for each in bakery.list_claims() if each.startswith("bakery"))
    bakery.run(f"annotate pvc/{claim} --overwrite orchestr8.io/auto-grow=false")
    bakery.run("exec app/bakery -- sh -c '! cat /dev/zero >/app/media/filler'")
    yield Expected(bakery, "VolumeFull", claim)
    bakery.run("exec app/bakery -- rm /app/media/filler")
    bakery.run(f"annotate pvc/{claim} --overwrite orchestr8.io/auto-grow=true")


def service_is_deleted(fleet: Fleet) -> Iterator[Expected]:
    (florist := fleet["florist"]).run("delete service/florist")
    yield Expected(florist, "NotServed", "service/florist does not exist")
    florist.run("revert service/florist --yes")


def service_has_the_wrong_port(fleet: Fleet) -> Iterator[Expected]:
    with _patched(fleet["blog"], "service/blog", "/spec/ports/0/targetPort", 81):
        yield Expected(fleet["blog"], "SiteDown", "responds with 50")


def policy_blocks_the_proxy(fleet: Fleet) -> Iterator[Expected]:
    florist = fleet["florist"]
    fleet.shell(f"echo '{_DENY_ALL}' | orchestr8 apply -f -")
    yield Expected(florist, "SiteDown", "florist.example.test")
    florist.run("delete networkpolicy/closed")


def port_443_is_closed(fleet: Fleet) -> Iterator[Expected]:
    forge = fleet["forge"]
    rules = (
        "table inet fault { chain in { type filter hook input priority -10; tcp dport 443 reject with tcp reset; }; }"
    )
    for each in fleet.cluster.workers:
        each.run(["nft", rules])
    yield Expected(forge, "SiteDown", "refuses connections", fleet.names)
    for each in fleet.cluster.workers:
        each.run(["nft", "delete table inet fault"])


def host_dies(fleet: Fleet) -> Iterator[Expected]:
    forge = fleet["forge"]
    (server,) = (each for each in forge.list_pods() if each["metadata"]["name"].startswith("server"))
    fleet.cluster.lab[server["spec"]["nodeName"]].power_off()
    yield Expected(forge, "PodsUnavailable", server["spec"]["nodeName"], fleet.names)
    fleet.cluster.repair()


@contextmanager
def _frozen(fleet: Fleet, application: Application, deployment: str) -> Iterator[None]:
    """Stop the container's processes. A liveness probe may end them meanwhile."""
    (pod,) = (each for each in application.list_pods() if each["metadata"]["name"].startswith(deployment))
    host = fleet.cluster.lab[pod["spec"]["nodeName"]]
    processes = [f"--ns={containers.only(host, pod).pid}", "--nslist=pid"]
    host.run(["pkill", "-STOP", *processes])
    yield
    host.run(["pkill", "-CONT", *processes], check=False)


@contextmanager
def _patched(application: Application, target: str, path: str, value: object) -> Iterator[None]:
    patch = json.dumps([{"op": "replace", "path": path, "value": value}])
    application.run(f"patch {target} --type json -p '{patch}'")
    yield
    application.run(f"revert {target} --yes")


FAULTS: list[Fault] = [
    quiet_site_fails,
    server_hangs,
    server_crashes,
    writes_fail,
    database_is_deleted,
    database_is_stopped,
    database_hangs,
    certificate_is_wrong,
    volume_is_full,
    service_is_deleted,
    service_has_the_wrong_port,
    policy_blocks_the_proxy,
    port_443_is_closed,
    host_dies,
]
