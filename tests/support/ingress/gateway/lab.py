"""A harness that passes objects through the real API server and controllers to real HAProxy, without a cluster.

As in the master, controllers reconcile only the keys that a change affects. The harness simulates the nodes: proxy pods
become ready, and a connection to a Gateway's Service goes to the port in its EndpointSlice.
"""

from __future__ import annotations

import dataclasses
import io
import random
import tarfile
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial

import msgspec
import trio.testing
from anyio.from_thread import start_blocking_portal

from orchestr8.api.cluster.ingress_settings import HAPROXY_FEATURE
from orchestr8.api.cluster.node import NodeAddress
from orchestr8.api.core.configuration import Secret
from orchestr8.api.network.service import EndpointSlice, Service
from orchestr8.api.pods.pod import Pod, PodCondition
from orchestr8.master.apiserver.handler import ApiHandler
from orchestr8.master.controller_registry import ControllerSettings, controllers
from orchestr8.master.controllers import Moment
from orchestr8.master.controllers.node.failure_detector import FailureDetector
from orchestr8.master.controllers.transactions import transactions, within_namespace_limits
from orchestr8.master.ingress.proxy import secret
from orchestr8.store.command import Delete, Put, Txn
from orchestr8.util.names import NameGenerator
from tests.support.apiserver.local_api import EPOCH_SECONDS, Api
from tests.support.controllers.cluster import node
from tests.support.ingress.gateway.manifests import GROUP, core

POOL = {"pools": [{"name": "lab", "addresses": ["192.0.2.10-192.0.2.40"]}]}  # never dialled
NODE_ADDRESS = "192.0.2.1"
_SERVICES = "127.0.0.0/8"
_RUNNING = (
    *("definition-controller", "gateway-installation-controller", "gateway-controller", "ingress-controller"),
    *("service-controller", "load-balancer-controller", "garbage-collector", "role-controller"),
    "host-name-controller",
)
_PREFIXES = {
    **dict.fromkeys(("ConfigMap", "Namespace", "Pod", "ResourceQuota", "Secret", "Service"), "/api/v1"),
    "ClusterSettings": "/apis/orchestr8.io/v1",
    "CustomResourceDefinition": "/apis/apiextensions.k8s.io/v1",
    "EndpointSlice": "/apis/discovery.k8s.io/v1",
    "Ingress": "/apis/networking.k8s.io/v1",
    "RoleBinding": "/apis/rbac.authorization.k8s.io/v1",
}
_OF_CLUSTER = ("ClusterSettings", "CustomResourceDefinition", "GatewayClass", "Namespace")


def path(kind, name=""):
    namespace, _, name = name.rpartition("/")
    plural = kind.lower().replace("policy", "policie").replace("settings", "setting").replace("ss", "sse") + "s"
    scope = "" if kind in _OF_CLUSTER else f"/namespaces/{namespace or 'default'}"
    return f"{_PREFIXES.get(kind, f'/apis/{GROUP}/v1')}{scope}/{plural}/{name}".rstrip("/")


class Lab:
    """A synchronous facade. The API server runs in the thread of ``portal``, on ``clock``."""

    def __init__(self, portal, clock, proxy):
        self.portal, self._clock, self.proxy = portal, clock, proxy
        self.api = self.run(_api)
        self._names = NameGenerator(random.Random(2))
        every = controllers(ControllerSettings(service_cidr=_SERVICES), self._names, FailureDetector(self, 0.0))
        self._controllers = [each for each in every if each.name in _RUNNING]
        self._seen, self._offered = 0, None
        self.events = []
        self._look_at_everything("role")
        new_node, addresses = node("n1"), (NodeAddress(type="InternalIP", address=NODE_ADDRESS),)
        status = msgspec.structs.replace(new_node.status, addresses=addresses, declared_features=(HAPROXY_FEATURE,))
        self.api.store.put(msgspec.structs.replace(new_node, status=status))
        self.apply(*({**core("Namespace", name), "metadata": {"name": name}} for name in ("kube-system", "third")))

    @property
    def view(self):
        return self.api.store.view()

    @property
    def now(self):
        seconds = self._clock.current_time()
        return Moment(datetime.fromtimestamp(EPOCH_SECONDS + seconds, UTC), seconds)

    def last_seen(self, node):
        return self._clock.current_time()

    def run(self, function, *arguments, **more):
        return self.portal.call(partial(function, *arguments, **more))

    def get(self, kind, name):
        return self.run(self.api.request, "GET", path(kind, name))

    def exists(self, kind, name):
        return self.run(self.api.call, "GET", path(kind, name)).status == 200

    def apply(self, *objects, user=""):
        """Create or replace the objects, one second apart, and return the warnings. The default user is an admin."""
        warnings = self.write(*objects, user=user)
        self.settle()
        return warnings

    def write(self, *objects, user=""):
        """Like ``apply``, but no controller runs."""
        warnings, how = [], {"impersonate_user": user} if user else {}
        for each in objects:
            self._clock.jump(1)
            kind, meta = each["kind"], each["metadata"]
            name = f"{meta.get('namespace', '')}/{meta['name']}"
            old = self.run(self.api.call, "GET", path(kind, name))
            if old.status == 200:
                newer = {**each, "metadata": {**meta, "resourceVersion": old.value["metadata"]["resourceVersion"]}}
                answer = self.run(self.api.call, "PUT", f"{path(kind, name)}?fieldValidation=Strict", newer, **how)
            else:
                collection = path(kind, name).rpartition("/")[0]
                answer = self.run(self.api.call, "POST", f"{collection}?fieldValidation=Strict", each, **how)
            assert answer.status < 300, answer.body
            warnings += answer.warnings
        return warnings

    def patch(self, kind, name, body, part=""):
        self._clock.jump(1)
        self.run(
            self.api.request,
            "PATCH",
            f"{path(kind, name)}{part}?fieldValidation=Strict",
            body,
            content_type="application/merge-patch+json",
        )
        self.settle()

    def delete(self, kind, name):
        self.run(self.api.request, "DELETE", path(kind, name))
        self.settle()

    def configure(self, **spec):
        meta = {"name": "cluster"}
        self.apply({"apiVersion": "orchestr8.io/v1", "kind": "ClusterSettings", "metadata": meta, "spec": spec})

    def settle(self):
        """Run the controllers until no changes are pending."""
        self.run(self._settle)

    def _settle(self):
        store = self.api.store
        for _ in range(30):
            self._start_pods()
            if self._seen == store.revision:
                return
            changes, self._seen = self.view._history.since(self._seen), store.revision
            for controller in self._controllers:
                followed = [each for each in changes if not controller.kinds or each.key.kind in controller.kinds]
                for key in {key: None for each in followed for key in controller.affected(each, self.view)}:
                    self._look(controller, key)
        raise AssertionError("the controllers do not come to rest")

    def is_converged(self):
        """Return whether a full reconcile, an hour later, writes nothing."""
        self._clock.jump(3600)
        before = self.api.store.revision
        self.run(self._look_at_everything, ("gateway", "host", "ingress"))
        return self.api.store.revision == before

    def _look_at_everything(self, names):
        for controller in self._controllers:
            for key in list(controller.all_keys(self.view)) if controller.name.startswith(names) else ():
                self._look(controller, key)

    def _look(self, controller, key):
        plan = within_namespace_limits(self.view, key, controller.decide(self.view, key, self.now), self.now.wall)
        self.events += plan.events
        for txn in transactions(self.view, key, plan, self.now.wall, self._names):
            result = self.api.store.commit(txn)
            assert not result.error, (controller.name, result)

    def _start_pods(self):
        for pod in self.view.list(Pod):
            if pod.metadata.deletion_timestamp is not None:
                self.api.store.commit(
                    Txn("", (), (Delete(self.view.stored("Pod", "kube-system", pod.metadata.name).key),))
                )
            elif not pod.is_ready:
                ready = (PodCondition(type="Ready", status="True"),)
                status = msgspec.structs.replace(pod.status, phase="Running", pod_ip="10.70.0.9", conditions=ready)
                self.api.store.put(msgspec.structs.replace(pod, status=status))

    def stored(self):
        view = self.view
        return {each.key: each for kind in view.kinds() for each in view.stored_list(kind)}

    def restore(self, earlier):
        """Restore the state that ``stored`` returned."""
        now = self.stored()
        gone = [Delete(key) for key in now if key not in earlier]
        changed = [Put(key, bytes(each.json)) for key, each in earlier.items() if now.get(key) is not each]
        for write in (*gone, *changed):
            assert not self.api.store.commit(Txn("", (), (write,))).error
        self.events.clear()
        self.settle()

    def statuses_are_valid(self):
        """Check that each status, if sent by a client, would pass its CRD's validation unchanged."""
        for key in [key for key in self.stored() if key.kind.endswith(GROUP)]:
            kind, name = key.kind.partition(".")[0], f"{key.namespace}/{key.name}"
            if (status := self.view.stored(*key).obj.status) and kind != "ReferenceGrant":
                sent = {**self.get(kind, name), "status": status}
                assert (
                    self.run(self.api.request, "PUT", f"{path(kind, name)}/status?dryRun=All", sent)["status"] == status
                )

    # -- conditions, as their reason with the prefix "not " if False --

    def says(self, kind, name):
        found = self.get(kind, name)
        return _reasons(found, found["status"])

    def listeners(self, name="main", kind="Gateway"):
        found = self.get(kind, name)
        return {
            each["name"]: _reasons(found, each)
            | {"routes": each["attachedRoutes"], "kinds": [kind["kind"] for kind in each["supportedKinds"]]}
            for each in found["status"]["listeners"]
        }

    def parents(self, name="web", kind="HTTPRoute"):
        found = self.get(kind, name)
        status = found.get("status", {})
        return [_reasons(found, each) for each in status.get("parents", status.get("ancestors", ()))]

    # -- traffic --

    def port(self, port=80, gateway="main"):
        """Update the proxy, and return the proxy's port that serves ``port`` of the Gateway."""
        namespace, _, name = gateway.rpartition("/")
        service = self.view.get(Service, namespace or "default", f"{name}-orchestr8")
        self._serve("orchestr8-ingress-haproxy" if service is None else "orchestr8-gateway-haproxy")
        if service is None:
            return port
        (wanted,) = (each.name for each in service.spec.ports if (each.port, each.protocol) == (port, "TCP"))
        part = self.view.get(EndpointSlice, service.metadata.namespace, f"{service.metadata.name}-ipv4")
        assert [each.is_ready for each in part.endpoints] == [True]
        return next(each.port for each in part.ports if each.name == wanted)

    def configuration(self, name="orchestr8-gateway-haproxy"):
        archive = self.view.get(Secret, "kube-system", name).data[secret.ARCHIVE_KEY]
        with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
            return {each.name: tar.extractfile(each).read().decode() for each in tar}

    def _serve(self, name):
        data = self.view.get(Secret, "kube-system", name).data
        if data != self._offered:
            verdict = self.proxy.offer(self.configuration(name))
            assert verdict.startswith("proxy: serves"), verdict
            self._offered = data

    def ask(self, url="/", *, port=80, gateway="main", **how):
        """Send a request. ``url`` is HOST/PATH or only a path."""
        host, _, rest = url.partition("/")
        return self.proxy.ask(self.port(port, gateway), host or "any.test", f"/{rest}", **how)

    def reaches(self, *urls, **how):
        """Return the space-separated results for the URLs: the backend's name, the proxy's status, or "closed"."""
        self.port(how.get("port", 80), how.get("gateway", "main"))
        return " ".join(self._reaches(url, how) for url in urls or ("/",))

    def _reaches(self, url, how):
        try:
            answer = self.ask(url, **how)
        except (ConnectionRefusedError, TimeoutError):
            raise
        except OSError:
            return "closed"
        return answer.backend or str(answer.status)


@contextmanager
def running_lab(proxy=None):
    clock = trio.testing.MockClock()
    with start_blocking_portal("trio", {"clock": clock}) as portal:
        yield Lab(portal, clock, proxy)


async def _api():
    api = Api()
    api.deps = dataclasses.replace(api.deps, service_cidr=_SERVICES)
    api.handler = ApiHandler(api.deps)
    return api


def _reasons(obj, part):
    conditions = part["conditions"]
    assert {each["observedGeneration"] for each in conditions} == {obj["metadata"]["generation"]}
    words = {"True": "", "False": "not ", "Unknown": "unknown "}
    return {each["type"]: words[each["status"]] + each["reason"] for each in conditions}
