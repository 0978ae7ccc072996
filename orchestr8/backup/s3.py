"""Copies backups to an S3-compatible bucket, using path-style addresses. Everything here blocks.

An object appears only when its PUT has finished, so copies are atomic. Requests are signed with AWS Signature Version 4
in their headers, and the server verifies the signed hash of the body. Source: AWS, "Signature Version 4 signing
process" and "Authenticating Requests: Using the Authorization Header".
"""

from __future__ import annotations

import datetime as dt
import hashlib
import hmac
import xml.etree.ElementTree as ElementTree
from collections.abc import Mapping
from pathlib import Path
from typing import IO
from urllib.parse import quote, urlsplit

from orchestr8.backup.protocols import TargetFailed
from orchestr8.config import S3Credentials
from orchestr8.outbound.blocking_http import REQUEST_ERRORS, proxy_for_url, send_request

_ALGORITHM = "AWS4-HMAC-SHA256"
_SERVICE = "s3"


def signed(
    method: str,
    host: str,
    path: str,
    query: Mapping[str, str],
    body_sha256: str,
    *,
    credentials: S3Credentials,
    region: str,
    now: dt.datetime,
) -> dict[str, str]:
    """Return the signed request headers.

    ``path`` is not URL-encoded, ``body_sha256`` is hex, and ``host`` includes the port unless it is the default.
    """
    stamp = now.strftime("%Y%m%dT%H%M%SZ")
    headers = {"host": host, "x-amz-content-sha256": body_sha256, "x-amz-date": stamp}
    if credentials.session_token:
        headers["x-amz-security-token"] = credentials.session_token
    names = ";".join(sorted(headers))
    canonical = "\n".join(
        [
            method,
            encoded_path(path),
            encoded_query(query),
            *(f"{name}:{headers[name].strip()}" for name in sorted(headers)),
            "",
            names,
            body_sha256,
        ]
    )
    scope = f"{stamp[:8]}/{region}/{_SERVICE}/aws4_request"
    to_sign = "\n".join([_ALGORITHM, stamp, scope, hashlib.sha256(canonical.encode()).hexdigest()])
    key = f"AWS4{credentials.secret_access_key}".encode()
    for part in scope.split("/"):
        key = hmac.new(key, part.encode(), hashlib.sha256).digest()
    signature = hmac.new(key, to_sign.encode(), hashlib.sha256).hexdigest()
    headers["authorization"] = (
        f"{_ALGORITHM} Credential={credentials.access_key_id}/{scope}, SignedHeaders={names}, Signature={signature}"
    )
    return headers


def encoded_path(path: str) -> str:
    return quote(path, safe="/-_.~")


def encoded_query(query: Mapping[str, str]) -> str:
    pairs = sorted((quote(key, safe="-_.~"), quote(value, safe="-_.~")) for key, value in query.items())
    return "&".join(f"{key}={value}" for key, value in pairs)


_TIMEOUT_SECONDS = 60.0  # of inactivity
_RESPONSE_BYTES = 4 << 20
_EMPTY = hashlib.sha256(b"").hexdigest()


class S3Target:
    def __init__(
        self, address: str, endpoint: str, region: str, bucket: str, prefix: str, credentials: S3Credentials
    ) -> None:
        self.address = address
        self._endpoint = urlsplit(endpoint)
        self._region = region
        self._bucket = bucket
        self._prefix = f"{prefix}/" if prefix else ""
        self._credentials = credentials

    def names(self) -> list[str]:
        names: list[str] = []
        query = {"list-type": "2", "prefix": self._prefix, "delimiter": "/"}
        while True:
            response = self._request("GET", f"/{self._bucket}", query)
            try:
                tree = ElementTree.fromstring(response)
            except ElementTree.ParseError as error:
                raise TargetFailed(f"{self.address}: cannot parse the bucket listing: {error}") from error
            keys = [each.text or "" for each in tree.findall("{*}Contents/{*}Key")]
            names += [key.removeprefix(self._prefix) for key in keys]
            continuation_token = tree.findtext("{*}NextContinuationToken")
            if not continuation_token:
                return sorted(names)
            query["continuation-token"] = continuation_token

    def put(self, file: Path) -> None:
        with file.open("rb") as body:
            digest = hashlib.file_digest(body, "sha256").hexdigest()
            body.seek(0)
            self._request("PUT", self._path(file.name), {}, body, digest, file.stat().st_size)

    def delete(self, name: str) -> None:
        self._request("DELETE", self._path(name), {})

    def _path(self, name: str) -> str:
        return f"/{self._bucket}/{self._prefix}{name}"

    def _request(
        self,
        method: str,
        path: str,
        query: Mapping[str, str],
        body: IO[bytes] | None = None,
        body_sha256: str = _EMPTY,
        length: int = 0,
    ) -> bytes:
        headers = signed(
            method,
            self._endpoint.netloc,
            path,
            query,
            body_sha256,
            credentials=self._credentials,
            region=self._region,
            now=dt.datetime.now(dt.UTC),
        )
        headers["content-length"] = str(length)
        target = encoded_path(path) + (f"?{encoded_query(query)}" if query else "")
        try:
            response, content = send_request(
                method,
                f"{self._endpoint.scheme}://{self._endpoint.netloc}{target}",
                body,
                headers,
                proxy=proxy_for_url(self._endpoint),
                timeout_seconds=_TIMEOUT_SECONDS,
                response_bytes=_RESPONSE_BYTES,
            )
        except REQUEST_ERRORS as error:
            raise TargetFailed(f"{self.address}: {error or type(error).__name__}") from error
        if response.status >= 300:
            raise TargetFailed(
                f"{self.address}: {method} failed with status {response.status} {_reason(content)}".rstrip()
            )
        return content


def _reason(content: bytes) -> str:
    """Return ``AccessDenied: ...`` from the error document."""
    try:
        tree = ElementTree.fromstring(content)
    except ElementTree.ParseError:
        return ""
    return f"{tree.findtext('{*}Code') or ''}: {tree.findtext('{*}Message') or ''}"
