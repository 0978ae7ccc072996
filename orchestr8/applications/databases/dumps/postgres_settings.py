"""The settings of an imported PostgreSQL database. The search path decides what an application's queries mean."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from orchestr8.applications.databases.dumps.translation import unquote

DEFAULT_PATH = ("$user", "public")
# A source is often made read-only for the move. The others name roles and tablespaces, which a dump does not create.
NOT_COPIED = (
    "default_tablespace",
    "default_transaction_read_only",
    "role",
    "session_authorization",
    "temp_tablespaces",
)


class TargetDatabase(NamedTuple):
    """The database that receives a dump."""

    extensions: Sequence[str] = ()
    search_path: Sequence[str] = DEFAULT_PATH
    locale: str = ""

    @classmethod
    def parse(cls, output: str) -> TargetDatabase:
        """Read the output of DESCRIBE_POSTGRES."""
        extensions, locale, path = (*output.split("\n", 2), "", "")[:3]
        names = re.findall(r'(?:"[^"]*")+|[^\s,"]+', path)
        return cls(extensions.split(), [unquote(each) if each[0] == '"' else each.lower() for each in names], locale)


class Setting(NamedTuple):
    """``clause`` is the text from SET on, and ``role`` is empty for a setting of the whole database."""

    database: str
    role: str
    name: str
    clause: bytes
    values: Sequence[str]


def completed_path(path: Sequence[str], own_schemas: Sequence[str], extension_schemas: Iterable[str]) -> list[str]:
    """Add the schema that $user stood for, if there is only one candidate, and then the extensions' schemas."""
    names = list(path)
    if "$user" in names and len(own_schemas) == 1:
        names.insert(names.index("$user") + 1, own_schemas[0])
    return list(dict.fromkeys([*names, *extension_schemas]))


def sorts_alike(one: str, other: str) -> bool:
    def language(locale: str) -> str:
        return locale.partition(".")[0].lower().replace("-", "_").replace("posix", "c")

    return not one or not other or language(one) == language(other)


def quote_name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
