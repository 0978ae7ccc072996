"""A request fuzzer that fills the API's published paths and parameters with random values.

Bodies are JSON, protobuf, YAML or patches, and are sometimes corrupted. The fuzzer has no knowledge of specific kinds.
It covers a new kind as soon as the kind is published, and reaches deeper code if the kind has an entry in ``GOOD``.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Any

import yaml

from orchestr8.master.apiserver.formats import protobuf
from orchestr8.master.apiserver.messages import ClientCertificate
from tests.support.api.valid_objects import GOOD
from tests.support.apiserver.formats.packing import packed
from tests.support.apiserver.fuzz.values import Values, places
from tests.support.apiserver.local_api import ADMIN, Api

PATCHES = ("application/merge-patch+json", "application/strategic-merge-patch+json", "application/json-patch+json")
OTHERS = (
    ClientCertificate("vera", ("orchestr8:viewers",)),
    ClientCertificate("system:node:w1", ("system:nodes",)),
    None,
)
ACCEPTS = (
    "application/json",
    "application/vnd.kubernetes.protobuf, */*",
    "application/json;as=Table;v=v1;g=meta.k8s.io",
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
    "text/plain; q=x;;=",
)
# Parameters of streams and deletions that the OpenAPI documents do not list.
PARAMETERS = (
    "allowWatchBookmarks sendInitialEvents resourceVersionMatch timeoutSeconds includeObject pretty "
    "gracePeriodSeconds orphanDependents propagationPolicy preconditions.resourceVersion "
    "container follow previous tailLines sinceSeconds sinceTime command stdin stdout tty ports"
)
RUNNING = {"phase": "Running", "containerStatuses": [{"name": "web", "containerID": "x", "ready": True}]}
METHODS = {"create": "POST", "get": "GET", "update": "PUT", "patch": "PATCH", "delete": "DELETE"}


@dataclass(frozen=True)
class Sent:
    """A request, with everything needed to replay it."""

    method: str
    path: str
    body: bytes = b""
    who: ClientCertificate | None = ADMIN
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Operation:
    """An operation that the API publishes.

    ``kind`` holds the ``apiVersion`` and ``kind`` of its body. The path may contain {namespace} and {name}.
    """

    method: str
    path: str
    kind: dict[str, str]


class Requests:
    """An endless sequence of requests that is deterministic for the same ``rng`` and responses."""

    def __init__(self, api: Api, rng: Random) -> None:
        self._api = api
        self._rng = rng
        self.values = Values(rng)
        self._operations: list[Operation] = []
        self._parameters: list[str] = []

    async def learn(self) -> None:
        """Read the server's OpenAPI documents, then create a valid object of every kind and a running pod."""
        parameters = set(PARAMETERS.split())
        for place in (await self._api.request("GET", "/openapi/v3"))["paths"]:
            document = await self._api.request("GET", f"/openapi/v3/{place}")
            self.values.learn(document["components"]["schemas"])
            for path, item in document["paths"].items():
                for method in item.keys() - {"parameters"}:
                    parameters |= {each["name"] for each in item[method].get("parameters", ())}
                    named = item[method]["x-kubernetes-group-version-kind"]
                    version = "/".join(filter(None, (named["group"], named["version"])))
                    self._operations.append(Operation(method.upper(), path, _kind(named["kind"], version)))
            self._operations += [each async for each in self._subresources(place)]
        for path in (await self._api.request("GET", "/"))["paths"]:
            methods = ("GET", "POST", "PUT", "DELETE") if path.startswith("/orchestr8/") else ("GET",)
            self._operations += [Operation(method, path, _kind("", "v1")) for method in methods]
        self._operations.sort(key=lambda each: (each.path, each.method))
        self._parameters = sorted(parameters)
        for each in self._operations:
            if each.method == "POST" and each.kind["kind"] in GOOD and "{name}" not in each.path:
                self.remember(await self._tell("POST", each.path, GOOD[each.kind["kind"]]))
        await self._tell("POST", "/api/v1/namespaces/default/pods/web/binding", {"target": {"name": "w1"}})
        pod = await self._tell("GET", "/api/v1/namespaces/default/pods/web")
        self.remember(await self._tell("PUT", "/api/v1/namespaces/default/pods/web/status", pod | {"status": RUNNING}))

    def remember(self, answer: Any) -> None:
        """Remember an object that the server returned, so that later requests can mutate it."""
        if isinstance(answer, dict) and answer.get("metadata", {}).get("name"):
            self.values.remember(answer.get("kind", ""), answer)

    def __iter__(self) -> Iterator[Sent]:
        while True:
            yield self._next()

    async def _tell(self, method: str, path: str, body: Any = None) -> Any:
        return (await self._api.call(method, path.replace("{namespace}", "default"), body)).value

    async def _subresources(self, place: str) -> AsyncIterator[Operation]:
        for resource in (await self._api.request("GET", f"/{place}"))["resources"]:
            plural, _, subresource = resource["name"].partition("/")
            if subresource:
                space = "/namespaces/{namespace}" if resource["namespaced"] else ""
                version = place.partition("/")[2]
                if resource.get("version"):
                    version = "/".join(filter(None, (resource.get("group"), resource["version"])))
                for verb in resource["verbs"]:
                    path = f"/{place}{space}/{plural}/{{name}}/{subresource}"
                    yield Operation(METHODS[verb], path, _kind(resource["kind"], version))

    # -- one request -----------------------------------------------------------------------------------------

    def _next(self) -> Sent:
        rng = self._rng
        operation = rng.choice(self._operations)
        method, kind = operation.method, operation.kind
        if rng.random() < 0.05:
            method = rng.choice(("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "BREW"))
        headers = {"accept": rng.choice(ACCEPTS)}
        body = b""
        if method in ("POST", "PUT", "PATCH", "DELETE"):
            content_type, body = self._patch(kind) if method == "PATCH" else self._body(method, kind)
            headers["content-type"] = content_type
        if rng.random() < 0.1 or operation.path.endswith(("exec", "attach", "portforward")):
            headers |= {"upgrade": "websocket", "sec-websocket-protocol": rng.choice(("v5.channel.k8s.io", "x"))}
        who = ADMIN if rng.random() < 0.85 else rng.choice(OTHERS)
        return Sent(method, self._path(operation) + self._query(), body, who, headers)

    def _path(self, operation: Operation) -> str:
        space = "default" if self._rng.random() < 0.9 else self.values.word()
        owner = "Pod" if "/pods/" in operation.path else operation.kind["kind"]
        path = operation.path.replace("{namespace}", space).replace("{name}", self.values.name(owner))
        more = 0.5 if path.startswith("/orchestr8/") else 0.03
        return f"{path}/{self.values.word()}" if self._rng.random() < more else path

    def _query(self) -> str:
        rng = self._rng
        if rng.random() < 0.5:
            return ""
        chosen = [rng.choice(self._parameters) for _ in range(rng.randint(1, 3))]
        return "?" + "&".join(f"{name}={self.values.word()}" for name in chosen)

    def _body(self, method: str, kind: dict[str, str]) -> tuple[str, bytes]:
        value = self.values.object(_kind("DeleteOptions", "v1") if method == "DELETE" else kind)
        draw = self._rng.random()
        try:
            if draw < 0.2:
                return protobuf.CONTENT_TYPE, self._broken(packed(value))
            if draw < 0.3:
                return "application/yaml", self._broken(yaml.dump(value, Dumper=yaml.CSafeDumper).encode())
        except (AttributeError, KeyError, TypeError, ValueError):
            pass  # the format cannot encode this odd value or orchestr8-specific kind
        return "application/json", self._broken(json.dumps(value).encode())

    def _patch(self, kind: dict[str, str]) -> tuple[str, bytes]:
        rng = self._rng
        content_type = rng.choice(PATCHES)
        value: Any = self.values.object(kind)
        if content_type == PATCHES[2]:
            value = [self._step(*rng.choice(list(places(value)))) for _ in range(rng.randint(1, 3))]
        else:
            value = {name: value[name] for name in rng.sample(sorted(value), min(len(value), 2))}
        return content_type, self._broken(json.dumps(value).encode())

    def _step(self, pointer: str, current: Any) -> dict[str, Any]:
        rng = self._rng
        verb = rng.choice(("add", "replace", "remove", "test", "move", "copy", "x"))
        value = self.values.odd() if rng.random() < 0.5 else current
        return {"op": verb, "path": pointer, "value": value, "from": "/metadata/labels"}

    def _broken(self, data: bytes) -> bytes:
        """Return ``data``, sometimes truncated or with one byte changed."""
        rng = self._rng
        if not data or rng.random() < 0.9:
            return data
        at = rng.randrange(len(data))
        return data[:at] + (bytes([rng.randrange(256)]) + data[at + 1 :] if rng.random() < 0.7 else b"")


def _kind(kind: str, api_version: str) -> dict[str, str]:
    return {"apiVersion": api_version, "kind": kind}
