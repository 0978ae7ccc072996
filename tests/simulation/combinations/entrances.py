"""Every way to start a release. Each entrance releases a version, and returns what its user gets to see."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from orchestr8.master.access.operation_requests import operations_in
from tests.simulation.combinations import descriptions
from tests.simulation.combinations.images import PORT
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.programs import DATABASE, HEALTH_COMMAND, RELEASE_COMMAND, Version
from tests.simulation.combinations.sites import NAMESPACE, Site
from tests.support.cli.lockstep import LockstepConnection


class Report(NamedTuple):
    has_succeeded: bool
    text: str


Entrance = Callable[[Owner, Site, Version], Awaitable[Report]]


async def deploy_image(owner: Owner, site: Site, version: Version) -> Report:
    return await _run(owner, f"{descriptions.deploy_command(owner.images, site, version)} {_options(site, version)}")


async def deploy_directory(owner: Owner, site: Site, version: Version) -> Report:
    directory = owner.images.check_out(version, descriptions.source_files(site, version))
    return await _run(owner, f"deploy {directory} --name {site.app} -n {NAMESPACE} {_options(site, version)}")


async def compose_up(owner: Owner, site: Site, version: Version) -> Report:
    """Like Docker, `up` adds no host name, and waits only for a health check that the file has."""
    if not version.number:
        return await deploy_image(owner, site, version)
    check = {"test": ["CMD", HEALTH_COMMAND], "interval": "2s"}
    text = descriptions.compose_file(site, owner.images.publish(version), healthcheck=check)
    directory = owner.images.check_out(version, {"compose.yaml": text})
    return await _run(owner, f"compose -p {site.app} -f {directory}/compose.yaml up -n {NAMESPACE} --timeout 30s")


async def apply_application(owner: Owner, site: Site, version: Version) -> Report:
    known = _operation_names(owner)
    await owner.cluster.apply(descriptions.application(site, owner.images.publish(version)))
    return await _follow_next(owner, known)


async def push(owner: Owner, site: Site, version: Version) -> Report:
    known, url = _operation_names(owner), owner.images.commit(version, descriptions.source_files(site, version))
    if version.number:
        return await _follow_next(owner, known)
    return await _run(owner, f"deploy {url} --every 10s -n {NAMESPACE} {_options(site, version)}")


async def dashboard_image(owner: Owner, site: Site, version: Version) -> Report:
    options = {"name": site.app, "image": owner.images.publish(version), "host": site.host, "port": PORT}
    options |= {"databases": {"DATABASE_URL": DATABASE}, "volume": {"path": "/data"}}
    return await _submit(owner, {"application": options, "releaseCommand": RELEASE_COMMAND})


async def dashboard_compose(owner: Owner, site: Site, version: Version) -> Report:
    project = {"name": site.app, "text": descriptions.compose_file(site, owner.images.publish(version))}
    return await _submit(owner, {"application": {"name": site.app, "image": ""}, "project": project})


async def database_create(owner: Owner, image: str) -> Report:
    return await _run(owner, f"database create postgres {DATABASE} --image {image}")


async def dashboard_database(owner: Owner, image: str) -> Report:
    database = {"engine": "postgres", "name": DATABASE, "image": image}
    return await _submit(owner, {"application": {"name": DATABASE, "image": ""}, "database": database})


def _options(site: Site, version: Version) -> str:
    """No option has to be repeated."""
    return "" if version.number else descriptions.first_options(site)


async def _run(owner: Owner, line: str) -> Report:
    result = await owner.attempt(line)
    return Report(not result.exit_code, " ".join(result.output.split()))


def _operation_names(owner: Owner) -> set[str]:
    return {each.name for each in operations_in(owner.cluster.view, NAMESPACE) if not each.is_automatic}


async def _follow_next(owner: Owner, known: set[str]) -> Report:
    (name,) = await owner.cluster.wait_for("the leader starts a release", lambda: _operation_names(owner) - known)
    return await _run(owner, f"rollout follow {name}")


async def _submit(owner: Owner, request: dict[str, Any]) -> Report:
    """Send the dashboard's request. Its preview is left out, because the release must not rely on it."""
    return await post(owner, f"/orchestr8/v1/app-releases/{NAMESPACE}", request | {"deletedData": "refuse"})


async def post(owner: Owner, path: str, request: dict[str, Any]) -> Report:
    """Start an operation as the dashboard does, and follow it to its end."""
    # A page talks to one master. A follower keeps it connected when the leader is killed.
    master = min(owner.world.masters.values(), key=lambda each: each.deps.store.leads)
    body = json.dumps(request).encode()

    def send() -> str:
        connection = LockstepConnection(master.deps, master.api_closed)
        return connection.send_request("POST", path, [("Content-Type", "application/json")], body).read().decode()

    text = await owner.cluster.in_lockstep(send)
    return Report("result" in json.loads(text.splitlines()[-1]), text)
