"""Benchmarks of write throughput on three masters, at the leader and at a follower.

Writes are made inside the store, as by controllers, the scheduler and nodes, and through the HTTPS API. Every
write reaches two disks before it is acknowledged.
"""

from __future__ import annotations

import datetime as dt
import tempfile
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from typing import Any

from orchestr8.pki import bearer_tokens, files
from tests.bench import bench_store, wrk
from tests.bench.api import kept
from tests.bench.client import Requests, Way
from tests.bench.etcd import EtcdCluster
from tests.bench.figures import Figure, Series
from tests.bench.machine import wait_until_quiet
from tests.bench.objects import CONFIG_MAPS
from tests.cluster.api import Refused
from tests.cluster.cluster import API_PORT, Cluster
from tests.cluster.lab import Lab
from tests.cluster.raft.masters import masters
from tests.support.cli.released import COMMIT, released_program

WRITERS = (1, 16, 128)
_ROUNDS = 3
TARGETS = {16: 2_468.0, 128: 4_772.0}
_PUBLISHED = {1: "", 16: "etcd 2,468/s by its own client", 128: "etcd 4,772/s by its own client"}
_CONFIG_MAP = '{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"bench-@"},"data":{"x":"%s#"}}' % ("x" * 200)


def in_the_store(seconds: float) -> list[Figure]:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory, masters(Path(directory)) as cluster:
        bare = bench_store.bare_fdatasync(Path(directory))
        cluster.start()
        rates = bench_store.rates(cluster, seconds)
    figures = []
    for writers in WRITERS:
        at = rates[str(writers)]
        compared = [Series("follower", [at["follower"]["per_second"]])]
        if writers == 1:
            compared.append(Series("bare write + fdatasync", [bare]))
        figures.append(
            _rate(
                f"writes/s, {writers} writers inside the leader",
                writers,
                [at["leader"]["per_second"]],
                None,
                compared,
                at,
            )
        )
    return figures


def through_the_api(cluster: Cluster, way: Way, seconds: float, peer: EtcdCluster) -> list[Figure]:
    leader = cluster.leader()
    urls = {host.name: f"https://{host.ip}:{API_PORT}" for host in cluster.masters}
    follower = next(name for name in urls if name != leader)
    with Requests(way, urls[leader]) as ask:
        for number in range(max(WRITERS)):
            _make(ask, number)
    headers = (("Authorization", f"Bearer {token(cluster)}"), ("Content-Type", "application/json"))
    rates: dict[tuple[str, int], list[float]] = defaultdict(list)
    for _, writers in product(range(_ROUNDS), WRITERS):
        for name in (leader, follower):
            sockets = [way.connect(urls[name]).sock for _ in range(writers)]
            rates[name, writers].append(kept.request_rate(sockets, _update, seconds))
            wait_until_quiet([process.inner_pid for process in cluster.processes.values()])
        rates["etcd", writers].append(peer.write_rate(writers, seconds))
    figures = []
    for writers in WRITERS:
        name = f"writes/s, {writers} clients of the HTTPS API"
        theirs = Series("etcd, JSON gateway", rates["etcd", writers])
        compared = [Series("follower", rates[follower, writers])]
        figures.append(_rate(name, writers, rates[leader, writers], theirs, compared, {}))
    return [*figures, *_eight_clients(cluster, urls[leader], headers, seconds)]


def against_the_release(seconds: float, rounds: int) -> list[Figure]:
    """Alternate between three of our masters and three of the last release's, with 16 clients."""
    names = (["m1", "m2", "m3"], ["r1", "r2", "r3"])
    with Lab(hosts=[*names[0], *names[1]]) as lab, ExitStack() as stack:
        ours, released = (stack.enter_context(Cluster(lab, each, [])) for each in names)
        program = released_program(lab.directory / "release")
        released.programs = dict.fromkeys(names[1], program)
        released.kubeconfig = lab.directory / "released.kubeconfig"
        rates: dict[Cluster, list[float]] = {ours: [], released: []}
        for cluster in rates:
            cluster.start_masters()
        for _, cluster in product(range(rounds), rates):
            way, url = Way(cluster.inside, cluster.kubeconfig), f"https://{lab[cluster.leader()].ip}:{API_PORT}"
            with Requests(way, url) as ask:
                for number in range(16):
                    _make(ask, number)
            rates[cluster].append(kept.request_rate([way.connect(url).sock for _ in range(16)], _update, seconds))
            wait_until_quiet([process.inner_pid for process in cluster.processes.values()])
    peer = Series(f"commit {COMMIT}", rates[released])
    return [Figure("writes/s, 16 clients, against the last release", "/s", rates[ours], at_least=True, peer=peer)]


def _update(client: int, _number: int) -> bytes:
    """Return an update of the client's own ConfigMap. It is unique, because an unchanged object is not written."""
    body = _CONFIG_MAP.replace("@", f"{client:03}").replace("#", str(time.monotonic_ns()))
    return kept.json_request("PUT", f"{CONFIG_MAPS}/bench-{client:03}", body)


def _eight_clients(cluster: Cluster, url: str, headers: tuple[tuple[str, str], ...], seconds: float) -> list[Figure]:
    """Run the two workloads for which there are kube-apiserver figures."""
    get = wrk.Load(url, "GET", f"{CONFIG_MAPS}/bench-000", "", headers)
    create = wrk.Load(url, "POST", CONFIG_MAPS, _CONFIG_MAP, headers, fresh="fresh-")
    by_verb = {"get": wrk.run(cluster.lab, get, 8, seconds), "create": wrk.run(cluster.lab, create, 8, seconds)}
    published = {"get": "Kubernetes 4,261/s", "create": "Kubernetes 1,966/s"}
    return [
        Figure(f"API {verb}, 8 clients", "/s", [each.per_second], published=published[verb], details=vars(each))
        for verb, each in by_verb.items()
    ]


def _rate(
    name: str,
    writers: int,
    rates: list[float],
    peer: Series | None,
    compared: Sequence[Series],
    details: dict[str, Any],
) -> Figure:
    return Figure(
        name.replace("1 writers", "1 writer").replace("1 clients", "1 client"),
        "/s",
        rates,
        target=TARGETS.get(writers),
        at_least=True,
        peer=peer,
        beside=compared,
        published=_PUBLISHED[writers],
        details=details,
    )


def _make(ask: Requests, number: int) -> None:
    try:
        ask("POST", CONFIG_MAPS, {"metadata": {"name": f"bench-{number:03}"}})
    except Refused as error:
        if error.code != 409:
            raise


def token(cluster: Cluster) -> str:
    """Return an admin bearer token, because wrk does not support client certificates."""
    authority = files.load_authority(cluster.masters[0].directory / "var/lib/upper/orchestr8/master/pki")
    assert authority is not None
    subject = bearer_tokens.BearerToken("kubernetes-admin", ("system:masters",))
    return bearer_tokens.sign(authority, subject, dt.datetime.now(dt.UTC), dt.timedelta(hours=1))
