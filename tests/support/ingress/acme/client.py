"""An in-memory ACME server."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import encode_dss_signature

from orchestr8.master.ingress.acme.client import WebResponse

BASE = "https://ca.example.com"


def plain(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


class Authority:
    """An ACME CA that validates a challenge at once if ``published`` holds the right response."""

    def __init__(self) -> None:
        self.published: dict[str, str] = {}
        self.refuse_nonces = 0
        self.invalid = False
        self.hosts: list[str] = []
        self.csr: x509.CertificateSigningRequest | None = None
        self._asked: set[str] = set()
        self._nonces: set[str] = set()
        self._count = 0
        self._jwk: dict[str, str] = {}

    async def publish(self, challenges: Mapping[str, str]) -> None:
        self.published = dict(challenges)

    async def web(
        self,
        method: str,
        url: str,
        body: bytes | None = None,
        headers: Mapping[str, str] = {},
        *,
        trust: str | None = None,
    ) -> WebResponse:
        assert trust == "PEM" and headers["User-Agent"].startswith("orchestr8/")
        path = url.removeprefix(BASE)
        if path == "/dir":
            return self._says({name: f"{BASE}/{name}" for name in ("newNonce", "newAccount", "newOrder")})
        if path == "/newNonce":
            return self._says({})
        assert method == "POST" and body is not None and headers["Content-Type"] == "application/jose+json"
        sent = json.loads(body)
        protected = json.loads(plain(sent["protected"]))
        assert protected["url"] == url and protected["alg"] == "ES256"
        if protected["nonce"] not in self._nonces or self.refuse_nonces > 0:
            self.refuse_nonces -= 1
            return self._says({"type": "urn:ietf:params:acme:error:badNonce", "detail": "bad nonce"}, status=400)
        self._nonces.remove(protected["nonce"])
        if path == "/newAccount":
            self._jwk = protected["jwk"]
        else:
            assert protected["kid"] == f"{BASE}/account/1"
        self._check(sent)
        return self._answer(path, json.loads(plain(sent["payload"])) if sent["payload"] else None)

    def _check(self, sent: dict[str, str]) -> None:
        numbers = [int.from_bytes(plain(self._jwk[name]), "big") for name in ("x", "y")]
        key = ec.EllipticCurvePublicNumbers(*numbers, ec.SECP256R1()).public_key()
        raw = plain(sent["signature"])
        signature = encode_dss_signature(int.from_bytes(raw[:32], "big"), int.from_bytes(raw[32:], "big"))
        key.verify(signature, f"{sent['protected']}.{sent['payload']}".encode(), ec.ECDSA(hashes.SHA256()))

    def _answer(self, path: str, payload: Any) -> WebResponse:
        if path == "/newAccount":
            assert payload == {"termsOfServiceAgreed": True, "contact": ["mailto:ops@example.com"]}
            return self._says({"status": "valid"}, status=201, location=f"{BASE}/account/1")
        if path == "/newOrder":
            self.hosts = [each["value"] for each in payload["identifiers"]]
            return self._says(self._order(), status=201, location=f"{BASE}/order/1")
        if path.startswith("/authz/"):
            host = path.rpartition("/")[2]
            status = ("invalid" if self.invalid else "valid") if host in self._asked else "pending"
            challenge = {"type": "http-01", "token": f"tok-{host}", "url": f"{BASE}/chall/{host}"}
            if self.invalid:
                challenge["error"] = {"detail": f"nobody answers for {host}"}  # type: ignore[assignment]
            return self._says({"status": status, "challenges": [{"type": "dns-01"}, challenge]})
        if path.startswith("/chall/"):
            host = path.rpartition("/")[2]
            assert self.published[f"tok-{host}"].startswith(f"tok-{host}.")
            self._asked.add(host)
            return self._says({})
        if path == "/finalize":
            self.csr = x509.load_der_x509_csr(plain(payload["csr"]))
            return self._says(self._order())
        if path == "/order/1":
            return self._says(self._order())
        assert path == "/certificate"
        return WebResponse(200, {"replay-nonce": self._nonce()}, b"CHAIN")

    def _order(self) -> dict[str, Any]:
        done = set(self.hosts) <= self._asked
        status = "valid" if self.csr is not None else "ready" if done else "pending"
        return {
            "status": status,
            "authorizations": [f"{BASE}/authz/{host}" for host in self.hosts],
            "finalize": f"{BASE}/finalize",
            "certificate": f"{BASE}/certificate",
        }

    def _says(self, value: Any, *, status: int = 200, location: str = "") -> WebResponse:
        headers = {"replay-nonce": self._nonce(), **({"location": location} if location else {})}
        return WebResponse(status, headers, json.dumps(value).encode())

    def _nonce(self) -> str:
        self._count += 1
        self._nonces.add(f"n{self._count}")
        return f"n{self._count}"
