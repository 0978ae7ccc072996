"""Find the names of databases in a statement of MariaDB.

`shop.orders` can be a table of the database shop, or a column of the table shop. It is the former where a table or a
routine is expected, before a third part, and if the statement never mentions a table, alias or variable named shop.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import pairwise

from orchestr8.applications.databases.dumps.translation import SqlToken, unquote

_BEFORE_OBJECT = frozenset(
    {"call", "event", "exists", "from", "function", "insert", "into", "join", "procedure", "references", "replace"}
    | {"sequence", "straight_join", "table", "tables", "trigger", "truncate", "update", "view", "ignore"}
)
_BEFORE_TABLES = frozenset({"from", "join", "update", "tables"})
_AFTER_TABLES = frozenset({";", "group", "having", "into", "limit", "order", "select", "set", "union", "where"})
_WITH_FROM = frozenset({"extract", "substr", "substring", "trim"})
_ON_SEQUENCE = frozenset({"lastval", "nextval", "setval"})


def database_qualifiers(tokens: Sequence[SqlToken], source: str) -> Iterator[int]:
    """Yield the index of each token that names a database, given the name of the dump's own."""
    words = ["", "", *(each.word for each in tokens), "", "", ""]
    local = {unquote(word).lower() for word, following in pairwise(words) if following != "."}
    clauses = [""]  # for each open parenthesis: "tables", "function" or ""
    for at in range(2, len(words) - 3):
        before, previous, word = words[at - 2 : at + 1]
        if word == "(":
            is_join = clauses[-1] == "tables" and (previous in _BEFORE_TABLES or previous in ("(", ","))
            clauses.append("function" if previous in _WITH_FROM else "tables" if is_join else "")
        elif word == ")" and len(clauses) > 1:
            clauses.pop()
        elif clauses[-1] != "function" and previous != "." and (word in _BEFORE_TABLES or word in _AFTER_TABLES):
            clauses[-1] = "tables" if word in _BEFORE_TABLES and previous not in ("key", "for") else ""
        name = unquote(word).lower()
        if words[at + 1] != "." or previous in (".", "@") or name in ("new", "old") or name.isdigit():
            continue
        if not (word[0].isalnum() or word[0] in '`"_$' or not word.isascii()):
            continue
        is_object = (
            (previous in _BEFORE_OBJECT and before != "key" and clauses[-1] != "function")
            or (previous in (",", "(") and clauses[-1] == "tables")
            or (previous == "(" and before in _ON_SEQUENCE)
            or (previous == "on" and before in ("insert", "update", "delete"))
        )
        if previous == "into" and before not in ("insert", "replace", "ignore") and name in local:
            is_object = False  # a field of a row variable
        if is_object or words[at + 3] in (".", "(") or (name == source.lower() and name not in local):
            yield at - 2
