"""Generate the objects of a single-container application, for `deploy`, `expose --host` and the dashboard. Pure."""

from __future__ import annotations

import copy
import posixpath
import re
from collections import Counter
from collections.abc import Iterable
from typing import Any

import msgspec

from orchestr8.api.application import ApplicationSource, ScheduledCommand, WorkerSpec
from orchestr8.api.machinery import quantity
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import ARCHITECTURE_LABEL, FILL_FROM_IMAGE
from orchestr8.api.workloads.sleep import sleep_seconds
from orchestr8.applications.dollars import escape_dollars
from orchestr8.errors import AlreadyExists, Invalid

Document = dict[str, Any]

APPLICATION_LABEL = "orchestr8.io/application"  # on every generated object; it also selects the pods
INGRESS_CLASS = "orchestr8"
REDIRECT_TO_HTTPS = "ingress.orchestr8.io/redirect-to-https"  # Ingress annotation, enabled by "true"
REDIRECT_HOSTS = "ingress.orchestr8.io/redirect-hosts"  # Ingress annotation: hosts that redirect to the first other one
USE_CLUSTER_CA = "ingress.orchestr8.io/cluster-ca"  # Ingress annotation, enabled by "true"
HTTP_ONLY = "ingress.orchestr8.io/http-only"  # Ingress annotation, enabled by "true"
LITERAL_PATHS = "ingress.orchestr8.io/literal-paths"  # Ingress annotation, enabled by "true"
STRIP_PREFIX = "ingress.orchestr8.io/strip-prefix"  # Ingress annotation: the text to remove from the start of a path
REUSE_CONNECTIONS = "ingress.orchestr8.io/reuse-connections"  # Ingress annotation, disabled by "false"
ROLLING_UPDATE: Document = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}}
PORT_NAME = "main"
VOLUME_NAME = "data"
DATABASE_URL = "DATABASE_URL"  # the key in the Secret of a database
_DEFAULT_VOLUME_SIZE = "1Gi"
HOSTS_MAX = 50
_EPHEMERAL_PATHS_MAX = 50
REHEARSE = "orchestr8.io/rehearse"
REHEARSE_PATHS = "orchestr8.io/rehearse-paths"
REHEARSED_PATHS_MAX = 50
CALLS, CALLS_MAX = "orchestr8.io/calls", 50  # on an application's workloads: KIND/NAME, separated by spaces
CALLED_KINDS = {
    **{each: each for each in ("app", "database", "deployment", "statefulset", "daemonset")},
    "application": "app",
    "deploy": "deployment",
    "sts": "statefulset",
    "ds": "daemonset",
}
COPY_HOST, COPY_URL = "ORCHESTR8_COPY_HOST", "ORCHESTR8_COPY_URL"  # variables that only the pods of a copy have
PROCFILE_PREFIX = "PROCFILE_"  # starts the variables that hold the commands of a Procfile
PAGE_PATH = re.compile(r"/[!-~]{0,499}")
STARTUP_SECONDS = 600
UNPROBED_SECONDS = 2  # without a probe, a container that crashes at its start is ready for a moment


class ApplicationVolume(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """A persistent volume that is mounted at ``path``. Empty fields mean 1Gi and a class that the cluster chooses.

    Without a ``name``, this is the volume "data", which must not be mounted elsewhere. With one, it may be moved.
    """

    path: str
    name: str = ""
    size: str = ""
    storage_class: str = ""


class ApplicationOrigin(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An absolute ``directory``, and a ``repository``: a git remote with the path in it, or an image without a tag.

    ``dockerfile`` is empty for the default one. ``source`` is what the Application shows.
    """

    directory: str = ""
    repository: str = ""
    dockerfile: str = ""
    source: ApplicationSource | None = None


class SpecEdit(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    """The changes of an edited Application for which `deploy` has no option.

    ``cleared`` names emptied fields. ``public_env`` has the new variables of the spec, and is None unless a user
    has edited the spec.
    """

    keeps_image: bool = False
    cleared: tuple[str, ...] = ()
    public_env: dict[str, str] | None = None
    removed_env: tuple[str, ...] = ()
    removed_secrets: tuple[str, ...] = ()
    volumes: tuple[ApplicationVolume, ...] = ()
    unmounted: tuple[str, ...] = ()
    workers: tuple[WorkerSpec, ...] = ()
    cron_jobs: tuple[ScheduledCommand, ...] = ()
    removed_objects: tuple[tuple[str, str], ...] = ()


class DeployOptions(
    msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    """An application. It gets a Service if it has a ``port``, and an Ingress if it also has a ``host``.

    hosts.py describes the other host names. Defaults are omitted because a 0.3.0 master rejects unknown fields.

    A pod is ready when ``health_path`` responds successfully, or else when the image's HEALTHCHECK passes, or else
    when its port accepts connections.

    The values of ``env`` are kept in a Secret, unless they come from the Application's spec or a Procfile.
    ``env_secrets`` names Secrets whose keys all become variables. The application also has a Secret of its own:
    ``env_file`` replaces all of its variables, and ``secret_env`` sets some. ``unset_env`` removes variables.
    ``env_file_paths`` are remembered, and ``is_env_file_implied`` means that the client has read those files again.
    For a Compose project, the paths are those of all its env files and secrets, and only keep them out of later builds.
    ``databases`` maps variables to the databases whose URLs they get.

    Each VOLUME of the image gets a volume, except at the ``ephemeral_paths``. None keeps the earlier ones.

    ``origin`` is the source of the code. It is checked against the earlier one if ``is_name_implied``.
    """

    name: str
    image: str
    namespace: str = "default"
    port: int | None = None
    host: str = ""
    other_hosts: tuple[str, ...] = ()
    redirected_hosts: tuple[str, ...] = ()
    removed_hosts: tuple[str, ...] = ()
    env: dict[str, str] = {}
    env_secrets: tuple[str, ...] = ()
    env_file: dict[str, str] | None = None
    env_file_paths: tuple[str, ...] = ()
    is_env_file_implied: bool = False
    secret_env: dict[str, str] = {}
    unset_env: tuple[str, ...] = ()
    databases: dict[str, str] = {}
    volume: ApplicationVolume | None = None
    ephemeral_paths: tuple[str, ...] | None = None
    replicas: int | None = None
    memory: str | None = None  # the limit of each pod; None keeps the earlier one and "" removes it, as for the CPU
    cpu: str | None = None
    health_path: str = ""
    rehearse: bool | None = None  # None keeps the earlier choice, as it does for the paths
    rehearse_paths: tuple[str, ...] | None = None
    calls: tuple[str, ...] | None = None  # the neighbours that its copies include; None keeps the earlier ones
    sleep_after: str | None = None  # None keeps the earlier time, and "" removes it
    is_image_loaded: bool = False  # the cluster has the image, and no registry may have it
    architecture: str = ""  # of an image that runs on only one
    origin: ApplicationOrigin | None = None
    is_name_implied: bool = False  # the name is that of a directory or image, which other applications may share
    edit: SpecEdit | None = None

    @property
    def removes_site(self) -> bool:
        return self.edit is not None and ("Ingress", self.name) in self.edit.removed_objects

    @property
    def hidden_env(self) -> dict[str, str]:
        """Return the variables of ``env`` whose values viewers must not see."""
        public = (self.edit and self.edit.public_env) or {}
        return {
            name: text
            for name, text in self.env.items()
            if text and public.get(name) != text and not name.startswith(PROCFILE_PREFIX)
        }


def application_objects(app: DeployOptions) -> list[Document]:
    """Return the application's objects in the order in which to create them. Raises Invalid."""
    check_application(app)
    objects = [_claim(app, app.volume)] if app.volume else []
    objects.append(_deployment(app))
    if app.port is not None:
        # With a named target port, old and new pods can listen on different ports during an update.
        ports = [{"name": PORT_NAME, "port": app.port, "targetPort": PORT_NAME}]
        objects.append(_object("v1", "Service", app, {"selector": _labels(app), "ports": ports}))
    if app.host:
        objects.append(https_ingress(app.name, app.namespace, app.host, PORT_NAME, _labels(app)))
    return objects


def check_application(app: DeployOptions) -> None:
    """Raise Invalid with one cause for each invalid field, such as ``port``, ``env[NAME]`` or ``volume.path``."""
    checks: list[tuple[str, object, str]] = [
        ("name", app.name, syntax.label_1035(app.name)),
        ("namespace", app.namespace, syntax.label(app.namespace)),
        ("image", app.image, syntax.word(app.image) and "must be an image name without spaces, such as nginx:1.27"),
        ("port", app.port, "" if app.port is None else syntax.port(app.port)),
        *_host_checks(app),
        ("memory", app.memory, _limit_problem(app.memory, "6Mi", "1Pi", "512Mi or 2Gi")),
        ("cpu", app.cpu, _limit_problem(app.cpu, "0.01", "1000", "0.5 or 2")),
        *((f"env[{name}]", name, variable_problem(name, value)) for name, value in app.env.items()),
        *(
            (f"{field}[{name}]", name, syntax.data_key(name) or variable_problem(name, value))
            for field, values in (("envFile", app.env_file or {}), ("secretEnv", app.secret_env))
            for name, value in values.items()
        ),
        *(("envSecrets", name, syntax.subdomain(name)) for name in app.env_secrets),
        *(("databases", name, syntax.label_1035(name)) for name in app.databases.values()),
        *(("databases", name, variable_problem(name, "")) for name in app.databases),
        *(("databases", name, "this variable is also set directly") for name in app.databases.keys() & app.env.keys()),
    ]
    if app.health_path and (syntax.word(app.health_path) or not app.health_path.startswith("/")):
        checks.append(("healthPath", app.health_path, "must be a URL path, such as /health"))
    if len(paths := app.rehearse_paths or ()) > REHEARSED_PATHS_MAX:
        checks.append(("rehearsePaths", len(paths), f"must have at most {REHEARSED_PATHS_MAX} paths"))
    for path in (each for each in paths if not PAGE_PATH.fullmatch(each)):
        checks.append(("rehearsePaths", path, "must be a percent-encoded URL path, such as /search?q=green%20tea"))
    if len(calls := app.calls or ()) > CALLS_MAX:
        checks.append(("calls", len(calls), f"must have at most {CALLS_MAX} names"))
    checks += (("calls", each, _call_problem(each)) for each in calls)
    checks.append(("sleepAfter", app.sleep_after, _sleep_problem(app.sleep_after)))
    if len(ephemeral := app.ephemeral_paths or ()) > _EPHEMERAL_PATHS_MAX:
        checks.append(("ephemeralPaths", len(ephemeral), f"must have at most {_EPHEMERAL_PATHS_MAX} paths"))
    checks += (("ephemeralPaths", each, _path_problem(each)) for each in ephemeral)
    if volume := app.volume:
        checks.append(("volume.path", volume.path, _path_problem(volume.path)))
        if posixpath.normpath(volume.path) in map(posixpath.normpath, ephemeral):
            checks.append(("ephemeralPaths", volume.path, "this path also has a volume: remove one of the two"))
        if volume.name:
            checks.append(("volume.name", volume.name, syntax.label(volume.name)))
        if volume.size and not (quantity.is_valid(volume.size) and quantity.parse(volume.size) >= 10**6):
            checks.append(("volume.size", volume.size, "must be a size with a unit, such as 500Mi or 10Gi"))
        if volume.storage_class:
            checks.append(("volume.storageClass", volume.storage_class, syntax.subdomain(volume.storage_class)))
        if (app.replicas or 1) > 1:
            checks.append(("replicas", app.replicas, "must be 1, because only one pod can use the volume"))
    errors = FieldErrors()
    for field, value, problem in checks:
        if problem:
            errors.invalid(field, value, problem)
    errors.at_least("replicas", app.replicas, 0)
    if app.port is None and (app.host or app.health_path):
        errors.required("port", "the port on which the application listens")
    if errors.causes:
        raise Invalid("; ".join(f"{each.field}: {each.message}" for each in errors.causes), errors.causes)


def _limit_problem(amount: str | None, least: str, most: str, example: str) -> str:
    parse = quantity.parse
    is_valid = not amount or (quantity.is_valid(amount) and parse(least) <= parse(amount) <= parse(most))
    return "" if is_valid else f"must be between {least} and {most}, such as {example}"


def _sleep_problem(text: str | None) -> str:
    try:
        sleep_seconds(text or "0")
    except ValueError as error:
        return str(error)
    return ""


def _call_problem(call: str) -> str:
    kind, _, name = call.partition("/")
    is_valid = kind in CALLED_KINDS and not syntax.subdomain(name)
    return "" if is_valid else "must be app/NAME, database/NAME, deploy/NAME, sts/NAME or ds/NAME"


def _path_problem(path: str) -> str:
    is_valid = re.fullmatch(r"/[^:\x00-\x1f]{1,4095}", path) and posixpath.normpath(path).strip("/")
    return "" if is_valid else "must be an absolute path in the container, such as /data"


def _host_checks(app: DeployOptions) -> list[tuple[str, object, str]]:
    served = (*filter(None, [app.host]), *app.other_hosts)
    hosts = (*served, *app.redirected_hosts, *app.removed_hosts)
    if hosts[HOSTS_MAX:]:
        return [("host", len(hosts), f"at most {HOSTS_MAX} host names can be changed at once")]
    if host := repeated_host(served, app.redirected_hosts, app.removed_hosts):
        return [("host", host, "can be either served, redirected or removed")]
    return [("host", each, host_problem(each)) for each in hosts]


def check_ownership(name: str, existing: Document) -> None:
    """Raise AlreadyExists unless an existing object was generated for the application ``name``."""
    metadata = existing["metadata"]
    if (metadata.get("labels") or {}).get(APPLICATION_LABEL) != name:
        raise AlreadyExists(
            f"{existing['kind']} {metadata['name']} already exists and does not belong to this application: "
            "choose another name or namespace"
        )


def normalize_host(host: str) -> str:
    """Normalizing twice changes nothing more, so a check of the result cannot hide a second trailing dot."""
    return re.sub(r"(?<=\w)\.\Z", "", host.strip().lower())


def split_hosts(text: str) -> list[str]:
    return [normalize_host(each) for each in text.replace(",", " ").split()]


def repeated_host(*groups: Iterable[str]) -> str:
    """Return a host name that is in more than one of the groups, or ""."""
    counts = Counter(host for each in groups for host in set(map(normalize_host, each)))
    return min((host for host, count in counts.items() if count > 1), default="")


def host_problem(host: str) -> str:
    """Return why a certificate cannot be issued for a host name, or "" if it can."""
    host = normalize_host(host)
    if not syntax.address(host):
        return "must be a DNS name, not an IP address"
    if not host.isascii():
        return "must be written in ASCII, with the Punycode form (xn--...) that your domain's registrar shows"
    if syntax.subdomain(host) or any(map(syntax.label, host.split("."))):
        return "must be an ASCII host name such as shop.example.org, without a scheme, port, path or wildcard"
    return ""


def https_ingress(service: str, namespace: str, host: str, port: int | str, labels: dict[str, str]) -> Document:
    """Return an Ingress that serves a Service's port over HTTPS, with an automatic certificate."""
    host = normalize_host(host)
    backend = {"service": {"name": service, "port": {"number" if isinstance(port, int) else "name": port}}}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {
            "name": service,
            "namespace": namespace,
            "labels": labels,
            # A reused connection would keep sending requests to an old pod until that pod exits.
            "annotations": {REDIRECT_TO_HTTPS: "true", USE_CLUSTER_CA: "true", REUSE_CONNECTIONS: "false"},
        },
        "spec": {
            "ingressClassName": INGRESS_CLASS,
            "rules": [{"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}],
            "tls": [{"hosts": [host], "secretName": f"{service}-tls"}],
        },
    }


def variable_problem(name: str, value: str) -> str:
    if syntax.word(name) or "=" in name:
        return "a variable's name must be printable ASCII without spaces or '='"
    return "a variable's value must not contain a NUL character" if "\0" in value else ""


def _labels(app: DeployOptions) -> dict[str, str]:
    return {APPLICATION_LABEL: app.name}


def _object(api_version: str, kind: str, app: DeployOptions, spec: Document, name: str = "") -> Document:
    metadata = {"name": name or app.name, "namespace": app.namespace, "labels": _labels(app)}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}


def volume_name(volume: ApplicationVolume | None) -> str:
    return (volume and volume.name) or VOLUME_NAME


def claim_name(application: str, volume: ApplicationVolume | None = None) -> str:
    return f"{application}-{volume_name(volume)}"


def main_container(deployment: Document) -> Document:
    containers, name = deployment["spec"]["template"]["spec"]["containers"], deployment["metadata"]["name"]
    container: Document = next((each for each in containers if each["name"] == name), containers[0])
    return container


def annotations_of(document: Document) -> Document:
    """Return the annotations of an object or pod template."""
    return document.get("metadata", {}).get("annotations") or {}


def set_annotation(document: Document, name: str, value: str) -> None:
    """Set an annotation of an object or pod template, or remove it if ``value`` is empty."""
    annotations = {key: each for key, each in (annotations_of(document) | {name: value}).items() if each or key != name}
    document.setdefault("metadata", {}).pop("annotations", None)
    if annotations:
        document["metadata"]["annotations"] = annotations


def _claim(app: DeployOptions, volume: ApplicationVolume) -> Document:
    # ReadWriteOnce would allow a second writer on the same node, after scaling up or while a deleted pod terminates.
    spec: Document = {
        "accessModes": ["ReadWriteOncePod"],
        "resources": {"requests": {"storage": volume.size or _DEFAULT_VOLUME_SIZE}},
    }
    claim = _object("v1", "PersistentVolumeClaim", app, spec, claim_name(app.name, volume))
    if volume.storage_class:
        spec["storageClassName"] = volume.storage_class
    return claim


def _deployment(app: DeployOptions) -> Document:
    """Return the Deployment. It needs no preStop hook, because nodes drain a terminating pod before they signal it."""
    metadata: Document = {"labels": _labels(app)}
    # Service links would set variables such as SHOP_PORT, which applications mistake for their own settings.
    pod: Document = {"containers": [_container(app)], "enableServiceLinks": False}
    if app.architecture:
        pod["nodeSelector"] = {ARCHITECTURE_LABEL: app.architecture}
    strategy = ROLLING_UPDATE
    if app.volume:
        strategy = {"type": "Recreate"}  # the old pod must release the volume first
        metadata["annotations"] = {FILL_FROM_IMAGE: volume_name(app.volume)}
        claim = {"claimName": claim_name(app.name, app.volume)}
        pod["volumes"] = [{"name": volume_name(app.volume), "persistentVolumeClaim": claim}]
    spec = {
        **({} if app.replicas is None else {"replicas": app.replicas}),
        **({"minReadySeconds": UNPROBED_SECONDS} if app.port is None else {}),
        "selector": {"matchLabels": _labels(app)},
        "strategy": strategy,
        "template": {"metadata": metadata, "spec": pod},
    }
    return _object("apps/v1", "Deployment", app, spec)


def _container(app: DeployOptions) -> Document:
    container: Document = {"name": app.name, "image": app.image}
    if app.is_image_loaded:
        container["imagePullPolicy"] = "IfNotPresent"  # the tag `latest` would default to Always
    if app.env:
        container["env"] = [{"name": name, "value": escape_dollars(text)} for name, text in app.env.items()]
    for variable, database in app.databases.items():
        source = {"secretKeyRef": {"name": database, "key": DATABASE_URL}}
        container.setdefault("env", []).append({"name": variable, "valueFrom": source})
    if app.env_secrets:
        container["envFrom"] = [{"secretRef": {"name": name}} for name in app.env_secrets]
    if app.port is not None:
        container["ports"] = [{"name": PORT_NAME, "containerPort": app.port}]
        container |= readiness_probes(PORT_NAME, app.health_path)
    if app.volume:
        container["volumeMounts"] = [{"name": volume_name(app.volume), "mountPath": app.volume.path}]
    return container


def readiness_probes(port: int | str, path: str = "") -> Document:
    """Return a container's probes. The frequent startup probe speeds up a rollout, and stops afterwards."""
    handler = {"httpGet": {"path": path, "port": port}} if path else {"tcpSocket": {"port": port}}
    return {
        "startupProbe": {**handler, "timeoutSeconds": 5, "periodSeconds": 1, "failureThreshold": STARTUP_SECONDS},
        "readinessProbe": {**copy.deepcopy(handler), "timeoutSeconds": 5, "periodSeconds": 5},
    }
