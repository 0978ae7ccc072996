"""Copies backups to an S3-compatible bucket with the minio library. Everything here blocks.

An object appears only when its upload has finished, so copies are atomic. The library gets its keys, region and
transport from us, so it looks for none of them itself.
"""

from __future__ import annotations

import io
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlsplit
from xml.etree.ElementTree import ParseError

import urllib3
from minio import Minio
from minio.error import MinioException, S3Error

from orchestr8.backup.protocols import TargetFailed
from orchestr8.config import S3Credentials
from orchestr8.outbound.blocking_http import REQUEST_ERRORS, proxy_for_url, send_request

_TIMEOUT_SECONDS = 60.0  # of inactivity
_RESPONSE_BYTES = 4 << 20
_TEMPORARY_STATUSES = (408, 429, 500, 502, 503, 504)
_REASON_CHARS = 500  # the library's errors quote whole responses


class S3Target:
    def __init__(
        self, address: str, endpoint: str, region: str, bucket: str, prefix: str, credentials: S3Credentials
    ) -> None:
        self.address = address
        self._bucket = bucket
        self._prefix = f"{prefix}/" if prefix else ""
        with explaining_errors(self.address):
            self._client = create_client(urlsplit(endpoint), region, credentials)

    def names(self) -> list[str]:
        with explaining_errors(self.address):
            objects = self._client.list_objects(self._bucket, self._prefix, use_url_encoding_type=False)
            return sorted(each.object_name.removeprefix(self._prefix) for each in objects if not each.is_dir)

    def put(self, file: Path) -> None:
        with explaining_errors(self.address):
            # A large file is sent in parts of 5 MiB. Sending one at a time bounds the memory.
            result = self._client.fput_object(self._bucket, self._prefix + file.name, str(file), num_parallel_uploads=1)
        if result.etag is None:  # S3 may report a failure to join the parts with status 200, which the library accepts
            raise TargetFailed(f"{self.address}: the server did not complete the upload of {file.name}")

    def delete(self, name: str) -> None:
        with explaining_errors(self.address):
            self._client.remove_object(self._bucket, self._prefix + name)


class RequestRefused(TargetFailed):
    """The server answered with an error. ``s3_code`` is its name for it, such as AccessDenied."""

    s3_code = ""


@contextmanager
def explaining_errors(address: str) -> Iterator[None]:
    """Turn the library's errors into TargetFailed, or into RequestRefused if trying again cannot help."""
    try:
        yield
    except S3Error as error:
        status = error.response.status
        details = f"the request failed with status {status} {error.code}: {error.message}"
        reason = f"{address}: {details[:_REASON_CHARS]}"
        if status in _TEMPORARY_STATUSES:
            raise TargetFailed(reason) from error
        refusal = RequestRefused(reason)
        refusal.s3_code = error.code or ""
        raise refusal from error
    except (ParseError, LookupError, OverflowError) as error:  # an unknown encoding, or a date out of range
        raise TargetFailed(f"{address}: cannot parse the response: {error}") from error
    except (MinioException, ValueError, *REQUEST_ERRORS) as error:
        raise TargetFailed(f"{address}: {str(error)[:_REASON_CHARS] or type(error).__name__}") from error


def create_client(
    endpoint: SplitResult,
    region: str,
    credentials: S3Credentials,
    *,
    tls: ssl.SSLContext | None = None,
    response_bytes: int = _RESPONSE_BYTES,
) -> Minio:
    """Return a client. Without a ``region``, it asks the server for the bucket's."""
    client = Minio(
        "endpoint.invalid",
        access_key=credentials.access_key_id,
        secret_key=credentials.secret_access_key,
        session_token=credentials.session_token or None,
        region=region or None,
        http_client=_Transport(tls, response_bytes),
    )
    # Given a name of Amazon or Alibaba, the constructor would reject it or derive another host from it, which a
    # firewall or proxy may not allow. This way every request goes to the configured host, with the bucket in its path.
    client._base_url._url = SplitResult(endpoint.scheme, endpoint.netloc, "", "", "")
    return client


class _Transport(urllib3.PoolManager):
    """Sends the library's requests with our proxy rules, the host's CAs and bounded responses, and never redirects."""

    def __init__(self, tls: ssl.SSLContext | None, response_bytes: int) -> None:
        super().__init__()
        self._tls = tls
        self._response_bytes = response_bytes

    def urlopen(self, method: str, url: str, redirect: bool = True, **options: Any) -> urllib3.HTTPResponse:  # type: ignore[override]
        body = options["body"]
        response, content = send_request(
            method,
            url,
            io.BytesIO(body) if body else None,  # the timeout applies to each block of a file, but to all of bytes
            options["headers"],
            proxy=proxy_for_url(urlsplit(url)),
            tls=self._tls,
            timeout_seconds=_TIMEOUT_SECONDS,
            response_bytes=self._response_bytes,
        )
        return urllib3.HTTPResponse(
            io.BytesIO(content),
            dict(response.headers),
            response.status,
            decode_content=False,
            enforce_content_length=False,
        )
