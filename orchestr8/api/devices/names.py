"""Syntax checks for the pool and attribute names used by slices and claims."""

from __future__ import annotations

import re

from orchestr8.api.validation import syntax
from orchestr8.api.validation.common import driver_name

_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,31}")


def pool_name(text: str) -> str:
    """Check a pool name: subdomains separated by slashes."""
    if len(text) > 253:
        return "must be no more than 253 characters"
    return next(filter(None, map(syntax.subdomain, text.split("/"))), "")


def attribute_name(text: str) -> str:
    """Check the name of an attribute or a capacity: ``model``, or ``example.com/model``."""
    domain, slash, name = text.rpartition("/")
    if not _IDENTIFIER.fullmatch(name):
        return "must be a C identifier of at most 32 characters, with or without a domain (such as 'example.com/model')"
    return driver_name(domain) if slash else ""


def full_attribute_name(text: str) -> str:
    """Check an attribute name in a context where the domain cannot default to the driver's."""
    return attribute_name(text) if "/" in text else "must include a domain (such as 'example.com/model')"
