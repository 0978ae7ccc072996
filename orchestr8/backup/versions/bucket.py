"""The requests for the versions and locks of an S3 backup target. Every method blocks, and raises TargetFailed."""

from __future__ import annotations

import datetime as dt
import io
import ssl
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from email.utils import parsedate_to_datetime
from itertools import groupby
from typing import Any, TypeVar
from urllib.parse import quote, unquote_plus, urlsplit
from xml.etree import ElementTree

import msgspec
from minio.commonconfig import COMPLIANCE
from minio.deleteobjects import DeleteObject
from minio.objectlockconfig import YEARS, ObjectLockConfig
from minio.retention import Retention
from minio.time import to_iso8601utc

from orchestr8.backup.protocols import TargetFailed
from orchestr8.backup.restic import address as keys
from orchestr8.backup.restic.image_messages import IMAGE_REPOSITORY
from orchestr8.backup.s3 import RequestRefused, create_client, explaining_errors
from orchestr8.backup.versions.history import CONFIG, DIRECTORIES, INVENTORY, LOCK_TEST, FileVersion, History, Inventory
from orchestr8.config import S3Credentials

T = TypeVar("T")
R = TypeVar("R")

# The top directories of a target, and how many levels below them the repositories are.
_LAYOUT = {keys.CLUSTER_REPOSITORY: 0, IMAGE_REPOSITORY: 0, "volumes": 2, "wal": 2}
_RESPONSE_BYTES = 160 << 20  # restic's largest pack has 128 MiB
_RETRY_SECONDS = (0.5, 2.0)
_PAGE_ENTRIES = 1_000
_NO_OBJECT_LOCK = ("ObjectLockConfigurationNotFoundError", "NotImplemented", "MethodNotAllowed")


class Bucket:
    """``check_cancelled`` is called between requests in the threads of the caller, and may raise."""

    def __init__(
        self, address: str, credentials: Mapping[str, str], check_cancelled: Callable[[], None] = lambda: None
    ) -> None:
        target = keys.parse_address(address)
        self._name, self._prefix = target.host, "".join(f"{part}/" for part in target.path.split("/") if part)
        self.check_cancelled = check_cancelled
        values = {name: value.removeprefix("\ufeff").strip() for name, value in credentials.items()}
        secret = S3Credentials(
            access_key_id=values.get(keys.ACCESS_KEY, ""),
            secret_access_key=values.get(keys.SECRET_KEY, ""),
            session_token=values.get(keys.SESSION_TOKEN, ""),
        )
        endpoint, authority = urlsplit(target.endpoint), values.get(keys.CA_CERTIFICATE) or None
        with explaining_errors(f"bucket {self._name}"):
            tls = ssl.create_default_context(cadata=authority) if endpoint.scheme == "https" else None
            self._client = create_client(endpoint, target.region, secret, tls=tls, response_bytes=_RESPONSE_BYTES)
        if target.bucket_lookup == "dns":
            self._client.enable_virtual_style_endpoint()  # type: ignore[no-untyped-call]

    def now(self) -> dt.datetime:
        """Return the server's time, which dates the versions and ends the locks."""

        def read() -> dt.datetime:
            response = self._client._execute("GET", self._name, query_params={"versioning": ""})
            return parsedate_to_datetime(response.headers.get("Date", "")).astimezone(dt.UTC)

        return self._call(read)

    def keeps_versions(self) -> bool:
        try:
            return self._call(lambda: self._client.get_bucket_versioning(self._name)).status == "Enabled"
        except RequestRefused as refusal:
            if refusal.s3_code == "NotImplemented":
                return False
            raise

    def default_retention(self) -> ObjectLockConfig | None:
        """Return the lock that new objects get, or None if the bucket does not support object lock."""
        try:
            return self._call(lambda: self._client.get_object_lock_config(self._name))
        except RequestRefused as refusal:
            if refusal.s3_code in _NO_OBJECT_LOCK:
                return None
            raise

    def set_default_retention(self, retention: ObjectLockConfig) -> None:
        self._call(lambda: self._client.set_object_lock_config(self._name, retention))

    def is_shared(self) -> bool:
        """Return whether the bucket has objects outside the target, or may have some that these keys cannot list."""
        parent = ""
        for part in self._prefix.split("/"):
            own = {f"{parent}{each}/" for each in ([part] if part else _LAYOUT)} | {parent}

            def has_others(parent: str = parent, own: set[str] = own) -> bool:
                return any(each.object_name not in own for each in self._client.list_objects(self._name, parent))

            try:
                if self._call(has_others):
                    return True
            except RequestRefused:
                return True
            parent += f"{part}/"
        return False

    def repositories(self) -> Iterator[BucketRepository]:
        """Yield every repository that the target has or had."""

        def below(prefix: str, levels: int) -> Iterator[str]:
            if not levels:
                yield prefix
                return
            for entry in self._list(prefix, delimiter="/"):
                if isinstance(entry, str):
                    yield from below(entry, levels - 1)

        for top, levels in _LAYOUT.items():
            for prefix in below(f"{self._prefix}{top}/", levels):
                yield BucketRepository(self, prefix.removeprefix(self._prefix)[:-1])

    def _list(self, prefix: str, delimiter: str = "") -> Iterator[FileVersion | str]:
        """Yield the versions by key, newest first, and any directories. The library would mix up their order."""
        query = {"versions": "", "prefix": prefix, "delimiter": delimiter, "encoding-type": "url"}

        def read_page() -> tuple[list[FileVersion | str], dict[str, str]]:
            parameters: Any = {**query, "max-keys": str(_PAGE_ENTRIES)}
            return _parse_page(self._client._execute("GET", self._name, query_params=parameters).data)

        while True:
            self.check_cancelled()
            entries, position = self._call(read_page)
            yield from entries
            if not position:
                return
            if position.items() <= query.items():
                raise TargetFailed(f"bucket {self._name}: the server repeats a page of its list of versions")
            query.pop("version-id-marker", None)
            query |= position

    def _call(self, request: Callable[[], T]) -> T:
        pauses = list(_RETRY_SECONDS)
        while True:
            try:
                with explaining_errors(f"bucket {self._name}"):
                    return request()
            except TargetFailed as error:
                if isinstance(error, RequestRefused) or isinstance(error.__cause__, TimeoutError) or not pauses:
                    raise
            time.sleep(pauses.pop(0))


class BucketRepository:
    """The files of the restic repository at ``path`` in the target."""

    def __init__(self, bucket: Bucket, path: str) -> None:
        self.path, self.bucket = path, bucket
        self._prefix = f"{bucket._prefix}{path}/"
        self._client, self._name, self._call = bucket._client, bucket._name, bucket._call

    def histories(self, parts: Sequence[str] = (*DIRECTORIES, CONFIG, INVENTORY, LOCK_TEST)) -> Iterator[History]:
        """Yield the history of each file in these directories, or with one of these names."""
        for part in parts:
            listed = (each for each in self.bucket._list(self._prefix + part) if isinstance(each, FileVersion))
            for key, versions in groupby(listed, lambda each: each.name):
                name = key.removeprefix(self._prefix)
                if name == part or part.endswith("/"):
                    yield [each._replace(name=name) for each in versions][::-1]

    def has_files_besides(self, name: str) -> bool:
        """Return whether another file is present. This also works on servers without versions."""

        def find() -> bool:
            listed = self._client.list_objects(self._name, self._prefix, recursive=True)
            return any(each.object_name != self._prefix + name for each in listed)

        return self._call(find)

    def read(self, version: FileVersion) -> bytes:
        def read() -> bytes:
            data = self._client.get_object(self._name, self._prefix + version.name, version_id=version.id).data
            if len(data) != version.size_bytes:
                raise ValueError(f"the server sent {len(data)} of the {version.size_bytes} bytes of {version.name}")
            return data

        return self._call(read)

    def read_inventory(self, at: dt.datetime | None = None) -> Inventory | None:
        """Return the newest inventory, or the newest from before ``at``. Deleting it does not hide it."""
        versions = (each for history in self.histories([INVENTORY]) for each in reversed(history))
        found = next((each for each in versions if not each.is_marker and (at is None or each.at < at)), None)
        if found is None or found.size_bytes > _RESPONSE_BYTES:
            return None
        try:
            inventory = msgspec.json.decode(self.read(found), type=Inventory)
        except msgspec.DecodeError:
            return None
        return inventory if inventory.since.tzinfo else None

    def write(self, name: str, data: bytes, until: dt.datetime | None = None) -> FileVersion:
        """Upload a file. Without ``until``, it gets the bucket's default retention."""
        lock = Retention(COMPLIANCE, until) if until else None
        key, size_bytes = self._prefix + name, len(data)
        done = self._call(
            lambda: self._client.put_object(self._name, key, io.BytesIO(data), size_bytes, retention=lock)
        )
        return FileVersion(name, done.version_id or "null", dt.datetime.now(dt.UTC))

    def make_current(self, version: FileVersion, until: dt.datetime | None) -> None:
        """Have the server copy a version to a new one. The library would send a second request for its size."""
        key = self._prefix + version.name
        headers: Any = {"x-amz-copy-source": f"{quote(f'/{self._name}/{key}')}?versionId={quote(version.id)}"}
        headers["x-amz-metadata-directive"] = "REPLACE"  # the old lock's date may have passed
        if until:
            headers["x-amz-object-lock-mode"] = COMPLIANCE
            headers["x-amz-object-lock-retain-until-date"] = to_iso8601utc(until)

        def copy() -> None:
            response = self._client._execute("PUT", self._name, key, headers=dict(headers))
            if b"CopyObjectResult" not in response.data:  # S3 may report a failure with status 200
                raise ValueError(f"the server did not complete the copy of {key}")

        self._call(copy)

    def hide(self, name: str) -> None:
        """Add a delete marker, which keeps the file's versions."""
        self._call(lambda: self._client.remove_object(self._name, self._prefix + name))

    def remove(self, versions: Sequence[FileVersion]) -> list[FileVersion]:
        """Delete versions and markers permanently. Return those that the server kept."""
        objects = [DeleteObject(self._prefix + each.name, each.id) for each in versions]
        errors = self._call(lambda: list(self._client.remove_objects(self._name, objects)))
        refused = {error.name for error in errors}
        return [each for each in versions if self._prefix + each.name in refused or None in refused]

    def locked_until(self, version: FileVersion) -> dt.datetime | None:
        """Return the end of a version's lock, if it is one that nobody can lift."""
        key = self._prefix + version.name
        lock = self._call(lambda: self._client.get_object_retention(self._name, key, version.id))
        return lock.retain_until_date if lock and lock.mode == COMPLIANCE else None

    def lock(self, version: FileVersion, until: dt.datetime) -> None:
        """Lock a version at least until that time."""
        key, lock = self._prefix + version.name, Retention(COMPLIANCE, until)
        try:
            self._call(lambda: self._client.set_object_retention(self._name, key, lock, version.id))
        except RequestRefused:
            present = self.locked_until(version)  # servers refuse to shorten a lock
            if present is None or present < until:
                raise


def compliance_days(retention: ObjectLockConfig) -> int:
    """Return for how long a default retention keeps everybody from deleting a new object."""
    days = (retention.duration or 0) * (365 if retention.duration_unit == YEARS else 1)
    return days if retention.mode == COMPLIANCE else 0


def in_parallel(work: Callable[[T], R], items: Iterable[T], threads: int) -> list[R]:
    """Return the results that are not None. This thread reads ``items``, only a little ahead of the work."""
    results: list[R] = []
    pending: deque[Future[R]] = deque()

    def finish(down_to: int) -> None:
        while len(pending) > down_to:
            if (result := pending.popleft().result()) is not None:
                results.append(result)

    pool = ThreadPoolExecutor(threads)
    try:
        for item in items:
            pending.append(pool.submit(work, item))
            finish(4 * threads)
        finish(0)
    finally:
        pool.shutdown(cancel_futures=True)
    return results


def _parse_page(body: bytes) -> tuple[list[FileVersion | str], dict[str, str]]:
    """Return the entries of a response to ListObjectVersions, and the parameters that select the next page."""
    page = ElementTree.fromstring(body)
    if not page.tag.endswith("ListVersionsResult"):
        raise ValueError("the server cannot list the versions of objects")
    decode = unquote_plus if page.findtext("{*}EncodingType") == "url" else str
    entries: list[FileVersion | str] = []
    for element in page:
        kind = element.tag.rpartition("}")[2]
        fields = {each.tag.rpartition("}")[2]: each.text or "" for each in element}
        if kind == "CommonPrefixes":
            entries.append(decode(fields.get("Prefix", "")))
        elif kind in ("Version", "DeleteMarker"):
            at = dt.datetime.fromisoformat(fields.get("LastModified", "")).astimezone(dt.UTC)
            contents = fields.get("ETag", ""), int(fields.get("Size") or 0), kind == "DeleteMarker"
            entries.append(FileVersion(decode(fields.get("Key", "")), fields.get("VersionId") or "null", at, *contents))
    if page.findtext("{*}IsTruncated") != "true":
        return entries, {}
    position = {"key-marker": decode(page.findtext("{*}NextKeyMarker") or "")}
    if version_id := page.findtext("{*}NextVersionIdMarker"):
        position["version-id-marker"] = version_id
    return entries, position
