"""The ways to describe a version of a site: options of `deploy`, a Compose file, or an Application."""

from __future__ import annotations

import json
from typing import Any

from tests.simulation.combinations.images import PORT, Images, dockerfile
from tests.simulation.combinations.programs import RELEASE_COMMAND, WORKER_COMMAND, Version
from tests.simulation.combinations.sites import Site

JOB, COMMAND = "job", "command"  # how a project migrates: with a service that exits, or with its release command


def first_options(site: Site) -> str:
    """Return the options of the first `deploy`. A project has them in its file."""
    options = f"--host {site.host} --port {PORT} --database {site.database} --release-command {RELEASE_COMMAND}"
    volume = " --volume /data:64Mi --storage-class disk" if site.has_volume else ""
    return "" if site.project else options + volume


def deploy_command(images: Images, site: Site, version: Version) -> str:
    """Publish the version, and return the command that deploys it without a build."""
    image = images.publish(version)
    source = images.check_out(version, source_files(site, version, image)) if site.project else f"--image {image}"
    return f"deploy {source} --name {site.app} -n {site.namespace}"


def source_files(site: Site, version: Version, image: str = "") -> dict[str, str]:
    """Return the files of the repository, by name. Without an ``image``, it is built."""
    files = {} if image else {"Dockerfile": dockerfile(version)}
    return files | ({"compose.yaml": compose_file(site, image)} if site.project else {})


def compose_file(site: Site, image: str, **main_keys: object) -> str:
    """The worker is updated first and runs with every version, so an undo must also take back a healthy service."""
    code = {"image": image} if image else {"build": "."}
    worker = code | {"command": [WORKER_COMMAND], "restart": "always"}
    main = code | {"expose": [PORT], "restart": "always", "depends_on": [site.worker], **main_keys}
    database = {"engine": "postgres", "storage_class": "disk"}
    settings = {"hosts": [site.host], "service": site.app, "databases": {site.database: database}}
    project = {"services": {site.app: main, site.worker: worker}, "x-orchestr8": settings}
    if site.has_volume:
        main["volumes"], project["volumes"] = [f"{site.app}-data:/data"], {f"{site.app}-data": {}}
    if site.project == JOB:
        project["services"][job := f"{site.app}-migrate"] = code | {"command": [RELEASE_COMMAND], "restart": "no"}
        worker["depends_on"] = {job: {"condition": "service_completed_successfully"}}
    else:
        settings["release_command"] = RELEASE_COMMAND
    database["services"] = list(project["services"])
    return json.dumps(project)


def application(site: Site, image: str) -> dict[str, Any]:
    spec = {
        "source": {"image": image},
        "hosts": [site.host],
        "port": PORT,
        "databases": {"DATABASE_URL": site.database},
        "releaseCommand": RELEASE_COMMAND,
    }
    if site.has_volume:
        spec["volumes"] = [{"path": "/data", "size": "64Mi", "storageClass": "disk"}]
    return {"apiVersion": "ops.orchestr8.io/v1", "kind": "Application", "metadata": {"name": site.app}, "spec": spec}


def deploy(owner, app, flaw="", migration=""):
    return f"deploy --image {owner.images.publish(owner.images.new_version(app, flaw, migration))} --name {app}"
