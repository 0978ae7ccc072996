"""The API server, proxy and backends that all Gateway tests share. The state is restored after each test.

The Services are v1, v2 and v3 in the namespace default, and far in other. Port 8080 serves HTTP/1.1, 8081 h2c, and 8443
TLS with a certificate for backend.test and *.example.com. The Secret site holds a certificate for *.example.com, and
the ConfigMap ca holds the CA of both.
"""

from __future__ import annotations

import pytest

from tests.support.haproxy import Echoes, running_proxy
from tests.support.ingress.gateway.lab import POOL, running_lab
from tests.support.ingress.gateway.manifests import authorities, core, tls_secret
from tests.support.ingress.proxy.routes import TRUST, certificate
from tests.support.ports import free_port

BACKEND = certificate("backend", "backend.test", "*.example.com")
SITE = certificate("site", "*.example.com", "example.com")


def own_address():
    number = free_port()  # unique among the test processes
    return f"127.78.{number // 256}.{number % 256}"


def service(name, address, *ports):
    return core("Service", name, spec={"clusterIP": address, "ports": list(ports)})


@pytest.fixture(scope="package")
def echoes():
    with Echoes() as started:
        yield started


@pytest.fixture(scope="package")
def shared_lab(tmp_path_factory, echoes):
    with running_proxy(tmp_path_factory.mktemp("proxy")) as proxy, running_lab(proxy) as lab:
        lab.configure(gateway={"enabled": True}, loadBalancer=POOL)
        for name in ("v1", "v2", "v3", "other/far"):
            address, called = own_address(), name.rpartition("/")[2]
            echoes.start(called, address=(address, 8080))
            echoes.start(called, address=(address, 8081), http2=True)
            echoes.start(called, address=(address, 8443), tls=BACKEND)
            h2c = {"name": "h2c", "port": 8081, "appProtocol": "kubernetes.io/h2c"}
            lab.apply(service(name, address, {"name": "http", "port": 8080}, h2c, {"name": "tls", "port": 8443}))
        lab.apply(tls_secret("site", SITE), tls_secret("other/site", SITE), authorities("ca", TRUST))
        yield lab


@pytest.fixture
def lab(shared_lab):
    before = shared_lab.stored()
    yield shared_lab
    try:
        assert shared_lab.is_converged(), "a controller missed a change, or rewrites an object on every pass"
        shared_lab.statuses_are_valid()
    finally:
        shared_lab.restore(before)
