"""Tests that a random sequence of edits gives the same result as a fresh apply of the last version.

The objects pass through the real API server, and the controllers reconcile only after a change that they watch.
"""

from __future__ import annotations

import random

import pytest

from orchestr8.master.ingress.classic import controller
from orchestr8.master.ingress.classic.annotation_reader import PREFIX
from orchestr8.master.policy.host_names import records
from tests.support.ingress.classic.annotated import endpoints, secret
from tests.support.ingress.classic.objects import ingress, service, tls
from tests.support.ingress.gateway.lab import running_lab
from tests.support.ingress.proxy.filters import SECRET_HASH
from tests.support.seeds import seeds

CONFIG = "orchestr8-ingress-haproxy"
ENABLED = {"enabled": True, "httpPort": 8080, "httpsPort": 8443}
HOSTS = ("a.test", "www.a.test", "*.a.test", "")
ANNOTATIONS = (
    {f"{PREFIX}canary": "true", f"{PREFIX}canary-weight": "30", f"{PREFIX}canary-by-cookie": "try"},
    {f"{PREFIX}auth-type": "basic", f"{PREFIX}auth-secret": "users"},
    {"haproxy.org/auth-secret": "users"},
    {"haproxy.org/allow-list": "192.0.2.0/24"},
    {f"{PREFIX}server-snippet": "deny all;"},
    {f"{PREFIX}affinity": "cookie"},
    {f"{PREFIX}upstream-hash-by": "$uri"},
    {f"{PREFIX}use-regex": "true"},
    {f"{PREFIX}app-root": "/start", f"{PREFIX}force-ssl-redirect": "true"},
    {f"{PREFIX}from-to-www-redirect": "true"},
    {f"{PREFIX}permanent-redirect": "https://new.test"},
    {f"{PREFIX}proxy-body-size": "1m"},
)
HASHES = (SECRET_HASH, "$apr1$example1$ivrRDcD0NQv9lG/cu51Xs0", "plain")
API_VERSIONS = {"Ingress": "networking.k8s.io/v1", "EndpointSlice": "discovery.k8s.io/v1"}


def random_ingress(rng):
    rules = [
        (rng.choice(HOSTS), rng.choice(("Prefix", "Exact")), rng.choice(("/", "/", "/a")), f"s{rng.randint(1, 2)}:80")
        for _ in range(rng.randint(1, 3))
    ]
    annotations = {key: text for each in rng.sample(ANNOTATIONS, rng.randint(0, 2)) for key, text in each.items()}
    spec = {"tls": [{"hosts": ["a.test"], "secretName": "site"}]} if rng.random() < 0.3 else {}
    return ingress(f"web-{rng.randrange(4)}", *rules, annotations=annotations, **spec)


def random_object(rng):
    number, namespace = rng.randint(1, 2), rng.choice(("default", "default", "default", "third"))
    builders = [
        *[lambda: random_ingress(rng)] * 4,
        lambda: service(f"s{number}", f"127.79.{len(namespace)}.{number}", ("http", rng.choice((80, 80, 81)))),
        lambda: endpoints(f"s{number}", *(f"10.70.1.{each}" for each in rng.sample(range(2, 6), 2))),
        lambda: secret("users", {"auth": f"ann:{rng.choice(HASHES)}"}),
        lambda: tls("site"),
    ]
    obj = rng.choice(builders)()
    meta = {name: value for name, value in obj["metadata"].items() if name != "creationTimestamp"}
    return {**obj, "apiVersion": API_VERSIONS.get(obj["kind"], "v1"), "metadata": {**meta, "namespace": namespace}}


def outcome(lab):
    return lab.configuration(CONFIG), controller.problems(lab.view)


@pytest.mark.parametrize("seed", seeds(4))
def test_edited_cluster_equals_a_fresh_one(proxy, seed):
    rng, settings = random.Random(seed), ENABLED
    objects = {}  # in order of creation, which decides conflicts
    with running_lab() as edited:
        edited.configure(ingress=settings)
        for _ in range(80):
            if objects and rng.random() < 0.15:
                key = rng.choice(list(objects))
                del objects[key]
                edited.delete(*key)
            elif rng.random() < 0.05:
                settings = {**ENABLED, "trustedProxies": rng.choice(([], ["192.0.2.0/24"]))}
                edited.configure(ingress=settings)
            else:
                obj = random_object(rng)
                objects[obj["kind"], "{namespace}/{name}".format(**obj["metadata"])] = obj
                edited.apply(obj)
            assert edited.is_converged(), "the controller missed a change"
        with running_lab() as fresh:
            fresh.configure(ingress=settings)
            fresh.write(*objects.values())
            for key, stored in edited.stored().items():  # who named a host first is part of the state
                if records.is_record(key):
                    fresh.api.store.put(stored.obj)
            fresh.settle()
            assert outcome(edited) == outcome(fresh)
        for (kind, name), obj in objects.items():
            assert edited.get(kind, name).get("data") == obj.get("data")
        assert proxy.offer(edited.configuration(CONFIG)).startswith("proxy: serves")
