"""Render the HAProxy lookups from host to site, and from request to backend. Pure.

Hosts and plain paths are map keys, so the cost per request does not grow with their number. A path maps to
``RANK:BACKEND``, where the rank is the match's position in its site's order. Only matches with further conditions
become lines. Such a line takes the request if its conditions hold and it outranks the best match so far.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from orchestr8.master.ingress.proxy import backends, connections, no_replay, quoting, regex_budget
from orchestr8.master.ingress.proxy.files import Files
from orchestr8.master.ingress.proxy.filters import REQUEST
from orchestr8.master.ingress.routes.model import Canary, Match, Rule, ValueMatch
from orchestr8.master.ingress.routes.order import Site

UNMATCHED = "unmatched"
_LAST_RANK = 2**31 - 1
_CHOSEN_RANK = "var(txn.to),field(1,:) -m int"
_CHOSEN_BACKEND = "var(txn.to),field(2,:)"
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


def conditions(match: Match, load: int = 0) -> list[str]:
    """Return the ACL conditions that a request must meet, in order. Raises InvalidProxyValue."""
    if match.path_type == "Regex":
        found = [f"var(txn.path) -m reg {regex_budget.patterns(match.path, load)}"]
    elif match.path_type == "StringPrefix":
        found = [f"var(txn.path) -m beg -- {quoting.word(_key(match))}"]
    else:
        found = [f"var(txn.path),concat({_END}) -m beg -- {quoting.word(_key(match))}"]
    if match.method:
        found.append(f"method -- {quoting.token(match.method)}")
    found += [_header_condition(each, load) for each in match.headers]
    for each in match.query:
        value = quoting.fetch("url_param", each.name, "),url_dec(1)")
        if each.regex:  # only the first value, because a request can repeat a parameter thousands of times
            found.append(f"{value},set-var(txn.parameter) -m found")
            value = "var(txn.parameter)"
        found.append(f"{value} {_value_comparison(each, load)}")
    quoting.number(len(found), 1, 50)  # a configuration line is limited to 64 words
    return found


def canary_choices(rule: Rule, canary: Canary, files: Files) -> list[tuple[str, bool]]:
    """Return ACL conditions, each with whether it selects the canary. The last one that holds decides.

    Raises InvalidProxyValue.
    """
    choices = []
    if canary.weight:
        choices.append((f"rand({quoting.number(canary.weight_total, 1, _LAST_RANK)}) lt {canary.weight}", True))
    if rule.session is not None and 0 < canary.weight < canary.weight_total:  # a session stays on its side
        for backend, is_canary in ((rule.backends[0], False), (canary.backend, True)):
            values = files.file("list", (backends.cookie_value(*each) for each in backend.addresses))
            choices.append((f"{quoting.fetch('req.cook', rule.session.cookie)} -m str -f {values}", is_canary))
    if canary.cookie:
        cookie = quoting.fetch("req.cook", canary.cookie)
        choices += [(f"{cookie} -m str always", True), (f"{cookie} -m str never", False)]
    headers = ((canary.always, True), (canary.never, False))
    return choices + [(_header_condition(header), is_canary) for header, is_canary in headers if header is not None]


def _header_condition(match: ValueMatch, load: int = 0) -> str:
    occurrence = ",1)" if match.regex else ")"  # each repetition of the header would get the whole budget
    return f"{quoting.fetch('req.fhdr', match.name, occurrence)} {_value_comparison(match, load)}"


def _value_comparison(match: ValueMatch, load: int) -> str:
    if not match.value:
        return "-m len 0"
    if match.regex:
        return f"-m reg {regex_budget.patterns(match.value, load)}"
    return f"-m str -- {quoting.word(match.value)}"


def _key(match: Match) -> str:
    path = quoting.decoded_path(match.path)
    if match.path_type == "StringPrefix":
        return path
    return path + _END if match.path_type == "Exact" else path.rstrip("/") + "/"


class SiteMatches:
    """The matches of one site, which must be added in rank order. They do not depend on the site's number.

    ``paths`` holds map entries. ``choices`` holds conditions, each with the value that it selects. ``diversions``
    are choices that apply after all matches.
    """

    def __init__(self) -> None:
        self.paths: dict[str, str] = {}
        self.choices: list[tuple[list[str], str]] = []
        self.diversions: list[tuple[list[str], str]] = []

    def add(self, rank: int, match: Match, backend: str, load: int) -> None:
        """Route the requests that ``match`` selects to ``backend``. Raises InvalidProxyValue."""
        is_plain = match.path_type != "Regex" and not (match.method or match.headers or match.query)
        # As a map key, a string prefix that ends with a slash or a dot could match the beginning of _END.
        overlaps_end = match.path_type == "StringPrefix" and _key(match).endswith(("/", "."))
        if is_plain and not overlaps_end and quoting.is_map_key(key := _key(match)):
            # The longest key wins in the map, so skip a key that is below a higher-ranked prefix.
            if not any(key[: end + 1] in self.paths for end, char in enumerate(key) if char == "/"):
                self.paths[key] = f"{rank}:{backend}"
            return
        self.choices.append(([f"{_CHOSEN_RANK} gt {rank}", *conditions(match, load)], f"{rank}:{backend}"))

    def reject_undecided(self, rank: int, match: Match, load: int) -> None:
        """Respond with 404 if a path exceeds the step limit of the regular expression, instead of trying other matches.

        Raises InvalidProxyValue.
        """
        is_decided = f"var(txn.path) -m reg {regex_budget.patterns(match.path, load, or_anything=True)}"
        self.choices.append(([f"{_CHOSEN_RANK} gt {rank}", f"!{is_decided}"], f"{rank}:{UNMATCHED}"))

    def divert(self, rank: int, condition: str, backend: str) -> None:
        """Send the requests that the match at ``rank`` has taken to another backend, if they meet the condition."""
        self.diversions.append(([f"{_CHOSEN_RANK} eq {rank}", condition], f"{rank}:{backend}"))


def backend_lines(sites: Sequence[SiteMatches], files: Files, after_choice: Iterable[str]) -> Iterator[str]:
    """Yield the lines that select a request's backend. A site's number is its position in ``sites``."""
    entries = [f"{number}{key} {value}" for number, site in enumerate(sites) for key, value in site.paths.items()]
    lookup = f"var(txn.site),concat(,txn.path,{_END}),map_beg({files.file('map', entries)},{_LAST_RANK}:{UNMATCHED})"
    yield f"{REQUEST} set-var(txn.to) {lookup}"
    acls: dict[str, str] = {}
    lines = []
    for number, site in enumerate(sites):
        for required, value in site.choices + site.diversions:
            names = [
                "!" * each.startswith("!") + acls.setdefault(each.removeprefix("!"), f"c{len(acls)}")
                for each in (f"var(txn.site) -m str {number}", *required)
            ]
            lines.append(f"{REQUEST} set-var(txn.to) str({value}) if {' '.join(names)}")
    yield from (f"acl {name} {condition}" for condition, name in acls.items())
    yield from lines
    yield from after_choice
    yield from connections.FRONTEND_LINES
    yield from no_replay.frontend_lines(_CHOSEN_BACKEND)
    yield f"use_backend %[{_CHOSEN_BACKEND}]"
