"""The host names of a generated Ingress. Pure.

The first one is the *main* name. Each has a certificate of its own, so a name whose DNS record is wrong cannot keep the
others from being renewed.
"""

from __future__ import annotations

import copy
import itertools
from collections.abc import Iterable
from shlex import quote
from typing import NamedTuple

from orchestr8.api.well_known import HOST_APPROVALS
from orchestr8.applications.objects import (
    REDIRECT_HOSTS,
    DeployOptions,
    Document,
    annotations_of,
    normalize_host,
    set_annotation,
    split_hosts,
)
from orchestr8.errors import Conflict


class HostChange(NamedTuple):
    """Names to serve, to redirect to the main name, and to stop serving. The other names stay as they are.

    A ``main`` name that is new replaces the present one, unless the change lists that too.
    """

    main: str = ""
    added: tuple[str, ...] = ()
    redirected: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()

    @classmethod
    def of(cls, app: DeployOptions) -> HostChange:
        lists = (
            tuple(map(normalize_host, each)) for each in (app.other_hosts, app.redirected_hosts, app.removed_hosts)
        )
        return cls(normalize_host(app.host), *lists)

    @property
    def served(self) -> list[str]:
        return list(dict.fromkeys(filter(None, (self.main, *self.added, *self.redirected))))


def ingress_hosts(ingress: Document | None) -> list[str]:
    rules = ingress["spec"].get("rules", ()) if ingress else ()
    return list(dict.fromkeys(rule["host"] for rule in rules if "*" not in rule.get("host", "*")))


def redirected_hosts(ingress: Document | None) -> list[str]:
    return split_hosts(annotations_of(ingress or {}).get(REDIRECT_HOSTS, ""))


def main_host(change: HostChange, live: Document | None) -> str:
    """Return the name that the change passes first, or else the one that is main afterwards. Raises Conflict."""
    unfit = {*change.removed, *change.redirected, *(set(redirected_hosts(live)) - set(change.added))}
    main = change.main or next((each for each in (*ingress_hosts(live), *change.added) if each not in unfit), "")
    if not main and any(change):
        meta = live["metadata"] if live else None
        delete = f", or run `orchestr8 delete ingress {quote(meta['name'])} -n {meta.get('namespace')}`" if meta else ""
        raise Conflict(f"no host name would serve the application: add one with --host{delete}")
    return main


def updated_ingress(new: Document, live: Document | None, change: HostChange) -> Document:
    """Return the Ingress after the change. ``new`` is the one that would be generated for ``main_host``."""
    result = copy.deepcopy(new if live is None else live if ingress_hosts(live) else live | {"spec": new["spec"]})
    return with_hosts(result, ingress_hosts(new)[0], change)


def reverted_ingress(live: Document, previous: Document, change: HostChange) -> Document | None:
    """Take back a change of ``previous``, but not those of other clients. Return None if the two are mixed."""

    def routes(ingress: Document) -> object:
        return ingress["spec"], redirected_hosts(ingress)

    if ingress_hosts(previous) and routes(live) != routes(previous):
        planned = with_hosts(copy.deepcopy(previous), main_host(change, previous), change)
        if routes(live) != routes(planned):
            return live if routes(planned) == routes(previous) else None
    result = copy.deepcopy(live | {"spec": previous["spec"]})
    for name in (REDIRECT_HOSTS, HOST_APPROVALS):
        set_annotation(result, name, annotations_of(previous).get(name, ""))
    return result


def removes_host(change: HostChange, live: Document | None) -> bool:
    before = ingress_hosts(live)
    return bool(before) and (_replaces_main(change, before) or not set(change.removed).isdisjoint(before))


def opened_hosts(change: HostChange, live: Document | None) -> list[str]:
    """Return the names under which the change begins to serve the paths of an existing site."""
    serving = set(ingress_hosts(live)) - set(redirected_hosts(live))
    return [each for each in (change.main, *change.added) if serving and each and each not in serving]


def host_warnings(change: HostChange, live: Document | None, planned: Iterable[Document]) -> list[str]:
    """Name each host that the planned Ingress no longer serves, and each removal that has no effect."""
    before = ingress_hosts(live)
    after = ingress_hosts(next((each for each in planned if each["kind"] == "Ingress"), live))
    return [
        *(f"{each} is no longer served" for each in change.removed if each in before),
        *(f"{each} was not removed, because it is not served" for each in change.removed if each not in before),
        *(
            f"{change.main} replaces {each}, which is no longer served. "
            f"To serve both: --host {each} --host {change.main}"
            for each in before
            if each not in after and each not in change.removed
        ),
    ]


def _replaces_main(change: HostChange, before: list[str]) -> bool:
    return bool(change.main) and change.main not in before and before[0] not in change.served


def with_hosts(result: Document, main: str, change: HostChange) -> Document:
    spec, before = result["spec"], ingress_hosts(result)
    if _replaces_main(change, before):
        _rename(spec, before[0], main)
    for host in (each for each in change.served if each not in ingress_hosts(result)):
        _add(result, host)
    for host in change.removed:
        _remove(spec, host)
    redirected = {*redirected_hosts(result), *change.redirected} - {main, *change.added}
    set_annotation(result, REDIRECT_HOSTS, ",".join(each for each in ingress_hosts(result) if each in redirected))
    if ingress_hosts(result)[0] != main and change != HostChange(main):  # repeating one name does not promote it
        spec["rules"].sort(key=lambda rule: rule.get("host") != main)
    return result


def _rename(spec: Document, old: str, new: str) -> None:
    for rule in spec["rules"]:
        if rule.get("host") == old:
            rule["host"] = new
    for tls in spec.get("tls", ()):
        tls["hosts"] = [new if each == old else each for each in tls.get("hosts", ())]


def _add(ingress: Document, host: str) -> None:
    """Serve the paths of the main name under another name."""
    spec, main = ingress["spec"], ingress_hosts(ingress)[0]
    spec["rules"] += [copy.deepcopy(rule) | {"host": host} for rule in spec["rules"] if rule.get("host") == main]
    used = {each.get("secretName") for each in spec.setdefault("tls", [])}
    names = (f"{ingress['metadata']['name']}-tls-{number}" for number in itertools.count(2))
    spec["tls"].append({"hosts": [host], "secretName": next(each for each in names if each not in used)})


def _remove(spec: Document, host: str) -> None:
    spec["rules"] = [rule for rule in spec["rules"] if rule.get("host") != host]
    if "tls" in spec:
        spec["tls"] = [each for each in spec["tls"] if each.get("hosts") != [host]]
        for each in (each for each in spec["tls"] if host in each.get("hosts", ())):
            each["hosts"].remove(host)
