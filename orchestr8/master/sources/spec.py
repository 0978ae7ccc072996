"""The repository and files of a git source as a user specifies them, and their validation. Pure."""

from __future__ import annotations

import contextlib
import re
from typing import Annotated
from urllib.parse import urljoin, urlsplit

import msgspec

from orchestr8 import limits
from orchestr8.errors import BadRequest

_VALUES_FILES = 10
_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")
_HOST = r"(?:[A-Za-z0-9][A-Za-z0-9.-]*|\[[0-9A-Fa-f:]+\])"
_USER = r"[A-Za-z0-9_][A-Za-z0-9._-]*@"
_PATH = r"[A-Za-z0-9_~/.][A-Za-z0-9._~/+%@-]*"
_URL = re.compile(rf"(?:https?://|ssh://(?:{_USER})?){_HOST}(?::[0-9]{{1,5}})?/{_PATH}|{_USER}{_HOST}:{_PATH}")
_SCHEME = re.compile(r"\w+://")
_SHORT_PATH = re.compile(rf":{_PATH}$")
_PORTS = {"http": 80, "https": 443, "ssh": 22}
_BRANCH = re.compile(r"(?!.*(?:\.\.|//|/\.))\w[\w./+@#-]*(?<![./])")
_SECRET = re.compile(r"[a-z0-9][a-z0-9.-]*")
Text = Annotated[str, msgspec.Meta(max_length=512)]


class SourceSpec(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The repository and files to fetch.

    An empty ``branch`` means the default branch. ``tag`` may contain one ``*``. ``values`` are Helm values files in the
    repository. ``secret`` and ``decryption_secret`` are in the source's namespace.
    """

    url: Text
    branch: Text = ""
    path: Text = ""
    every_seconds: Annotated[int, msgspec.Meta(ge=limits.SOURCE_EVERY_SECONDS_MIN, le=limits.SECONDS_MAX)] = 60
    secret: Text = ""
    tag: Text = ""
    values: Annotated[tuple[Text, ...], msgspec.Meta(max_length=_VALUES_FILES)] = ()
    decryption_secret: Text = ""

    @property
    def is_ssh(self) -> bool:
        return not self.url.startswith(("http://", "https://"))

    @property
    def programs(self) -> tuple[str, ...]:
        """Return the host's programs that a fetch runs."""
        return ("git", "ssh") if self.is_ssh else ("git",)

    @property
    def server(self) -> tuple[str, int]:
        """Return the host and port. Raises ValueError."""
        parts = urlsplit(self.url if _SCHEME.match(self.url) else "ssh://" + _SHORT_PATH.sub("", self.url))
        if parts.port == 0:
            raise ValueError("port 0")
        return parts.hostname or "", parts.port or _PORTS[parts.scheme]


def without_user_name(url: str) -> str:
    """Drop the NAME@ of Bitbucket's and Azure's addresses. It may be a token, and the Secret has the login."""
    return re.sub(r"^(https?://)[^/:@]+@(?![^/]*@)", r"\1", url)


def redirected_url(url: str, location: str) -> str:
    """Return the repository to which a Location header sends git's first request, or "" if it names none."""
    with contextlib.suppress(ValueError):
        target, found, _ = urljoin(f"{url.rstrip('/')}/info/refs", location).partition("/info/refs?service=")
        if found and _URL.fullmatch(target) and SourceSpec(url=target).server:
            return target
    return ""


def checked_spec(name: str, spec: SourceSpec) -> SourceSpec:
    """Validate the spec and normalise its path. Raises BadRequest for values that git could misinterpret."""
    if not _NAME.fullmatch(name):
        raise BadRequest(f"name {name[:80]!r}: must be at most 40 lower-case letters, digits and hyphens")
    if re.match(r"https?://[^/]*@|ssh://[^/@]*:[^/@]*@", spec.url):
        raise BadRequest(
            "url: must not contain a username or password, which other users could read: put them in a Secret"
        )
    if not _URL.fullmatch(spec.url):
        raise BadRequest(f"url {spec.url[:80]!r}: must be https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH")
    try:
        _ = spec.server
    except ValueError as error:
        raise BadRequest(f"url {spec.url[:80]!r}: invalid host or port") from error
    if spec.branch and not _BRANCH.fullmatch(spec.branch):
        raise BadRequest(f"branch {spec.branch[:80]!r}: must be the name of a branch or tag, such as main")
    if spec.tag and (spec.branch or not _BRANCH.fullmatch(spec.tag.replace("*", "x", 1))):
        raise BadRequest(f"tag {spec.tag[:80]!r}: must be a tag with at most one *, such as v1.*, and without a branch")
    path = _checked_path("path", spec.path, "a directory or file inside the repository, such as k8s")
    values = tuple(_checked_path("values", each, "a file inside the repository") for each in spec.values)
    if any(not each or re.search(r'[,"]', each) for each in values):  # Helm reads the option as CSV
        raise BadRequest("values: must be a file name without commas or quotes")
    if spec.decryption_secret and not _SECRET.fullmatch(spec.decryption_secret):
        raise BadRequest("decryptionSecret: must be the name of a Secret")
    if spec.secret and (not _SECRET.fullmatch(spec.secret) or spec.url.startswith("http://")):
        raise BadRequest(
            "secret: must be the name of a Secret, and requires an https or ssh URL, because http would expose it"
        )
    if spec.is_ssh and not spec.secret:
        raise BadRequest("secret: ssh needs a Secret with the keys ssh-privatekey and known_hosts")
    return msgspec.structs.replace(spec, path=path, values=values)


def check_branch_pattern(pattern: str) -> None:
    if prefix := re.match(r"refs/heads/|(refs/)?(remotes/)?origin/", pattern):
        raise BadRequest(f"previews {pattern[:80]!r}: must match the names of branches, so leave out {prefix[0]}")
    if not _BRANCH.fullmatch(pattern.replace("*", "x")):
        raise BadRequest(
            f"previews {pattern[:80]!r}: must be a branch name in which * matches any text, as in feature/*"
        )


def _checked_path(field: str, path: str, expected: str) -> str:
    parts = [part for part in path.split("/") if part not in ("", ".")]
    if ".." in parts or not path.isprintable():
        raise BadRequest(f"{field} {path[:80]!r}: must be {expected}")
    return "/".join(parts)
