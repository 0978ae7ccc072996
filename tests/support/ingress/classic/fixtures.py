"""A fixture that serves the Ingresses of a view with real HAProxy, with echo servers as the backends."""

from __future__ import annotations

import functools
import re

import pytest
from msgspec.structs import replace

from orchestr8.master.ingress.classic import routing
from orchestr8.master.ingress.proxy import haproxy
from orchestr8.master.ingress.routes.backends import routes_of
from tests.support.ingress.classic.annotated import CLASS, A, B
from tests.support.ingress.classic.objects import tls, view_of
from tests.support.ingress.proxy.routes import HTTP, HTTPS


@pytest.fixture(scope="module")
def serve(proxy, echoes):
    """Return a function that serves a view over HTTP and HTTPS.

    Each echo server is named after the address that it replaces. Addresses in 127.96.0.0/16 are not replaced.
    """
    echo = functools.cache(lambda name: "ipv4@{}:{}".format(*echoes.start(name)))

    def serving(view):
        listeners = routing.ingress_routes(view).listeners
        moved = tuple(replace(each, port=HTTP if each.protocol == "HTTP" else HTTPS) for each in listeners)
        files = haproxy.configuration(routes_of(view, moved))
        main = re.sub(r"ipv[46]@(?!127\.96\.)(\S+)", lambda found: echo(found[1]), files[haproxy.MAIN_FILE])
        verdict = proxy.offer({**files, haproxy.MAIN_FILE: main})
        assert verdict.startswith("proxy: serves"), verdict
        return proxy

    return serving


@pytest.fixture
def asking(serve):
    """Return a function that serves valid objects, and returns a function that sends a request for h.com."""

    def served(*objects):
        view = view_of(*objects, A, B, CLASS, tls("have"))
        assert (routing.ingress_routes(view).problems, routing.ingress_routes(view).ignored) == ({}, {})
        proxy = serve(view)
        return lambda path="/", tls=False, **how: proxy.ask(HTTPS if tls else HTTP, "h.com", path, tls=tls, **how)

    return served
