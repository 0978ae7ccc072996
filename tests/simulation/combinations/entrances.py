"""Every way to start a release. Each entrance releases a version, and returns what its user gets to see."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from orchestr8.master.access.operation_requests import operations_in
from tests.simulation.combinations import descriptions
from tests.simulation.combinations.owner import Owner
from tests.simulation.combinations.programs import DATABASE, HEALTH_COMMAND, Version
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


async def dashboard_form(owner: Owner, site: Site, version: Version) -> Report:
    known, image = _operation_names(owner), owner.images.publish(version)
    if site.project:
        source = {} if version.number else {"source": {"upload": {}, "compose": {}}}
        report = await submit_form(owner, site, source, composeFile=descriptions.compose_file(site, image))
    else:
        spec = {"source": {"image": image}} if version.number else descriptions.application(site, image)["spec"]
        report = await submit_form(owner, site, spec)
    return await _follow_next(owner, known) if report.has_succeeded else report


async def submit_form(owner: Owner, site: Site, fields: dict[str, Any], **more: object) -> Report:
    """Open the application's form, set these fields of its spec, review it and submit it."""
    path = f"/orchestr8/v1/app-forms/{site.namespace}/{site.app}"
    exists, text = await _send(owner, "GET", path)
    shown = json.loads(text) if exists else None
    form = {"shown": shown, "spec": (shown["spec"] if shown else {}) | fields, **more}
    is_accepted, text = await _send(owner, "POST", f"{path}/review", form)
    if is_accepted:
        is_accepted, text = await _send(owner, "POST", path, form | {"reviewed": json.loads(text)["token"]})
    return Report(is_accepted, text)


async def database_create(owner: Owner, image: str) -> Report:
    return await _run(owner, f"database create postgres {DATABASE} --image {image}")


async def dashboard_database(owner: Owner, image: str) -> Report:
    database = {"engine": "postgres", "name": DATABASE, "image": image}
    request = {"application": {"name": DATABASE, "image": ""}, "database": database, "deletedData": "refuse"}
    # The dashboard's preview is left out, because the release must not rely on it.
    return await post(owner, f"/orchestr8/v1/app-releases/{NAMESPACE}", request)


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


async def post(owner: Owner, path: str, request: dict[str, Any]) -> Report:
    """Start an operation as the dashboard does, and follow it to its end."""
    _, text = await _send(owner, "POST", path, request)
    return Report("result" in json.loads(text.splitlines()[-1]), text)


async def _send(owner: Owner, method: str, path: str, request: object = None) -> tuple[bool, str]:
    # A page talks to one master. A follower keeps it connected when the leader is killed.
    master = min((each for each in owner.world.masters.values() if each.running), key=lambda e: e.deps.store.leads)
    body = json.dumps(request).encode() if request else b""

    def send() -> tuple[bool, str]:
        connection = LockstepConnection(master.deps, master.api_closed)
        response = connection.send_request(method, path, [("Content-Type", "application/json")], body)
        return response.status == 200, response.read().decode()

    return await owner.cluster.in_lockstep(send)
