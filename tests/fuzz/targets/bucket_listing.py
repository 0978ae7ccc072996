"""Parse an S3 server's list of object versions."""

from __future__ import annotations

import contextlib

from orchestr8 import limits
from orchestr8.backup.protocols import TargetFailed
from orchestr8.backup.s3 import explaining_errors
from orchestr8.backup.versions.bucket import _parse_page
from tests.fuzz.target import Target

_VERSION = b"<Key>a%2Fb+c</Key><VersionId>1</VersionId><LastModified>2027-01-02T03:04:05.678Z</LastModified>"
_ENTRIES = (
    b"<EncodingType>url</EncodingType><Version>%s<ETag>a</ETag><Size>1</Size></Version>" % _VERSION,
    b"<DeleteMarker>%s</DeleteMarker><CommonPrefixes><Prefix>a/</Prefix></CommonPrefixes>" % _VERSION,
    b"<Version><LastModified>0001-01-01T00:00:00+01:00</LastModified></Version>",
    b"<IsTruncated>true</IsTruncated><NextKeyMarker>a</NextKeyMarker><NextVersionIdMarker>1</NextVersionIdMarker>",
)
_PAGE = b'<?xml version="1.0" encoding="UTF-8"?><ListVersionsResult xmlns="a">%s</ListVersionsResult>'


def run(data: bytes) -> None:
    with contextlib.suppress(TargetFailed), explaining_errors("bucket"):
        _parse_page(data)


TARGET = Target(run, seeds=lambda: [_PAGE % each for each in _ENTRIES], max_bytes=limits.MIB, budget_seconds=1)
