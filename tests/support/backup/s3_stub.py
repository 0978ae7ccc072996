"""A strict S3 server on loopback that verifies every signature independently from the received bytes.

It is written from the AWS description of Signature Version 4, not from the signer under test, and builds the canonical
request from the raw request line and headers. Objects are kept in memory, and listings have two keys per page.
"""

from __future__ import annotations

import datetime as dt
import hashlib
import hmac
import threading
import urllib.parse
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from xml.sax.saxutils import escape

ACCESS, SECRET, REGION, BUCKET = "AKIDTEST", "s3cr3t/+key", "eu-test-1", "kept"
PAGE = 2


class Store(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.objects: dict[str, bytes] = {}
        self.answer_with: tuple[int, str] | None = None

    @property
    def endpoint(self) -> str:
        return f"http://127.0.0.1:{self.server_address[1]}"


class Handler(BaseHTTPRequestHandler):
    server: Store

    def log_message(self, *_: object) -> None:
        return None

    def refuse(self, code: int, name: str, message: str) -> None:
        body = f"<Error><Code>{name}</Code><Message>{escape(message)}</Message></Error>".encode()
        self.reply(code, body)

    def reply(self, code: int, body: bytes = b"") -> None:
        self.send_response(code)
        self.send_header("content-type", "application/xml")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def accepted(self) -> bytes | None:
        """Return the body of a correctly signed request. Otherwise send an error response and return None."""
        body = self.rfile.read(int(self.headers.get("content-length", "0")))
        if self.server.answer_with is not None:
            self.refuse(*self.server.answer_with, "as told")
            return None
        problem = problem_of(self.command, self.path, dict(self.headers.items()), body)
        if problem:
            self.refuse(403, "SignatureDoesNotMatch", problem)
            return None
        return body

    def do_PUT(self) -> None:
        body = self.accepted()
        if body is not None:
            self.server.objects[key_of(self.path)] = body
            self.reply(200)

    def do_POST(self) -> None:
        """Start a multipart upload, but fail to complete it in the way that S3 does: with status 200."""
        if self.accepted() is None:
            return
        if "uploadId=" in self.path:
            self.refuse(200, "InternalError", "try again")
        else:
            self.reply(200, b"<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")

    def do_DELETE(self) -> None:
        if self.accepted() is not None:
            self.server.objects.pop(key_of(self.path), None)
            self.reply(204)

    def do_GET(self) -> None:
        if self.accepted() is None:
            return
        query = dict(urllib.parse.parse_qsl(self.path.partition("?")[2], keep_blank_values=True))
        prefix, after = query["prefix"], query.get("continuation-token", "")
        keys = sorted(key for key in self.server.objects if key.startswith(prefix) and key > after)
        keys = [key for key in keys if "/" not in key.removeprefix(prefix)]
        page = "".join(f"<Contents><Key>{escape(key)}</Key></Contents>" for key in keys[:PAGE])
        if len(keys) > PAGE:
            page += "<IsTruncated>true</IsTruncated>"
            page += f"<NextContinuationToken>{escape(keys[PAGE - 1])}</NextContinuationToken>"
        page += f"<Name>{BUCKET}</Name>"
        body = f'<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">{page}</ListBucketResult>'
        self.reply(200, body.encode())


def key_of(path: str) -> str:
    bucket, _, key = urllib.parse.unquote(path.partition("?")[0]).lstrip("/").partition("/")
    assert bucket == BUCKET
    return key


def problem_of(method: str, target: str, headers: dict[str, str], body: bytes) -> str:
    """Return the problem with a request's signature, or "" if it is valid."""
    headers = {name.lower(): value for name, value in headers.items()}
    algorithm, _, rest = headers.get("authorization", "").partition(" ")
    fields = dict(part.strip().split("=", 1) for part in rest.split(",") if "=" in part)
    if algorithm != "AWS4-HMAC-SHA256" or set(fields) != {"Credential", "SignedHeaders", "Signature"}:
        return "no such authorization is understood"
    access, date, region, service, end = fields["Credential"].split("/")
    stamp = headers.get("x-amz-date", "")
    if (access, region, service, end) != (ACCESS, REGION, "s3", "aws4_request") or not stamp.startswith(date):
        return "the credential is for something else"
    signed_at = dt.datetime.strptime(stamp, "%Y%m%dT%H%M%SZ").replace(tzinfo=dt.UTC)
    if abs(dt.datetime.now(dt.UTC) - signed_at) > dt.timedelta(minutes=15):
        return "the request is too old"
    names = fields["SignedHeaders"].split(";")
    if not {"host", "x-amz-content-sha256", "x-amz-date"} <= set(names) or names != sorted(names):
        return "headers that must be signed are not"
    if headers["x-amz-content-sha256"] != hashlib.sha256(body).hexdigest():
        return "the body is not what was signed"
    path, _, query = target.partition("?")
    pieces = [method, path, "&".join(sorted(query.split("&"))) if query else ""]
    pieces += [f"{name}:{' '.join(headers[name].split())}" for name in names]
    pieces += ["", ";".join(names), headers["x-amz-content-sha256"]]
    digest = hashlib.sha256("\n".join(pieces).encode()).hexdigest()
    key = b"AWS4" + SECRET.encode()
    for part in (date, region, service, end):
        key = hmac.new(key, part.encode(), "sha256").digest()
    text = f"AWS4-HMAC-SHA256\n{stamp}\n{date}/{region}/{service}/{end}\n{digest}"
    right = hmac.compare_digest(hmac.new(key, text.encode(), "sha256").hexdigest(), fields["Signature"])
    return "" if right else "the signature is another"


@contextmanager
def serving() -> Iterator[Store]:
    with Store() as store:
        thread = threading.Thread(target=store.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield store
        finally:
            store.shutdown()
            thread.join()
