"""Kubernetes' format library: ``format.dns1123Label().validate(name)`` returns none or a list of errors."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from orchestr8.api.cel.library.network import parse_url
from orchestr8.api.cel.library.table import Functions, succeeds
from orchestr8.api.cel.library.times import parse_timestamp
from orchestr8.api.cel.values import NONE, Opaque, Optional
from orchestr8.api.validation import syntax

_UUID = re.compile(r"[0-9a-f]{8}(?:-?[0-9a-f]{4}){3}-?[0-9a-f]{12}", re.IGNORECASE)
Check = Callable[[str], str]  # returns an error message, or "" for a valid string


@dataclass(frozen=True, slots=True)
class Format(Opaque):
    """A named string format."""

    TYPE = "kubernetes.NamedFormat"
    name: str


def _as_prefix(check: Check) -> Check:
    """Adapt a check to name prefixes, which may end with a dash. Like Kubernetes, mask the last two characters."""
    return lambda text: check(f"{text[:-2]}a" if len(text) > 1 and text.endswith("-") else text)


def _parser_check(parse: Callable[[str], Any], problem: str) -> Check:
    return lambda text: "" if succeeds(parse)(text) else problem


_CHECKS: dict[str, Check] = {
    "dns1123Label": syntax.label,
    "dns1123Subdomain": syntax.subdomain,
    "dns1035Label": syntax.label_1035,
    "dns1123LabelPrefix": _as_prefix(syntax.label),
    "dns1123SubdomainPrefix": _as_prefix(syntax.subdomain),
    "dns1035LabelPrefix": _as_prefix(syntax.label_1035),
    "qualifiedName": syntax.qualified_name,
    "labelValue": syntax.label_value,
    "uri": _parser_check(parse_url, "invalid URI for request"),
    "uuid": lambda text: "" if _UUID.fullmatch(text) else "does not match the UUID format",
    "byte": _parser_check(partial(base64.b64decode, validate=True), "invalid base64"),
    "date": _parser_check(lambda text: parse_timestamp(f"{text}T00:00:00Z"), "invalid date"),
    "datetime": _parser_check(lambda text: parse_timestamp(text.upper()), "invalid datetime"),
}


def _validate(named: Format, text: str) -> Optional:
    problem = _CHECKS[named.name](text)
    return Optional([problem]) if problem else NONE


FUNCTIONS: Functions = {
    **{f"format.{name}() {Format.TYPE}": partial(Format, name) for name in _CHECKS},
    "format.named(string) optional": lambda name: Optional(Format(name)) if name in _CHECKS else NONE,
    f"<{Format.TYPE}>.validate(string) optional": _validate,
}
