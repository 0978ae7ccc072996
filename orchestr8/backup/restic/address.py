"""Addresses of backup targets, and the paths and passwords of the repositories in them. Pure.

Users may write an address in restic's syntax, but only our own syntax is stored.
"""

from __future__ import annotations

import hmac
import re
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlsplit

import msgspec

from orchestr8.errors import BadField, BadRequest

CLUSTER_REPOSITORY = "cluster"
# Keys of the target's Secret. The first three are restic's own variables, and the SSH keys are those of git sources.
ACCESS_KEY, SECRET_KEY, SESSION_TOKEN = "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"
CA_CERTIFICATE, SSH_KEY, KNOWN_HOSTS = "ca.crt", "ssh-privatekey", "known_hosts"
REQUIRED_KEYS = {"s3": (ACCESS_KEY, SECRET_KEY), "sftp": (SSH_KEY, KNOWN_HOSTS), "file": ()}
_FORMS = "s3://bucket/prefix?endpoint=https://host, sftp://user@host/directory or file:///directory"
_WORD = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:-]*")
_ENDPOINT = re.compile(r"https?://[A-Za-z0-9.:\[\]-]+")
_RESTIC_S3 = re.compile(r"s3:(?P<endpoint>(?:https?://)?+[^/?]+)/+(?P<location>[^?]+)(?:\?(?P<query>.*))?")
_RESTIC_SFTP = re.compile(r"sftp:(?P<login>[^/:\[]+(?:\[[^]]+\])?):(?P<path>.+)")
_SFTP_IN_HOME = re.compile(r"(?P<server>sftp://[^/?]+)/[~.](?P<path>/[^?]+)")
_IN_HOME = "relative-to=home"
_BUCKET_LOOKUPS = ("auto", "dns", "path")
_ADDRESS_CHARS_MAX = 1_024


class TargetAddress(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed target. For S3, ``host`` is the bucket. ``path`` starts with a slash unless it is empty.

    An SFTP path that ``is_in_home`` starts at the user's home directory instead of the server's root directory.
    """

    scheme: str
    host: str = ""
    path: str = ""
    user: str = ""
    port: int | None = None
    endpoint: str = ""
    region: str = ""
    bucket_lookup: str = ""
    is_in_home: bool = False

    def restic_location(self, repository: str) -> str:
        """Return the value of restic's --repo option for a repository in this target."""
        path = f"{self.path}/{repository}"
        if self.scheme == "s3":
            return f"s3:{self.endpoint}/{self.host}{path}"
        if self.scheme == "sftp":
            host = f"[{self.host}]" if ":" in self.host else self.host
            return f"sftp://{self.user}@{host}:{self.port or 22}{'' if self.is_in_home else '/'}{path}"
        return path


def is_address(text: str) -> bool:
    """Return whether the text is meant as a target's address, and not as the path of a file."""
    return "://" in text or text.startswith(("s3:", "sftp:"))


def normalize_address(written: str) -> str:
    """Return the address to store for one that a user wrote, in our syntax or in restic's. Raises BadRequest."""
    address = written.strip()
    if len(address) <= _ADDRESS_CHARS_MAX:
        address = _from_restic_sftp(_from_restic_s3(address))
    parse_address(address)
    return address


def _from_restic_s3(address: str) -> str:
    if found := _RESTIC_S3.fullmatch(address):
        scheme = "" if "://" in found["endpoint"] else "https://"
        query = f"&{found['query']}" if found["query"] else ""
        return f"s3://{quote(found['location'])}?endpoint={scheme}{found['endpoint']}{query}"
    # Some providers show the endpoint with the bucket appended.
    return re.sub(r"^(s3://([^/?]+).*[?&]endpoint=https?://[^/&]+)/\2/?(?=&|$)", r"\1", address)


def _from_restic_sftp(address: str) -> str:
    if found := _RESTIC_SFTP.fullmatch(address):
        path = found["path"].removeprefix("~/").removeprefix("./")
        address = f"sftp://{found['login']}{'' if path.startswith('/') else '/~/'}{quote(path)}"
    found = _SFTP_IN_HOME.fullmatch(address)
    return f"{found['server']}{found['path']}?{_IN_HOME}" if found else address


def parse_address(address: str) -> TargetAddress:
    """Parse a stored address. Raises BadRequest, whose message does not quote it, as it may hold a password."""
    if len(address) > _ADDRESS_CHARS_MAX:
        raise _invalid(f"it is longer than {_ADDRESS_CHARS_MAX} characters")
    try:
        url = urlsplit(f"file://{address}" if address.startswith("/") else address)
        port, path, options = url.port, unquote(url.path).rstrip("/"), dict(parse_qsl(url.query))
    except ValueError as error:
        raise _invalid(f"it is not a URL. Write {_FORMS}") from error
    if url.password is not None or "@" in options.get("endpoint", ""):
        message = "the backup target contains a password: put credentials in a Secret and pass --secret"
        raise BadField(message, "endpoint", "Leave out the user and the password, and enter the keys below.")
    if not (address + path).isprintable() or ".." in path.split("/") or url.fragment:
        raise _invalid('it may not contain control characters, ".." or "#"', "path", 'Leave out ".." and "#".')
    if url.scheme == "s3":
        return _parse_s3(url, path, options)
    if url.scheme == "sftp":
        return _parse_sftp(url, port, path, options)
    if url.scheme == "file" and not url.netloc and path.startswith("/") and not options:
        return TargetAddress(scheme="file", path=path)
    raise _invalid(f"write {_FORMS}")


def _parse_s3(url: SplitResult, path: str, options: dict[str, str]) -> TargetAddress:
    endpoint, lookup = options.get("endpoint", "").rstrip("/"), options.get("bucket-lookup", "")
    if not _WORD.fullmatch(url.netloc):
        reason = "it names no bucket. Write s3://bucket/prefix?endpoint=https://host or s3:host/bucket/prefix"
        raise _invalid(reason, "host", "Enter only the name of the bucket.")
    if not options.keys() <= {"endpoint", "region", "bucket-lookup"}:
        raise _invalid("the only options of an S3 target are endpoint, region and bucket-lookup")
    if not endpoint:
        raise _invalid(
            "it has no endpoint. Write 's3://bucket/prefix?endpoint=https://host', in quotes, or s3:host/bucket/prefix"
        )
    if not _ENDPOINT.fullmatch(endpoint):
        reason = "write the endpoint as https://host or https://host:port, and the bucket after s3://"
        raise _invalid(reason, "endpoint", "Write https://host or https://host:port, without the bucket.")
    if lookup and lookup not in _BUCKET_LOOKUPS:
        raise _invalid(f"bucket-lookup must be one of {', '.join(_BUCKET_LOOKUPS)}")
    if lookup == "dns" and re.fullmatch(r"https?://([0-9.]+|\[.*\])(:[0-9]+)?", endpoint):
        raise _invalid(
            "bucket-lookup=dns puts the bucket in the host name, but the endpoint is an IP address. Use the server's "
            f"name, or write 's3://{url.netloc}{quote(path)}?endpoint={endpoint}'",
            "bucketLookup",
            "The bucket cannot be in the host name, because the endpoint is an IP address.",
        )
    region = options.get("region", "")
    return TargetAddress(
        scheme="s3", host=url.netloc, path=path, endpoint=endpoint, region=region, bucket_lookup=lookup
    )


def _parse_sftp(url: SplitResult, port: int | None, path: str, options: dict[str, str]) -> TargetAddress:
    host, user = url.hostname or "", url.username or ""
    for part, is_valid in (("host", _WORD.fullmatch(host)), ("user", _WORD.fullmatch(user)), ("directory", path)):
        if not is_valid:
            raise _invalid(
                f"its {part} is missing or malformed. Write sftp://user@host/directory, or "
                "sftp://user@host/~/directory for a directory in the user's home directory",
                "path" if part == "directory" else part,
                f"This is not a valid {part}.",
            )
    if options and url.query != _IN_HOME:
        raise _invalid(f"the only option of an SFTP target is {_IN_HOME}")
    return TargetAddress(scheme="sftp", host=host, user=user, port=port, path=path, is_in_home=bool(options))


def _invalid(reason: str, field: str = "", advice: str = "") -> BadRequest:
    return BadField(f"the backup target is not valid: {reason}", field, advice)


def home_directory_hint(address: str) -> str:
    """Return a sentence to append to an error if the address has an absolute SFTP path, which restic's URLs do not."""
    target = parse_address(address)
    if target.scheme != "sftp" or target.is_in_home:
        return ""
    url = urlsplit(address)
    return (
        f". The path starts at the server's root directory; for a path in the home directory of {target.user}, write "
        f"sftp://{url.netloc}/~/{url.path.lstrip('/')}"
    )


def volume_repository(namespace: str, claim: str) -> str:
    return f"volumes/{namespace}/{claim}"


def repository_password(recovery_key: bytes, repository: str) -> str:
    """Derive a repository's password. It reveals nothing about the key or the passwords of other repositories."""
    return hmac.new(recovery_key, f"orchestr8 restic {repository}".encode(), "sha256").hexdigest()
