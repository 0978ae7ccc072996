"""Addresses of backup targets, and the paths and passwords of the repositories in them. Pure."""

from __future__ import annotations

import hmac
import re
from urllib.parse import parse_qsl, unquote, urlsplit

import msgspec

from orchestr8.errors import BadRequest

CLUSTER_REPOSITORY = "cluster"
# Keys of the target's Secret. The first three are restic's own variables, and the SSH keys are those of git sources.
ACCESS_KEY, SECRET_KEY, SESSION_TOKEN = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"
CA_CERTIFICATE, SSH_KEY, KNOWN_HOSTS = "ca.crt", "ssh-privatekey", "known_hosts"
REQUIRED_KEYS = {"s3": (ACCESS_KEY, SECRET_KEY), "sftp": (SSH_KEY, KNOWN_HOSTS), "file": ()}
_FORMS = "s3://bucket/prefix?endpoint=https://host, sftp://user@host/directory or file:///directory"
_WORD = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:-]*")
_ADDRESS_CHARS_MAX = 1_024


class TargetAddress(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed target. For S3, ``host`` is the bucket. ``path`` starts with a slash unless it is empty."""

    scheme: str
    host: str = ""
    path: str = ""
    user: str = ""
    port: int | None = None
    endpoint: str = ""
    region: str = ""

    def restic_location(self, repository: str) -> str:
        """Return the value of restic's --repo option for a repository in this target."""
        path = f"{self.path}/{repository}"
        if self.scheme == "s3":
            return f"s3:{self.endpoint}/{self.host}{path}"
        if self.scheme == "sftp":
            host = f"[{self.host}]" if ":" in self.host else self.host
            return f"sftp://{self.user}@{host}:{self.port or 22}/{path}"
        return path


def parse_address(address: str) -> TargetAddress:
    """Parse a target's address. Raises BadRequest, whose message does not quote it, as it may hold a password."""
    try:
        url = urlsplit(f"file://{address}" if address.startswith("/") else address)
        port, path, options = url.port, unquote(url.path).rstrip("/"), dict(parse_qsl(url.query))
    except ValueError as error:
        raise BadRequest(f"the backup target is not a valid URL: write {_FORMS}") from error
    if url.password is not None:
        raise BadRequest("the backup target contains a password: put credentials in a Secret and pass --secret")
    is_clean = len(address) <= _ADDRESS_CHARS_MAX and (address + path).isprintable() and ".." not in path.split("/")
    host, user = url.hostname or "", url.username or ""
    if is_clean and not url.fragment:
        if url.scheme == "file" and not url.netloc and path.startswith("/") and not options:
            return TargetAddress(scheme="file", path=path)
        if url.scheme == "sftp" and _WORD.fullmatch(host) and _WORD.fullmatch(user) and path and not options:
            return TargetAddress(scheme="sftp", host=host, user=user, port=port, path=path)
        endpoint, region = options.pop("endpoint", "").rstrip("/"), options.pop("region", "")
        is_endpoint = re.fullmatch(r"https?://[A-Za-z0-9.:\[\]-]+", endpoint)
        if url.scheme == "s3" and _WORD.fullmatch(url.netloc) and is_endpoint and not options:
            return TargetAddress(scheme="s3", host=url.netloc, path=path, endpoint=endpoint, region=region)
    raise BadRequest(f"the backup target is not valid: write {_FORMS}")


def volume_repository(namespace: str, claim: str) -> str:
    return f"volumes/{namespace}/{claim}"


def repository_password(recovery_key: bytes, repository: str) -> str:
    """Derive a repository's password. It reveals nothing about the key or the passwords of other repositories."""
    return hmac.new(recovery_key, f"orchestr8 restic {repository}".encode(), "sha256").hexdigest()
