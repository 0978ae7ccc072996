"""Resolves a tag to its current digest at a registry, without pulling. Blocking.

Podman has no API for this. HEAD is used because registries do not count it as a pull. Sources: OCI distribution
specification 1.1; Distribution, "Token Authentication Specification".
"""

from __future__ import annotations

import base64
import http.client
import re
import ssl
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from typing import Any, TypeVar

import msgspec

from orchestr8.api.images.names import Reference
from orchestr8.outbound.blocking_http import REQUEST_ERRORS, UrllibProxyHandler
from orchestr8.worker.runtime.image_store import ImagePullFailed, PullCredentials, RegistryTrust

_MANIFESTS = (
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.docker.distribution.manifest.v2+json",
)
_HOSTS = {"docker.io": "registry-1.docker.io"}
_TIMEOUT_SECONDS = 20
_TOKEN_BYTES = 64 * 1024
_MANIFEST_BYTES = 4 * 1024 * 1024
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
_Result = TypeVar("_Result")


class _Token(msgspec.Struct):
    token: str = ""
    access_token: str = ""


class _Manifest(msgspec.Struct):
    digest: str


class _Index(msgspec.Struct):
    manifests: list[_Manifest] = []


def tag_digest(reference: Reference, trust: RegistryTrust, login: PullCredentials | None) -> str:
    """Return the digest. Raises ImagePullFailed."""
    return _query(reference, trust, login, _Registry.digest)


def listed_digests(reference: Reference, trust: RegistryTrust, login: PullCredentials | None) -> list[str]:
    """Return the digest of each architecture's image. A registry may count this as a pull. Raises ImagePullFailed."""
    return _query(reference, trust, login, _Registry.listed_digests)


def _query(
    reference: Reference, trust: RegistryTrust, login: PullCredentials | None, ask: Callable[[_Registry], _Result]
) -> _Result:
    insecure = any(f"{reference.name}/".startswith(f"{prefix}/") for prefix in trust.insecure)
    authority = trust.authorities.get(reference.registry, "")
    failures = []
    for scheme in ("https", "http") if insecure else ("https",):
        try:
            return ask(_Registry(scheme, _tls(authority, insecure), reference, login))
        except urllib.error.HTTPError as error:
            error.close()
            raise ImagePullFailed(f"{reference.registry} returned status {error.code}") from error
        except (*REQUEST_ERRORS, ValueError, msgspec.MsgspecError) as error:
            failures.append(str(getattr(error, "reason", error)))
    raise ImagePullFailed(f"cannot query {reference.registry}: {failures[-1]}")


def _tls(authority: str, insecure: bool) -> ssl.SSLContext:
    context = ssl.create_default_context()
    if authority:
        context.load_verify_locations(cadata=authority)
    if insecure:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class _Redirects(urllib.request.HTTPRedirectHandler):
    """Keeps the method, since some registries send the digest only for HEAD, and the login within one origin."""

    def redirect_request(self, *args: Any, **kwargs: Any) -> urllib.request.Request | None:
        request: urllib.request.Request = args[0]
        if (redirected := super().redirect_request(*args, **kwargs)) is None:
            return None
        if redirected.type not in ("https", request.type):
            raise ValueError("it redirects to an address without TLS")
        redirected.method = "HEAD" if request.get_method() == "HEAD" else "GET"
        if (redirected.type, redirected.host) == urllib.parse.urlsplit(request.full_url)[:2]:
            redirected.unredirected_hdrs = {k: v for k, v in request.unredirected_hdrs.items() if k == "Authorization"}
        return redirected


class _Registry:
    def __init__(self, scheme: str, tls: ssl.SSLContext, reference: Reference, login: PullCredentials | None) -> None:
        self._scheme, self._reference, self._login = scheme, reference, login
        handlers = UrllibProxyHandler(), urllib.request.HTTPSHandler(context=tls), _Redirects()
        self._opener = urllib.request.build_opener(*handlers)

    def digest(self) -> str:
        with self._open_manifest("HEAD") as response:
            digest = response.headers.get("docker-content-digest", "")
        if not _DIGEST.fullmatch(digest):
            raise ValueError("the response has no digest")
        return digest

    def listed_digests(self) -> list[str]:
        with self._open_manifest("GET") as response:
            return [each.digest for each in msgspec.json.decode(response.read(_MANIFEST_BYTES), type=_Index).manifests]

    def _open_manifest(self, method: str) -> http.client.HTTPResponse:
        def send(url: str, authorization: str) -> http.client.HTTPResponse:
            request = urllib.request.Request(url, method=method, headers={"accept": ", ".join(_MANIFESTS)})
            return self._open(request, authorization)

        reference = self._reference
        host = _HOSTS.get(reference.registry, reference.registry)
        url = f"{self._scheme}://{host}/v2/{reference.repository}/manifests/{reference.digest or reference.tag}"
        try:
            return send(url, "")
        except urllib.error.HTTPError as error:
            if error.code != 401:
                raise
            error.close()
            challenger = error.url  # a vanity name may redirect to the real registry
            scheme, _, parameters = error.headers.get("www-authenticate", "").partition(" ")
        if scheme.lower() != "bearer":
            return send(url, _basic(self._login))
        challenge = urllib.request.parse_keqv_list(urllib.request.parse_http_list(parameters))
        return send(challenger, f"Bearer {self._token(challenge)}")

    def _token(self, challenge: dict[str, str]) -> str:
        login = self._login
        realm = challenge.get("realm", "")
        if urllib.parse.urlsplit(realm).scheme not in ("https", self._scheme):
            raise ValueError("its token endpoint would send credentials without TLS")
        scope = challenge.get("scope") or f"repository:{self._reference.repository}:pull"
        params = {"service": challenge.get("service", ""), "scope": scope}
        if login is not None and login.identity_token:
            form = {
                **params,
                "grant_type": "refresh_token",
                "refresh_token": login.identity_token,
                "client_id": "orchestr8",
            }
            request, authorization = urllib.request.Request(realm, urllib.parse.urlencode(form).encode()), ""
        else:
            url = f"{realm}{'&' if '?' in realm else '?'}{urllib.parse.urlencode(params)}"
            request, authorization = urllib.request.Request(url), _basic(login)
        with self._open(request, authorization) as response:
            issued = msgspec.json.decode(response.read(_TOKEN_BYTES), type=_Token)
        return issued.token or issued.access_token

    def _open(self, request: urllib.request.Request, authorization: str) -> http.client.HTTPResponse:
        if authorization:  # a redirect may lead to a third-party server
            request.add_unredirected_header("authorization", authorization)
        response: http.client.HTTPResponse = self._opener.open(request, timeout=_TIMEOUT_SECONDS)
        return response


def _basic(login: PullCredentials | None) -> str:
    return f"Basic {base64.b64encode(f'{login.username}:{login.password}'.encode()).decode()}" if login else ""
