"""Tests that call the same webhooks from kube-apiserver and from our API, and compare requests and errors."""

from __future__ import annotations

import base64
import datetime as dt
import json
import re
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.files import TlsIdentity
from tests.cluster.api import Refused, until
from tests.kubernetes.server import Server
from tests.support.apiserver.local_api import Api
from tests.support.apiserver.samples import CONFIG_MAPS
from tests.support.apiserver.versions.webhook import CONFIGURATIONS, HOST, configuration, patch

MUTATING = f"{CONFIGURATIONS}/mutatingwebhookconfigurations"
DRY_RUN = f"{CONFIG_MAPS}?dryRun=All"
LABEL = "webhook-failure"
_UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_PATCH = patch({"op": "add", "path": "/data", "value": {"a": "b"}})["patch"]
STATUS = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 403, "message": "keep out"}


@dataclass(frozen=True)
class Case:
    """A webhook's configuration and reply: either a raw ``body`` or a review that contains ``response``."""

    response: dict[str, Any] | None = field(default_factory=lambda: {"allowed": True})
    head: dict[str, Any] = field(default_factory=dict)
    status: int = 200
    body: str | None = None
    client: dict[str, Any] | None = None
    version: str = "v1"


CASES = {
    "allows": Case(),
    "allows-in-v1beta1": Case({"allowed": True, "uid": "", "patch": _PATCH}, version="v1beta1"),
    "v1beta1-without-head": Case(head={"apiVersion": "", "kind": ""}, version="v1beta1"),
    "denies": Case({"allowed": False, "status": {"message": "not today"}}),
    "denies-with-reason": Case({"allowed": False, "status": {"reason": "Forbidden", "code": 403}}),
    "denies-in-silence": Case({"allowed": False}),
    "silent": Case(),
    "hangs-up": Case(),
    "other-uid": Case({"allowed": True, "uid": "other"}),
    "no-response": Case(None),
    "patch-without-type": Case({"allowed": True, "patch": _PATCH}),
    "type-without-patch": Case({"allowed": True, "patchType": "JSONPatch"}),
    "other-patch-type": Case({"allowed": True, "patchType": "Merge", "patch": _PATCH}),
    **{f"answers-{status}": Case(status=status, body="oh no") for status in (400, 401, 403, 404, 405, 500, 502, 503)},
    "answers-a-status": Case(status=403, body=json.dumps(STATUS)),
    "refused": Case(client={"url": f"https://{HOST}:1/a"}),
    "unknown-authority": Case(client={"caBundle": None}),
    "no-service": Case(client={"url": None, "service": {"namespace": "default", "name": "absent", "path": "/a"}}),
    "no-path": Case(client={"url": None, "service": {"namespace": "default", "name": "absent", "port": 8443}}),
}


class Webhooks(ThreadingHTTPServer):
    """A server that replies as the case named in the path.

    ``asked`` holds the last query string and review version of each case.
    """

    def __init__(self) -> None:
        super().__init__((HOST, 0), _Answering)
        now = dt.datetime.now(dt.UTC)
        self.authority, key = ca.create(now), ca.new_key()
        certificate = certificates.issue(self.authority, key.public_key(), certificates.master("hook", (HOST,)), now)
        tls = tls_contexts.api_server(TlsIdentity(self.authority.certificate_pem, certificate, ca.key_to_pem(key)))
        self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.asked: dict[str, tuple[str, str]] = {}
        self.ending = threading.Event()

    def configuration(self) -> dict[str, Any]:
        bundle = base64.b64encode(self.authority.certificate_pem).decode()
        webhooks = [
            configuration(
                {"url": f"https://{HOST}:{self.server_port}/{name}", "caBundle": bundle, **(case.client or {})},
                name=f"{name}.example.com",
                objectSelector={"matchLabels": {LABEL: name}},
                admissionReviewVersions=[case.version],
                timeoutSeconds=6 if name == "silent" else 30,  # long enough for the request to arrive
            )["webhooks"][0]
            for name, case in CASES.items()
        ]
        return {**configuration({}, "Mutating"), "metadata": {"name": LABEL}, "webhooks": webhooks}


class _Answering(BaseHTTPRequestHandler):
    server: Webhooks

    def do_POST(self) -> None:
        name, _, query = self.path[1:].partition("?")
        case, review = CASES[name], json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.asked[name] = (query, review["apiVersion"])
        if name == "silent":
            self.server.ending.wait()
        if name in ("silent", "hangs-up"):
            return
        response = case.response and {"uid": review["request"]["uid"], **case.response}
        answer = {"apiVersion": review["apiVersion"], "kind": review["kind"], **case.head, "response": response}
        body = (case.body or json.dumps(answer)).encode()
        self.send_response(case.status)
        self.send_header("content-type", "application/json" if body.startswith(b"{") else "text/plain")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        pass


def _labelled(name: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": LABEL, "labels": {LABEL: name}}}


def _their_refusal(server: Server, name: str) -> str:
    try:
        server.api().request("POST", DRY_RUN, _labelled(name), timeout_seconds=30)
    except Refused as refusal:
        return _UID.sub("UID", str(refusal))
    return ""


@pytest.fixture(scope="module")
def webhooks(kubernetes_server: Server) -> Iterator[Webhooks]:
    theirs = kubernetes_server.api()
    with Webhooks() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        theirs.request("POST", MUTATING, server.configuration(), timeout_seconds=30)
        until("kube-apiserver calls the webhooks", lambda: _their_refusal(kubernetes_server, "denies"), holds=bool)
        yield server
        theirs.request("DELETE", f"{MUTATING}/{LABEL}", timeout_seconds=30)
        server.ending.set()
        server.shutdown()


@pytest.mark.parametrize("name", CASES)
async def test_webhook_requests_and_errors_match_kubernetes(
    api: Api, kubernetes_server: Server, webhooks: Webhooks, name: str
) -> None:
    theirs, asked = _their_refusal(kubernetes_server, name), webhooks.asked.pop(name, None)
    await api.request("POST", MUTATING, webhooks.configuration())
    answer = await api.call("POST", DRY_RUN, _labelled(name))
    ours = "" if answer.status == 201 else _UID.sub("UID", f"{answer.status}: {answer.value['message']}")
    assert ours == theirs
    assert webhooks.asked.get(name) == asked
