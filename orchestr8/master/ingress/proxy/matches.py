"""Render the HAProxy lookups from host to site, and from request to backend. Pure.

Hosts and plain paths are map keys, so the cost per request does not grow with their number. A path maps to
``RANK:BACKEND``, where the rank is the match's position in its site's order. Only matches with further conditions
become lines. Such a line takes the request if its conditions hold and it outranks the best match so far.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.ingress.proxy.files import Files
from orchestr8.master.ingress.proxy.filters import REQUEST
from orchestr8.master.ingress.routes.model import Match, ValueMatch
from orchestr8.master.ingress.routes.order import Site

UNMATCHED = "unmatched"
_LAST_RANK = 2**31 - 1
# Appended to the normalized request path, which cannot contain this segment. One lookup then finds both exact paths and
# prefixes, and the prefix /foo does not match /foobar.
_END = "/../"


def site_lines(when: str, name: str, variable: str, sites: Sequence[Site], files: Files) -> Iterator[str]:
    """Yield the lines that set ``variable`` to the site number for the host returned by the sample fetch ``name``."""
    exact, one_label, many_labels, rest = [], [], [], len(sites)
    for number, site in enumerate(sites):
        host = site.host
        if not host.name:
            rest = number
        elif not host.name.startswith("*."):
            exact.append(f"{host.name} {number}")
        elif host.one_label:
            one_label.append(f"{host.name[2:]} {number}")
        else:
            many_labels.append(f"{host.name[1:]} {number}")
    many_labels.sort(key=lambda line: -line.index(" "))
    lookups = [
        f"{name},{lookup}({files.file('map', lines)})"
        for lookup, lines in (("map_str", exact), ("field(2,.,0),map_str", one_label), ("map_end", many_labels))
        if lines
    ]
    for index, lookup in enumerate([*lookups, f"str({rest})"]):
        yield f"{when} set-var({variable}) {lookup}" + (f" unless {{ var({variable}) -m found }}" if index else "")


def conditions(match: Match) -> list[str]:
    """Return the ACL conditions that a request must meet. Raises InvalidProxyValue."""
    if match.path_type == "Regex":
        found = [f"var(txn.path) -m reg {quoting.regex(match.path)}"]
    else:
        found = [f"var(txn.path),concat({_END}) -m beg -- {quoting.word(_key(match))}"]
    if match.method:
        found.append(f"method -- {quoting.token(match.method)}")
    found += [f"{quoting.fetch('req.fhdr', each.name)} {_value_comparison(each)}" for each in match.headers]
    found += [
        f"{quoting.fetch('url_param', each.name, '),url_dec(1)')} {_value_comparison(each)}" for each in match.query
    ]
    quoting.number(len(found), 1, 48)  # a configuration line is limited to 64 words
    return found


def _value_comparison(match: ValueMatch) -> str:
    if not match.value:
        return "-m len 0"
    return f"-m reg {quoting.regex(match.value)}" if match.regex else f"-m str -- {quoting.word(match.value)}"


def _key(match: Match) -> str:
    path = quoting.decoded_path(match.path)
    return path + _END if match.path_type == "Exact" else path.rstrip("/") + "/"


class Matches:
    """The matches of one port. They must be added site by site, in rank order."""

    def __init__(self) -> None:
        self._paths: dict[str, str] = {}
        self._acls: dict[str, str] = {}
        self._lines: list[str] = []

    def add(self, site: int, rank: int, match: Match, backend: str) -> None:
        """Route the requests that ``match`` selects to ``backend``. Raises InvalidProxyValue."""
        is_plain = match.path_type != "Regex" and not (match.method or match.headers or match.query)
        if is_plain and quoting.is_map_key(key := f"{site}{_key(match)}"):
            # The longest key wins in the map, so skip a key that is below a higher-ranked prefix.
            if not any(key[: end + 1] in self._paths for end, char in enumerate(key) if char == "/"):
                self._paths[key] = f"{rank}:{backend}"
            return
        required = (f"var(txn.site) -m str {site}", f"var(txn.to),field(1,:) -m int gt {rank}", *conditions(match))
        names = [self._acls.setdefault(each, f"c{len(self._acls)}") for each in required]
        self._lines.append(f"{REQUEST} set-var(txn.to) str({rank}:{backend}) if {' '.join(names)}")

    def lines(self, files: Files) -> Iterator[str]:
        paths = files.file("map", (f"{key} {value}" for key, value in self._paths.items()))
        lookup = f"var(txn.site),concat(,txn.path,{_END}),map_beg({paths},{_LAST_RANK}:{UNMATCHED})"
        yield f"{REQUEST} set-var(txn.to) {lookup}"
        yield from (f"acl {name} {condition}" for condition, name in self._acls.items())
        yield from self._lines
        yield "use_backend %[var(txn.to),field(2,:)]"
