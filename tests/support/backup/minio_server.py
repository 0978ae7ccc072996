"""A real MinIO, for what Garage lacks: object lock, versions and read-only keys."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

import urllib3
from minio import Minio, MinioAdmin
from minio.credentials import StaticProvider
from minio.error import MinioAdminException
from minio.versioningconfig import ENABLED, VersioningConfig

from tests import ROOT
from tests.cluster.api import until
from tests.cluster.lab.inside import entered
from tests.support.backup.servers import Server

LOCKED, VERSIONED, PLAIN = "locked", "versioned", "plain"
_MINIO = ROOT / ".tmp" / "minio-server" / "bin" / "minio"
_REGION = "us-east-1"


class MinioServer(Server):
    """Has the buckets LOCKED, which supports object lock but has no default retention, VERSIONED and PLAIN.

    ``address`` is in LOCKED. ``credentials`` allow every S3 request, and ``read_only_credentials`` only reading.
    """

    read_only_credentials: dict[str, str]

    def address_of(self, prefix: str, bucket: str = LOCKED) -> str:
        return f"s3://{bucket}/{prefix}?endpoint=http://{self.ip}:{self.port}"

    def add_bucket(self, name: str, kind: str) -> None:
        """Add a bucket like LOCKED, VERSIONED or PLAIN. A default retention applies to a whole bucket."""
        with self.client() as client:
            client.make_bucket(name, object_lock=kind == LOCKED)
            if kind == VERSIONED:
                client.set_bucket_versioning(name, VersioningConfig(ENABLED))

    def add_keys(self, *allowed: str, denied: tuple[str, ...] = ()) -> dict[str, str]:
        """Return new credentials for these actions, such as "s3:Get*", in every bucket."""
        name, secret = f"key{secrets.token_hex(8)}", secrets.token_hex(16)
        statements = [
            {"Effect": effect, "Action": list(actions), "Resource": ["arn:aws:s3:::*"]}
            for effect, actions in (("Allow", allowed), ("Deny", denied))
            if actions
        ]
        # MinIO accepts connections before it is ready.
        retries = urllib3.Retry(total=600, backoff_factor=0.05, backoff_max=0.1, status_forcelist=[503])
        with self._network(), urllib3.PoolManager(retries=retries, timeout=60) as pool:
            root = StaticProvider("root", self._root_password)
            admin = MinioAdmin(endpoint=f"{self.ip}:{self.port}", credentials=root, secure=False, http_client=pool)

            def add_user() -> MinioAdminException | None:
                """Just after its start, MinIO loads its users and policies, and forgets those added meanwhile."""
                try:
                    admin.policy_add(name, policy={"Version": "2012-10-17", "Statement": statements})
                    admin.user_add(name, secret)
                    admin.policy_set(name, user=name)
                except MinioAdminException as error:
                    return error
                return None

            until("MinIO has the user", add_user, holds=lambda error: error is None)
        return {"AWS_ACCESS_KEY_ID": name, "AWS_SECRET_ACCESS_KEY": secret}

    @contextmanager
    def client(self) -> Iterator[Minio]:
        """Yield a client with ``credentials``. In a lab, this thread is on the segment until the block ends."""
        keys = self.credentials["AWS_ACCESS_KEY_ID"], self.credentials["AWS_SECRET_ACCESS_KEY"]
        with self._network(), urllib3.PoolManager(timeout=60, maxsize=8) as pool:
            yield Minio(f"{self.ip}:{self.port}", *keys, secure=False, region=_REGION, http_client=pool)

    def versions(self, bucket: str = LOCKED) -> set[tuple[str, str | None]]:
        """Return the key and ID of every version and delete marker. Any write to a versioned bucket changes them."""
        with self.client() as client:
            listed = client.list_objects(bucket, recursive=True, include_version=True)
            return {(each.object_name, each.version_id) for each in listed}

    def _network(self) -> AbstractContextManager[None]:
        return entered(self._lab.segment) if self._lab else nullcontext()

    def _set_up(self) -> None:
        self._root_password = secrets.token_hex(16)
        self.address = self.address_of("home")
        self.start()
        self.credentials = self.add_keys("s3:*")
        self.read_only_credentials = self.add_keys("s3:Get*", "s3:List*")
        for kind in (LOCKED, VERSIONED, PLAIN):
            self.add_bucket(kind, kind)

    def _command(self) -> list[str]:
        settings = ["MINIO_ROOT_USER=root", f"MINIO_ROOT_PASSWORD={self._root_password}", f"HOME={self.directory}"]
        settings += ["MINIO_BROWSER=off", "MINIO_UPDATE=off"]
        options = ["--quiet", "--address", f"{self.ip}:{self.port}", "--certs-dir", str(self.directory / "certs")]
        return ["env", *settings, str(_MINIO), "server", *options, str(self.directory / "data")]

    def _restic_environment(self) -> dict[str, str]:
        return self.credentials
