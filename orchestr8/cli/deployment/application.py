"""Deploy a single container: check everything, build, write the objects, and wait until they serve."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from orchestr8.api.images.names import InvalidImageName, complete
from orchestr8.api.well_known import ARCHITECTURE_LABEL
from orchestr8.cli.builds.distribution import LOADED_IMAGES
from orchestr8.cli.builds.images import BuildRequest, build_image
from orchestr8.cli.cluster import Cluster
from orchestr8.cli.deployment.deleted_data import choose_data, create_with_data, warn_if_not_restored
from orchestr8.cli.deployment.facts import inspect_image, read_facts
from orchestr8.cli.deployment.reporting import keeping_stdout_for_objects, showing_crash_logs
from orchestr8.cli.deployment.site import HttpsSite
from orchestr8.cli.deployment.waiting import wait_for_new_pods
from orchestr8.cli.deployment.writing import ensure_namespace, read_objects, reference, write_objects
from orchestr8.cli.display import output
from orchestr8.cli.display.wrapping import echo
from orchestr8.cli.failures import NOT_FOUND, Failure
from orchestr8.cli.objects.changes import ChangeSender
from orchestr8.cli.objects.new_objects import create_object
from orchestr8.errors import AlreadyExists, Conflict, Forbidden, Invalid
from orchestr8.manifests.application import APPLICATION_LABEL, Application, Document, check_application
from orchestr8.manifests.application_facts import ApplicationFacts, ImageFacts
from orchestr8.manifests.application_update import (
    CLAIM,
    change_warnings,
    desired_objects,
    ingress_hosts,
    main_container,
    object_names,
)
from orchestr8.manifests.application_variables import new_secrets

_ANY_PORT = 80  # stands in for the image's port until the image is built
_FLAGS = {
    "envFile": "env-file",
    "envSecrets": "env-from",
    "healthPath": "health-path",
    "volume.storageClass": "storage-class",
}


def deploy_application(
    cluster: Cluster,
    sender: ChangeSender,
    app: Application,
    source: BuildRequest | None,
    wait_seconds: float,
    deleted_data: str | None,
) -> None:
    """Deploy the image that ``source`` builds, or else ``app.image``."""
    names, unbuilt = object_names(app.name, app.volume), replace(app, image=app.image or app.name)
    _check_options(replace(unbuilt, port=app.port or _ANY_PORT))
    live = read_objects(cluster, names)
    _plan(unbuilt, live, (_ANY_PORT,) if source and (app.host or app.health_path) else ())  # fail before a long build
    _require_secrets(cluster, app)
    own = {
        kind: each
        for kind, each in live.items()
        if each["metadata"].get("labels", {}).get(APPLICATION_LABEL) == app.name
    }
    hosts = ingress_hosts(own.get("Ingress"))
    if site := HttpsSite(cluster, app.host or hosts[0]) if app.host or hosts else None:
        site.check(app.name)
    creates_claim = app.volume is not None and CLAIM not in live
    earlier = choose_data(cluster, names[CLAIM], deleted_data, dry_run=sender.is_dry) if creates_claim else None
    if CLAIM in live:
        warn_if_not_restored(cluster, names[CLAIM], deleted_data)
    app = replace(app, is_image_loaded=source is not None or _is_loaded(cluster, app.image))
    ensure_namespace(cluster, sender)
    ports: Sequence[int] = ()
    volumes: Sequence[str] = ()
    image = None
    if source is not None:
        built = build_image(cluster, _for_same_nodes(source, own.get("Deployment")), dry_run=sender.is_dry)
        app, ports, volumes = (
            replace(app, image=built.name, architecture=built.architecture),
            built.ports,
            built.volumes,
        )
        image = ImageFacts(health_check=built.health_check)
    elif not sender.is_dry:
        image = inspect_image(cluster, app, own.get("Deployment"), wait_seconds)
    if earlier is not None:
        claims = [each for each in _plan(app, live, ports) if each["kind"] == CLAIM]
        create_with_data(
            cluster, names[CLAIM], earlier, lambda: write_objects(cluster, sender, names, lambda _: claims)
        )
    before = read_objects(cluster, {"Deployment": app.name}).get("Deployment")
    facts = read_facts(cluster, app, before, image)
    for secret in new_secrets(app, before, facts):
        _create_secret(cluster, sender, secret)
    written = write_objects(cluster, sender, names, lambda current: _plan(app, current, ports, facts))
    deployment = next(each for each in written if each["kind"] == "Deployment")
    _warn_about_data(deployment, own, volumes)
    output.print_warnings(change_warnings(app, deployment, hosts))
    if not sender.is_dry:
        with keeping_stdout_for_objects(sender):
            _wait(cluster, deployment, site, wait_seconds)


def _check_options(app: Application) -> None:
    try:
        check_application(app)
    except Invalid as error:
        field, message = error.causes[0].field.partition("[")[0], error.causes[0].message
        flag = _FLAGS.get(field) or field.partition(".")[0]
        raise Failure(f"--{flag}: {message}", exit_code=2) from error


def _plan(
    app: Application, live: Mapping[str, Document], ports: Sequence[int], facts: ApplicationFacts | None = None
) -> list[Document]:
    try:
        return desired_objects(app, live, ports, facts or ApplicationFacts())
    except AlreadyExists as error:
        raise Conflict(error.message) from error  # the hint for AlreadyExists would suggest overwriting the object
    except Invalid as error:  # everything but the port has been validated
        reason = f"the image exposes several ports ({', '.join(map(str, ports))})" if ports else "the port is unknown"
        raise Failure(reason, "specify the application's HTTP port with --port", exit_code=2) from error


def _require_secrets(cluster: Cluster, app: Application) -> None:
    for name in app.env_secrets:
        with contextlib.suppress(Forbidden):
            if not read_objects(cluster, {"Secret": name}):
                hint = f"orchestr8 create secret generic {name} -n {app.namespace} --from-literal NAME=VALUE"
                with contextlib.suppress(Forbidden):
                    if not read_objects(cluster, {"Namespace": app.namespace}):
                        hint = f"orchestr8 create namespace {app.namespace} && {hint}"
                message = f"--env-from: secret {name} does not exist. Create it, or use --env-file FILE instead"
                raise Failure(message, hint, NOT_FOUND)


def _create_secret(cluster: Cluster, sender: ChangeSender, secret: Document) -> None:
    """Create the Secret, and print it without its values, which would end up in the log of a CI job."""
    if not sender.is_dry:
        create_object(cluster, sender, secret, None)
    shown = {key: value for key, value in secret.items() if key != "data"}
    sender.show(reference(cluster, "Secret", secret["metadata"]["name"]), shown, "created")


def _is_loaded(cluster: Cluster, image: str) -> bool:
    try:
        name = complete(image)
        return any(name in map(complete, each["spec"]["names"]) for each in cluster.api.get(LOADED_IMAGES)["items"])
    except InvalidImageName as error:
        raise Failure(f"--image: {error.message}", exit_code=2) from error
    except Forbidden:
        return image.startswith("localhost/")


def _for_same_nodes(source: BuildRequest, deployment: Document | None) -> BuildRequest:
    """Build for the architecture in use, because a volume ties the pod to its node."""
    selector = deployment["spec"]["template"]["spec"].get("nodeSelector", {}) if deployment else {}
    return dataclasses.replace(source, architecture=selector.get(ARCHITECTURE_LABEL, ""))


def _warn_about_data(deployment: Document, before: Mapping[str, Document], image_volumes: Sequence[str]) -> None:
    mounts = [each["mountPath"].rstrip("/") + "/" for each in main_container(deployment).get("volumeMounts", ())]
    name = "NAME:" if mounts else ""
    warnings = [
        f"the image's VOLUME {path} is emptied at each update. To keep its data, add --volume {name}{path}"
        for path in image_volumes
        if not f"{path}/".startswith(tuple(mounts))
    ]
    if CLAIM in before and not mounts:
        warnings.append(f"the claim {before[CLAIM]['metadata']['name']} is not mounted. To use its data, add --volume")
    spec = deployment["spec"]
    if (
        spec["strategy"]["type"] == "Recreate"
        and spec["template"] != before.get("Deployment", deployment)["spec"]["template"]
    ):
        warnings.append("expect a short outage: the old pod stops first, so that two pods never share a volume")
    output.print_warnings(warnings)


def _wait(cluster: Cluster, deployment: Document, site: HttpsSite | None, wait_seconds: float) -> None:
    name, deadline = deployment["metadata"]["name"], time.monotonic() + wait_seconds
    item = reference(cluster, "Deployment", name)
    cluster.applied.append(item)
    if deployment["spec"]["replicas"] == 0:
        echo(f"{name} has no replicas. To start it: orchestr8 scale deploy/{name} -n {item.namespace} --replicas 1")
        return
    if site is not None:
        site.enable_ingress()
    with showing_crash_logs(cluster, lambda: [cluster.get(item)]):
        wait_for_new_pods(cluster, item, deadline)
    if site is not None:
        site.wait_until_served(name, deadline)
    elif ports := main_container(deployment).get("ports"):
        echo(f"Pods can reach it at {name}.{item.namespace}:{ports[0]['containerPort']}. To serve HTTPS, add --host.")
    else:
        echo("It has no Service. If it listens on a port, add --port.")
