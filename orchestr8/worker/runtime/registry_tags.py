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
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}")


class _Token(msgspec.Struct):
    token: str = ""
    access_token: str = ""


def tag_digest(reference: Reference, trust: RegistryTrust, login: PullCredentials | None) -> str:
    """Return the digest. Raises ImagePullFailed."""
    insecure = any(f"{reference.name}/".startswith(f"{prefix}/") for prefix in trust.insecure)
    authority = trust.authorities.get(reference.registry, "")
    failures = []
    for scheme in ("https", "http") if insecure else ("https",):
        try:
            return _Registry(scheme, _tls(authority, insecure)).digest(reference, login)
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


class _Registry:
    def __init__(self, scheme: str, tls: ssl.SSLContext) -> None:
        self._scheme = scheme
        self._opener = urllib.request.build_opener(UrllibProxyHandler(), urllib.request.HTTPSHandler(context=tls))

    def digest(self, reference: Reference, login: PullCredentials | None) -> str:
        host = _HOSTS.get(reference.registry, reference.registry)
        url = f"{self._scheme}://{host}/v2/{reference.repository}/manifests/{reference.tag}"
        try:
            return self._head(url, "")
        except urllib.error.HTTPError as error:
            if error.code != 401:
                raise
            error.close()
            scheme, _, parameters = error.headers.get("www-authenticate", "").partition(" ")
        if scheme.lower() != "bearer":
            return self._head(url, _basic(login))
        challenge = urllib.request.parse_keqv_list(urllib.request.parse_http_list(parameters))
        return self._head(url, f"Bearer {self._token(challenge, reference, login)}")

    def _head(self, url: str, authorization: str) -> str:
        request = urllib.request.Request(url, method="HEAD", headers={"accept": ", ".join(_MANIFESTS)})
        with self._open(request, authorization) as response:
            digest = response.headers.get("docker-content-digest", "")
        if not _DIGEST.fullmatch(digest):
            raise ValueError("the response has no digest")
        return digest

    def _token(self, challenge: dict[str, str], reference: Reference, login: PullCredentials | None) -> str:
        realm = challenge.get("realm", "")
        if urllib.parse.urlsplit(realm).scheme not in ("https", self._scheme):
            raise ValueError("its token endpoint would send credentials without TLS")
        params = {"service": challenge.get("service", ""), "scope": f"repository:{reference.repository}:pull"}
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
