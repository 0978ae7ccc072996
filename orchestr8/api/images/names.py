"""Parse and qualify image names as Kubernetes does. Pure.

``busybox`` and ``docker.io/busybox`` both mean ``docker.io/library/busybox:latest``, regardless of the search list in
the host's registries.conf. If a name has both a tag and a digest, the digest wins. Source: the grammar of the
distribution project's reference package.
"""

from __future__ import annotations

import re

import msgspec

from orchestr8.errors import Orchestr8Error

_PART = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
_PATH = re.compile(rf"{_PART}(?:/{_PART})*")
_DOMAIN = re.compile(
    r"(?:[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?(?:\.[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?)*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?"
)
_TAG = re.compile(r"\w[\w.-]{0,127}", re.ASCII)
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}")
_NAME_CHARS = 255


class InvalidImageName(Orchestr8Error):
    """Raised for a malformed image name. Pods show it as the reason InvalidImageName."""

    code = "InvalidImageName"


class Reference(msgspec.Struct, frozen=True, kw_only=True):
    """The parts of a fully qualified image name. It always has a tag or a digest."""

    registry: str
    repository: str
    tag: str = ""
    digest: str = ""

    @property
    def name(self) -> str:
        return f"{self.registry}/{self.repository}"

    @property
    def exact(self) -> str:
        """Return the name used to pull and look up the image: by digest if it has one, otherwise by tag."""
        return f"{self.name}@{self.digest}" if self.digest else f"{self.name}:{self.tag}"


def parse(text: str) -> Reference:
    """Parse an image name and fill in the default registry and tag. Raises InvalidImageName."""
    rest, at, digest = text.partition("@")
    if at and not _DIGEST.fullmatch(digest):
        raise _invalid_name(
            text, f"{digest!r} is not a valid digest: expected sha256: followed by 64 hexadecimal digits"
        )
    name, colon, tag = rest.rpartition(":")
    if not colon or "/" in tag:
        name, tag = rest, ""
    elif not _TAG.fullmatch(tag):
        raise _invalid_name(text, f"{tag!r} is not a valid tag")
    registry, repository = _split_registry(name)
    if not _DOMAIN.fullmatch(registry) or not _PATH.fullmatch(repository):
        raise _invalid_name(text, "a name may contain only lower-case letters, digits and . _ - /")
    if len(registry) + len(repository) >= _NAME_CHARS:
        raise _invalid_name(text, f"a name may have at most {_NAME_CHARS} characters")
    return Reference(registry=registry, repository=repository, tag=tag or ("" if digest else "latest"), digest=digest)


def complete(text: str) -> str:
    """Qualify a name: ``web`` becomes ``docker.io/library/web:latest``. Raises InvalidImageName."""
    return parse(text).exact


def normalize(name: str) -> str:
    """Return the canonical spelling of a stored name, with or without a tag, for comparisons. Never raises.

    Earlier releases stored ``docker.io/nginx:1``, which Podman knows as ``docker.io/library/nginx:1``.
    """
    return "/".join(_split_registry(name))


def _split_registry(name: str) -> tuple[str, str]:
    registry, slash, rest = name.partition("/")
    if not slash or not ("." in registry or ":" in registry or registry == "localhost"):
        registry, rest = "docker.io", name
    if registry not in ("docker.io", "index.docker.io"):
        return registry, rest
    return "docker.io", rest if "/" in rest else f"library/{rest}"


def _invalid_name(text: str, why: str) -> InvalidImageName:
    return InvalidImageName(f'Failed to apply default image tag "{text}": couldn\'t parse image name "{text}": {why}')


def with_short_digest(image: str) -> str:
    return re.sub(r"(@sha256:[0-9a-f]{12})[0-9a-f]+", r"\1", image)
