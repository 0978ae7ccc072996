"""The action that reads an application's requests, and compares them with those that the proxies have logged."""

from __future__ import annotations

import re

from tests.simulation.combinations.actions import APPS, action
from tests.simulation.combinations.owner import Owner

_LINE = re.compile(r"(?m)^\S+Z (\S+) (\d+) +\d+ms GET ([^/]+)(\S+)$")


@action(APPS)
async def read_requests(owner: Owner, app: str) -> None:
    result = await owner.attempt(f"logs app/{app} --requests --tail 50")
    shown = _LINE.findall(result.output)
    owner.world.happened["requests that were read"] += len(shown)
    for id_, status, host, path in shown:
        if owner.proxies.logged.get(id_) != (host, status) or path != "/" or f".{app}." not in f".{host}":
            owner.report("the request log shows a wrong request", f"{app}: {id_} {status} {host}{path}")
    if len(set(shown)) < len(shown):
        owner.report("the request log repeats a request", app)
