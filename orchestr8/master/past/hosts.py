"""Checks the host names that a rewind brings back, which another application may have taken since."""

from __future__ import annotations

from collections.abc import Sequence

from orchestr8.api.encoding import codec
from orchestr8.api.network.ingress import Ingress
from orchestr8.applications.hosts import ingress_hosts
from orchestr8.errors import Conflict
from orchestr8.master.applications.requester import RequesterApi
from orchestr8.master.ingress.classic.rivals import describe_rival, rivals
from orchestr8.master.past.objects import Change
from orchestr8.store.command import Key


def check_returning_hosts(api: RequesterApi, changes: Sequence[Change]) -> None:
    """An existing Ingress could take a name from its younger user, so that is refused.

    A new Ingress harms no other, and its application must be able to get its data back, so it only gets a warning.
    """
    changed = {each.key for each in changes}
    for change in changes:
        if change.key.kind != "Ingress" or not change.body:
            continue
        ingress, present = (
            codec.from_builtins("Ingress", change.body),
            ingress_hosts(change.live) if change.live else [],
        )
        assert isinstance(ingress, Ingress)
        for host in (each for each in ingress_hosts(change.body) if each not in present):
            for rival in rivals(api.view, ingress, host):
                if Key("Ingress", rival.metadata.namespace, rival.metadata.name) in changed:
                    continue
                taken = describe_rival(rival, host, api.namespace)
                if change.live:
                    raise Conflict(f"{taken} now: remove the name there first, or choose another time")
                api.warn(
                    f"{taken} now, so it will not lead to {change.key.name}: afterwards, remove it from one of them"
                )
