"""Validate an Application's spec. An error must name a field, and a valid spec must give a request that settles."""

from __future__ import annotations

import msgspec

from orchestr8 import limits
from orchestr8.api.application import ApplicationSpec
from orchestr8.api.validation import syntax
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.spec import differing_fields, normalized
from orchestr8.applications.spec_edits import edit_problems, edit_request, follow_request
from tests.fuzz.target import Target

_LIVE_FIELDS = {"source": {"image": "shop:1"}, "port": 80, "volumes": [{"path": "/a", "size": "1Gi"}]}
_LIVE = msgspec.convert(_LIVE_FIELDS, ApplicationSpec)
_SEEDS = (
    b'"source":{"image":"a.test:5000/b:1"}',
    b'"source":{"git":{"url":"https://a.test/b","branch":"a","path":"b","everySeconds":60}}',
    b'"source":{"git":{"url":"a@b:c"},"build":{"dockerfile":"a","secrets":["id=a,secret=b,key=c"]}}',
    b'"source":{"git":{"url":"a@b:c"},"compose":{"files":["a"]}},"previews":{"branches":["*"],"limit":2}',
    b'"hosts":["a.test","B.test."],"redirects":["c.test"]',
    b'"port":8080,"healthPath":"/a","replicas":2,"volumes":[]',
    b'"env":{"A":"$(B)"},"envFrom":["a"],"databases":{"B":"db"}',
    b'"volumes":[{"path":"/a/../b","size":"1.5e9","storageClass":"a"}]',
    b'"workers":[{"name":"a","command":["b"],"replicas":2}]',
    b'"cronJobs":[{"name":"a","schedule":"*/5 * * * *"}]',
    b'"releaseCommand":"a","rehearsePaths":["/a?b"],"calls":["app/a"],"updates":{"everySeconds":60}',
)


def run(data: bytes) -> None:
    try:
        spec = msgspec.convert(_LIVE_FIELDS | msgspec.json.decode(b"{%s}" % data), ApplicationSpec)
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return
    if problems := edit_problems("default", "shop", spec, _LIVE):
        assert all(each.field.startswith("spec.") and each.message for each in problems)
        return
    plain, request = normalized(spec, _LIVE), edit_request("default", "shop", spec, _LIVE, "shop:1")
    assert not differing_fields(spec, plain)
    assert not any(map(syntax.subdomain, plain.hosts + plain.redirects))
    assert msgspec.json.decode(msgspec.json.encode(request), type=ReleaseRequest) == request
    if spec.source.git:
        follow_request(spec, request, None)


# Admission runs on the event loop.
TARGET = Target(
    run,
    seeds=lambda: _SEEDS,
    max_bytes=limits.OBJECT_BYTES,
    budget_seconds=0.5,
    words=(b'"a",', b'"",', b"null", b"\\u0000", b"\\n", b"-1", b"9" * 20, b"../", "²".encode()),
)
