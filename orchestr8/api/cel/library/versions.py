"""Kubernetes' semver library: ``semver('1.2.3').isLessThan(semver('1.10.0'))``. Source: semver.org, 2.0.0."""

from __future__ import annotations

import re
from dataclasses import dataclass

from orchestr8.api.cel.library.table import Functions, comparisons, succeeds
from orchestr8.api.cel.values import Opaque, checked_int

_NUMBER = r"(0|[1-9][0-9]{0,19})"
_WORDS = r"[0-9A-Za-z-]++(?:\.[0-9A-Za-z-]++)*+"
_VERSION = re.compile(rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}(?:-({_WORDS}))?(?:\+{_WORDS})?")
_LEADING_ZEROS = re.compile(r"^0+(?=[0-9])")


@dataclass(frozen=True, slots=True, order=True)
class Semver(Opaque):
    """A version's components in order of precedence. Numeric pre-release identifiers sort before all others."""

    TYPE = "kubernetes.Semver"
    major: int
    minor: int
    patch: int
    is_release: bool
    pre_release: tuple[tuple[bool, int, str], ...]


def parse_semver(text: str, normalize: bool = False) -> Semver:
    """Parse a version. With ``normalize``, also accept forms such as ``v1.02``. Raises ValueError."""
    if normalize:
        parts = [_LEADING_ZEROS.sub("", part) for part in text.removeprefix("v").split(".", 2)]
        text = ".".join([*parts, "0", "0"][:3])
    match = _VERSION.fullmatch(text)
    words = match[4].split(".") if match is not None and match[4] else []
    if match is None or any(word.isdigit() and not re.fullmatch(_NUMBER, word) for word in words):
        raise ValueError(f"{text[:64]!r} is not a semantic version, such as 1.2.3 or 1.0.0-rc.1")
    pre_release = tuple((False, int(word), "") if word.isdigit() else (True, 0, word) for word in words)
    return Semver(int(match[1]), int(match[2]), int(match[3]), not words, pre_release)


_V = Semver.TYPE
FUNCTIONS: Functions = {
    f"semver(string) {_V}": parse_semver,
    f"semver(string, bool) {_V}": parse_semver,
    "isSemver(string) bool": succeeds(parse_semver),
    "isSemver(string, bool) bool": succeeds(parse_semver),
    f"<{_V}>.major() int": lambda version: checked_int(version.major),
    f"<{_V}>.minor() int": lambda version: checked_int(version.minor),
    f"<{_V}>.patch() int": lambda version: checked_int(version.patch),
    **comparisons(_V),
}
