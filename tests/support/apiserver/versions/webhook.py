"""A test webhook: a real HTTPS server, reached on loopback or through a worker's forwarded connection."""

from __future__ import annotations

import base64
import datetime as dt
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import trio

from orchestr8.master.apiserver.messages import Request, Response
from orchestr8.master.apiserver.server import serve_http
from orchestr8.pki import ca, certificates, tls_contexts
from orchestr8.pki.files import TlsIdentity

HOST = "127.0.0.1"
CONFIGURATIONS = "/apis/admissionregistration.k8s.io/v1"
Decide = Callable[[dict[str, Any]], dict[str, Any]]  # maps a request to the response's fields other than uid


class Webhook:
    """A webhook that responds to reviews.

    ``asked`` lists the received requests, and ``forms`` the API versions of the reviews. ``busy`` is set when a request
    arrives, and the response is sent once ``open`` is set.
    """

    def __init__(self, port: int, authority: ca.Authority, decide: Decide) -> None:
        self.port = port
        self.decide = decide
        self.asked: list[dict[str, Any]] = []
        self.forms: set[str] = set()
        self.busy = trio.Event()
        self.open = trio.Event()
        self.open.set()
        self._authority = authority

    def client(self, **service: Any) -> dict[str, Any]:
        """Return a clientConfig for this webhook, by URL or through ``service``."""
        bundle = base64.b64encode(self._authority.certificate_pem).decode()
        where = {"service": service} if service else {"url": f"https://{HOST}:{self.port}/ask"}
        return {"caBundle": bundle, **where}

    async def answer(self, request: Request) -> Response:
        review = json.loads(request.body)
        question = review["request"]
        self.asked.append(question)
        self.forms.add(review["apiVersion"])
        self.busy.set()
        await self.open.wait()
        uid = (
            {} if review["apiVersion"].endswith("/v1beta1") else {"uid": question["uid"]}
        )  # v1beta1 did not require the uid
        response = {**uid, **self.decide(question)}
        return Response(body=json.dumps({"response": response}).encode())


@asynccontextmanager
async def webhook(decide: Decide, name: str = HOST) -> AsyncIterator[Webhook]:
    """Run a webhook until the block ends; ``name`` is the name in its certificate."""
    now = dt.datetime.now(dt.UTC)
    authority, key = ca.create(now), ca.new_key()
    certificate = certificates.issue(authority, key.public_key(), certificates.master("hook", (name,)), now)
    tls = tls_contexts.api_server(TlsIdentity(authority.certificate_pem, certificate, ca.key_to_pem(key)))
    stopping = trio.Event()
    async with trio.open_nursery() as nursery:
        hook = Webhook(0, authority, decide)

        async def serve(task_status: trio.TaskStatus[tuple[str, int]]) -> None:
            await serve_http(
                hook.answer, tls, HOST, 0, gate=lambda request: None, stopping=stopping, task_status=task_status
            )

        _, hook.port = await nursery.start(serve)
        yield hook
        stopping.set()


def configuration(client: dict[str, Any], kind: str = "Validating", **webhook: Any) -> dict[str, Any]:
    """Return a configuration with one webhook that matches every write of a ConfigMap."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}
    one = {"name": "hook.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"], "rules": [rule]}
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": f"{kind}WebhookConfiguration",
        "metadata": {"name": f"{kind.lower()}-hook"},
        "webhooks": [{**one, "clientConfig": client, **webhook}],
    }


def patch(*operations: dict[str, Any]) -> dict[str, Any]:
    """Return the response that allows the request with these changes."""
    text = base64.b64encode(json.dumps(operations).encode()).decode()
    return {"allowed": True, "patchType": "JSONPatch", "patch": text}
