"""Hollow nodes: ``python -m tests.bench.scale.hollow PKI_DIRECTORY COUNT MASTER,MASTER,...``.

Each node has its own certificate and runs the worker's own session and outbox. It requests a token for each pod,
reports statuses, events and usage, waits for the other nodes' rules before it stops a pod, and responds to the
masters' questions. It receives every Service, EndpointSlice and Node, but decodes none, because all nodes share a core.

The program responds to each line on stdin with the number of nodes that have their assignments and have reported
everything. The line ``off COUNT`` first cuts the power of that many nodes. It exits at EOF.
"""

from __future__ import annotations

import contextlib
import datetime as dt
import gc
import os
import random
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import msgspec
import structlog
import trio

from orchestr8 import limits
from orchestr8.api.cluster.node import Node
from orchestr8.api.core.events import EventSubject
from orchestr8.errors import Orchestr8Error
from orchestr8.pki import ca, certificates, files, tls_contexts
from orchestr8.rpc.methods import nodes as node_rpc
from orchestr8.rpc.methods.workers import HOST_PING, PingAnswer
from orchestr8.rpc.network import TlsNetwork
from orchestr8.rpc.service import RpcService
from orchestr8.util.clock import Clock
from orchestr8.worker.agent.masters.link import MasterLink
from orchestr8.worker.agent.masters.session import Session
from orchestr8.worker.agent.node.loaded_rules import LoadedRules
from orchestr8.worker.agent.outbox import Outbox, PodName
from orchestr8.worker.agent.pods.confirmations import wait_for_rules
from tests.bench.scale import reports

_JOINS_PER_SECOND = 50


class HollowNode:
    """``powered`` holds the nodes that are switched on, by name."""

    def __init__(self, number, masters, powered):
        self.name, self.power = reports.node_name(number), trio.CancelScope()
        self._number, self._powered = number, powered
        self._random = random.Random(number)
        self._link = MasterLink(masters, masters, Clock(), self._random)
        self._outbox, self._rules = Outbox(), LoadedRules()
        self._node = msgspec.convert(reports.node(number), Node)
        self._pods = {}  # by namespace and name: the pod's identity and an event that is set when it is deleted
        self._addresses = {}
        self._pod_cidr = ""
        self._has_assignments = False
        self._unlisted = set()  # the pods that the parts of a full state have not named yet

    @property
    def is_settled(self):
        return self._link.connection is not None and self._has_assignments and self._outbox.is_empty

    async def run(self, authority):
        key, now = ca.new_key(), dt.datetime.now(dt.UTC)
        certificate = certificates.issue(authority, key.public_key(), certificates.node(self.name), now)
        identity = files.TlsIdentity(authority.certificate_pem, certificate, ca.key_to_pem(key))
        service = RpcService(HOST_PING.answered_by(self._ping))
        service.include(self._rules.service)
        context = SimpleNamespace(
            clock=Clock(),
            outbox=self._outbox,
            facts=SimpleNamespace(boot_id=self.name),
            assignments=lambda: SimpleNamespace(revision=0),
            host=SimpleNamespace(save=_discard, load=_discard),
        )
        session = Session(
            context,
            self._link,
            TlsNetwork(client=tls_contexts.rpc_client(identity.ca_pem, identity)),
            service,
            self._random,
            node=lambda: self._node,
            on_registered=self._on_registered,
            deliver=self._accept,
        )
        with self.power:
            async with trio.open_nursery() as self._nursery:
                self._nursery.start_soon(session.run)
                await self._report_usage()

    def _on_registered(self, response):
        self._has_assignments = False
        self._outbox.node_status(msgspec.json.encode(self._node.status))

    def _accept(self, message):
        if message.get("full"):
            self._unlisted = set(self._pods)
        for item in (*message.get("objects", ()), *message.get("put", ())):
            if item["kind"] == "Pod":
                self._accept_pod(msgspec.json.decode(item["data"]))
            elif item["kind"] == "Node" and self.name.encode() in item["data"]:
                self._pod_cidr = msgspec.json.decode(item["data"]).get("spec", {}).get("podCIDR", "")
        gone = {(namespace, name) for kind, namespace, name in message.get("gone", ()) if kind == "Pod"}
        if not message.get("more"):
            gone, self._unlisted = gone | self._unlisted, set()
            self._has_assignments = True
            self._rules.record(message["revision"])
        for key in gone & self._pods.keys():
            name, deleted = self._pods.pop(key)
            deleted.set()
            self._outbox.forget(name)

    def _accept_pod(self, pod):
        meta = pod["metadata"]
        key = (meta["namespace"], meta["name"])
        self._unlisted.discard(key)
        if key not in self._pods:
            self._pods[key] = (PodName(*key, meta["uid"]), trio.Event())
            self._nursery.start_soon(self._run_pod, pod, *self._pods[key])
        if "deletionTimestamp" in meta:
            self._pods[key][1].set()

    async def _run_pod(self, pod, name, deleted):
        host_ip = reports.node_ip(self._number)
        self._outbox.pod_status(name, msgspec.json.encode(reports.pod_status(pod, host_ip)))
        while not deleted.is_set():
            with contextlib.suppress(Orchestr8Error):
                params = node_rpc.TokenParams(*name, "", 3600)
                await node_rpc.call_master(self._link.connection, node_rpc.NODE_TOKEN, params, 10)
                if self._pod_cidr:
                    break
            await trio.sleep(1)
        if not deleted.is_set():
            address = self._addresses[name] = reports.free_address(self._pod_cidr, set(self._addresses.values()))
            self._outbox.pod_status(name, msgspec.json.encode(reports.pod_status(pod, host_ip, address)), urgent=True)
            self._record(name, reports.START_EVENTS)
            pod.clear()  # tens of thousands of these would slow down the garbage collector
            await deleted.wait()
            await trio.sleep(reports.STOP_SECONDS)
            await wait_for_rules(self._link.connection, name.namespace)
            self._record(name, reports.STOP_EVENTS)
            del self._addresses[name]
        self._outbox.finished(name)

    def _record(self, pod, events):
        subject = EventSubject("Pod", pod.name, pod.namespace, pod.uid, "spec.containers{c}")
        for reason, message in events:
            self._outbox.event(subject, "Normal", reason, message)

    async def _report_usage(self):
        containers = (node_rpc.ContainerUsage("c", 5_000_000, 8 << 20),)
        while True:
            await trio.sleep(limits.USAGE_SECONDS)
            pods = tuple(node_rpc.PodUsage(pod.uid, containers) for pod in self._addresses)
            self._outbox.usage(node_rpc.NodeUsage(time.time(), limits.USAGE_SECONDS, 10**9, 1 << 30, pods))

    async def _ping(self, params):
        if params.node not in self._powered:
            await trio.sleep(limits.PING_SECONDS)
        return PingAnswer(params.node in self._powered)


async def _discard(name, data=None):
    """Stand in for the worker's disk."""


async def main(authority, count, masters):
    powered = {}
    async with trio.open_nursery() as nursery:
        for number in range(count):
            node = HollowNode(number, masters, powered)
            powered[node.name] = node
            nursery.start_soon(node.run, authority)
            await trio.sleep(1 / _JOINS_PER_SECOND)
        async with trio.lowlevel.FdStream(os.dup(0)) as orders:
            async for order in orders:
                if order.startswith(b"off"):
                    for _ in range(int(order.split()[1])):
                        powered.popitem()[1].power.cancel()
                print(sum(each.is_settled for each in powered.values()), flush=True)
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    directory, wanted, addresses = sys.argv[1:]
    loaded_authority = files.load_authority(Path(directory))
    if loaded_authority is None:
        sys.exit(f"{directory} holds no CA")
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    gc.set_threshold(100_000, 50, 100)  # a full collection would stall all nodes at once
    trio.run(main, loaded_authority, int(wanted), addresses.split(","))
