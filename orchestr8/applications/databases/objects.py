"""Generate the objects of a database, and recognize them again."""

from __future__ import annotations

import base64
import copy
import re
import zlib
from collections.abc import Iterable, Mapping
from shlex import quote
from typing import NamedTuple

import msgspec

from orchestr8.api.cluster.drain import DISPOSABLE_VOLUMES
from orchestr8.api.machinery import quantity
from orchestr8.api.storage import backup_policy
from orchestr8.api.validation import syntax
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.api.well_known import AUTO_GROW
from orchestr8.applications.databases.engines import ENGINES, POSTGRES, DatabaseEngine
from orchestr8.applications.objects import DATABASE_URL, Document
from orchestr8.applications.update import CLAIM, check_not_deleted
from orchestr8.errors import Conflict, Invalid

DATABASE_LABEL = "orchestr8.io/database"  # on every generated object; it also selects the server's pod
ENGINE_LABEL = "orchestr8.io/database-engine"
REPLICATED_CLASS = "replicated"
CONTAINER, VOLUME = "database", "data"
OLDEST_POSTGRES = 13
_PASSWORD = "DATABASE_PASSWORD"
_NAME_CHARS = 40  # leaves room for the names of claims and pods
_USER_ID = 999  # of the server's user in each official image
_RETENTION = "last=3,hourly=24,daily=7,weekly=4,monthly=6"
_STARTUP_SECONDS = 3_600  # a restart would only begin the crash recovery again


class DatabaseRequest(msgspec.Struct, frozen=True, kw_only=True, rename="camel", forbid_unknown_fields=True):
    """A database to create. Empty fields mean the defaults, or whatever an existing database has."""

    engine: str
    name: str
    namespace: str = "default"
    version: str = ""
    image: str = ""
    size: str = ""
    storage_class: str = ""


class Database(NamedTuple):
    """An existing database, as its Deployment describes it."""

    name: str
    engine_name: str
    image: str
    claim: str

    @classmethod
    def of(cls, deployment: Document) -> Database | None:
        """Return None if the Deployment is not a database."""
        metadata, spec = deployment["metadata"], deployment["spec"]["template"]["spec"]
        labels = metadata.get("labels") or {}
        images = [each.get("image", "") for each in spec["containers"] if each["name"] == CONTAINER]
        claims = [each.get("persistentVolumeClaim") for each in spec.get("volumes", ()) if each["name"] == VOLUME]
        if labels.get(DATABASE_LABEL) != metadata["name"] or labels.get(ENGINE_LABEL) not in ENGINES:
            return None
        if not images or not any(claims):
            return None
        return cls(metadata["name"], labels[ENGINE_LABEL], images[0], claims[0]["claimName"])

    @property
    def engine(self) -> DatabaseEngine:
        return ENGINES[self.engine_name]


def claim_name(name: str, engine: str, version: str) -> str:
    """The name of a PostgreSQL claim has the major version, so that its backups are never mixed with another's."""
    return f"{name}-{engine}{version if engine == POSTGRES else ''}"


def postgres_version_of(claim: str) -> str:
    """Return the major version in the name of a PostgreSQL claim, or ""."""
    return match[1] if (match := re.search(rf"-{POSTGRES}([1-3][0-9])\Z", claim)) else ""


def check_request(request: DatabaseRequest) -> None:
    """Raise Invalid with one cause for each invalid field."""
    errors = FieldErrors()
    errors.one_of("engine", request.engine, tuple(ENGINES), optional=False)
    is_size = quantity.is_valid(request.size) and quantity.parse(request.size) >= 256 << 20
    problems = {
        "name": syntax.label_1035(request.name)
        or (len(request.name) > _NAME_CHARS and f"must have at most {_NAME_CHARS} characters"),
        "namespace": syntax.label(request.namespace),
        "image": request.image and syntax.word(request.image) and "must be an image name without spaces",
        "size": request.size and not is_size and "must be at least 256Mi, such as 10Gi",
        "storageClass": request.storage_class and syntax.subdomain(request.storage_class),
        "version": request.engine in ENGINES and _version_problem(request),
    }
    fields = msgspec.to_builtins(request)
    for field, problem in problems.items():
        if problem:
            errors.invalid(field, fields[field], str(problem))
    if errors.causes:
        raise Invalid("; ".join(f"{each.field}: {each.message}" for each in errors.causes), errors.causes)


def object_names(request: DatabaseRequest, deployment: Document | None) -> dict[str, str]:
    """Return the name of each of the database's objects, by kind."""
    existing = Database.of(deployment) if deployment else None
    claim = existing.claim if existing else claim_name(request.name, request.engine, _version(request))
    return {CLAIM: claim} | dict.fromkeys(("Secret", "NetworkPolicy", "Service", "Deployment"), request.name)


def database_objects(request: DatabaseRequest, live: Mapping[str, Document], password: str) -> list[Document]:
    """Return the objects, given the existing ones by kind. Those stay as they are, except that the claim can grow.

    Raises Conflict if they contradict the request.
    """
    for each in live.values():
        _check_existing(request, each)
    engine, claim = ENGINES[request.engine], object_names(request, live.get("Deployment"))[CLAIM]
    if "Deployment" in live and CLAIM not in live:
        raise Conflict(
            f"the claim of database {request.name} was deleted. To bring it back with its data: `orchestr8 revert "
            f"pvc/{quote(claim)} -n {request.namespace}`. To start empty, delete the database first"
        )
    selector, port = {DATABASE_LABEL: request.name}, {"port": engine.port}
    # The host has no namespace, so that the applications in a copy of the namespace use the copy of the database.
    values = {DATABASE_URL: engine.url.format(password, request.name), _PASSWORD: password}
    policy = {"podSelector": {"matchLabels": selector}, "ingress": [{"from": [{"podSelector": {}}], "ports": [port]}]}
    objects = [
        _object(request, "v1", "Secret", data={k: base64.b64encode(v.encode()).decode() for k, v in values.items()}),
        _claim(request, claim),
        _object(request, "networking.k8s.io/v1", "NetworkPolicy", spec=policy),
        _object(request, "v1", "Service", spec={"selector": selector, "ports": [{"name": request.engine} | port]}),
        _object(request, "apps/v1", "Deployment", spec=_deployment_spec(request, claim)),
    ]
    kept = copy.deepcopy(dict(live))
    if request.size and CLAIM in kept:
        kept[CLAIM]["spec"]["resources"]["requests"]["storage"] = request.size
    return [kept.get(each["kind"], each) for each in objects]


def check_no_claim(name: str, claims: Iterable[Document]) -> None:
    """Raise Conflict if the name has a claim, because an empty database must not take the place of its data."""
    for each in (claim["metadata"] for claim in claims):
        raise Conflict(
            f"the claim {each['name']} has the data of an earlier database {name}: choose that "
            f"database's engine and version, or run `orchestr8 database delete {quote(name)} -n {each['namespace']}`"
        )


def older_postgres_claims(name: str, claim: str) -> dict[int, str]:
    """Return the claim's name in each older version, newest first, if it is that of the default PostgreSQL."""
    default = ENGINES[POSTGRES].version
    versions = range(int(default) - 1, OLDEST_POSTGRES - 1, -1) if claim == claim_name(name, POSTGRES, default) else ()
    return {each: claim_name(name, POSTGRES, str(each)) for each in versions}


def restricted_pod_spec() -> Document:
    """Return the fields of a pod that the Pod Security level `restricted` accepts, without its containers."""
    security = {
        **dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), _USER_ID),
        "runAsNonRoot": True,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    return {
        "os": {"name": "linux"},  # required by stopSignal
        "securityContext": security,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
    }


def script_container(engine: DatabaseEngine, name: str, image: str, script: str, volume: str = VOLUME) -> Document:
    """Return a container that runs a script with ``volume`` at /data."""
    return {
        "name": name,
        "image": image,
        "command": ["sh", "-ec", script],
        "env": [{"name": variable, "value": value} for variable, value in engine.env],
        "volumeMounts": [{"name": volume, "mountPath": "/data"}],
        "resources": {"requests": {"cpu": "50m", "memory": "128Mi"}},
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "lifecycle": {"stopSignal": engine.stop_signal},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }


def claim_volume(name: str, claim: str) -> Document:
    return {"name": name, "persistentVolumeClaim": {"claimName": claim}}


def server_container(deployment: Document) -> Document:
    return next(each for each in deployment["spec"]["template"]["spec"]["containers"] if each["name"] == CONTAINER)


def _version(request: DatabaseRequest) -> str:
    """Return the requested version, or else the first number in the image's tag, or "" if it has none."""
    if request.version or not request.image:
        return request.version or ENGINES[request.engine].version
    tag = request.image.partition("@")[0].rpartition("/")[2].partition(":")[2]
    return next(iter(re.findall(r"[0-9]+", tag)), "")


def _version_problem(request: DatabaseRequest) -> str:
    default = ENGINES[request.engine].version
    if request.engine != POSTGRES:
        is_valid = re.fullmatch(r"([0-9]{1,3}(\.[0-9]{1,3}){0,2})?", request.version)
        return "" if is_valid else f"must be a version such as {default}"
    if re.fullmatch(r"[1-9][0-9]", _version(request)) and int(_version(request)) >= OLDEST_POSTGRES:
        return ""
    subject = "the image's major version" if request.image else "a major version"
    return f"must be {subject}, such as {default}; the oldest is {OLDEST_POSTGRES}"


def _check_existing(request: DatabaseRequest, live: Document) -> None:
    name, labels, where = live["metadata"]["name"], live["metadata"].get("labels") or {}, f"-n {request.namespace}"
    existing = Database.of(live) if live["kind"] == "Deployment" else None
    is_own = (labels.get(DATABASE_LABEL), labels.get(ENGINE_LABEL)) == (request.name, request.engine)
    if not is_own or (live["kind"] == "Deployment" and existing is None):
        raise Conflict(
            f"{live['kind']} {name} already exists and does not belong to a {ENGINES[request.engine].title} database: "
            "choose another name or namespace"
        )
    check_not_deleted(live)
    if live["kind"] == CLAIM and request.storage_class not in ("", live["spec"].get("storageClassName")):
        command = f"volume move {name} {where} --class {request.storage_class} --stop-pods"
        command = f"volume protect {name} {where}" if request.storage_class == REPLICATED_CLASS else command
        raise Conflict(f"database {request.name} exists with another storage class. To change it: orchestr8 {command}")
    if existing is None or not (request.version or request.image):
        return
    is_same_claim = existing.claim == claim_name(request.name, request.engine, _version(request))
    # Release 0.2 added the distribution to the tags of MariaDB and Valkey.
    images = [_image(request) + suffix for suffix in (("",) if request.image else ("", "-noble", "-trixie"))]
    is_same_image = existing.image in images or existing.image.partition("@")[0] in images  # an update adds a digest
    if not is_same_claim or (not is_same_image and (request.image or request.engine != POSTGRES)):
        command = f"set image deploy/{quote(name)} {where} {CONTAINER}={quote(_image(request))}"
        command = command if is_same_claim else f"database upgrade {name} {where} --to {_version(request)}"
        raise Conflict(f"database {name} exists and runs {existing.image}. To change that: orchestr8 {command}")


def _image(request: DatabaseRequest) -> str:
    return request.image or ENGINES[request.engine].image.format(_version(request))


def _object(request: DatabaseRequest, api_version: str, kind: str, **fields: Document) -> Document:
    labels = {DATABASE_LABEL: request.name, ENGINE_LABEL: request.engine}
    metadata = {"name": request.name, "namespace": request.namespace, "labels": labels}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def _claim(request: DatabaseRequest, name: str) -> Document:
    spec = {"accessModes": ["ReadWriteOncePod"], "resources": {"requests": {"storage": request.size or "1Gi"}}}
    minute = zlib.crc32(f"{request.namespace}/{request.name}".encode()) % 60  # spreads the load on the target
    annotations = {backup_policy.SCHEDULE: f"{minute} * * * *", backup_policy.RETENTION: _RETENTION, AUTO_GROW: "true"}
    claim = _object(request, "v1", CLAIM, spec=spec)
    if request.storage_class:
        claim["spec"]["storageClassName"] = request.storage_class
    claim["metadata"] |= {"name": name, "annotations": annotations}
    return claim


def _deployment_spec(request: DatabaseRequest, claim: str) -> Document:
    engine = ENGINES[request.engine]
    container = script_container(engine, CONTAINER, _image(request), engine.start)
    container["env"].append(
        {"name": _PASSWORD, "valueFrom": {"secretKeyRef": {"name": request.name, "key": _PASSWORD}}}
    )
    container["ports"] = [{"name": request.engine, "containerPort": engine.port}]
    for field, period, failures in (("startupProbe", 1, _STARTUP_SECONDS), ("readinessProbe", 10, 3)):
        timing = {"timeoutSeconds": 5, "periodSeconds": period, "failureThreshold": failures}
        container[field] = {"exec": {"command": list(engine.probe)}, **timing}
    volumes = [claim_volume(VOLUME, claim)]
    metadata = {"labels": {DATABASE_LABEL: request.name}}
    if request.engine == POSTGRES:  # parallel queries need more shared memory than the default of 64 MiB
        volumes.append({"name": "shm", "emptyDir": {"medium": "Memory"}})
        container["volumeMounts"].append({"name": "shm", "mountPath": "/dev/shm"})
        metadata["annotations"] = {DISPOSABLE_VOLUMES: "shm"}  # or it would stop every drain and maintenance window
    pod = restricted_pod_spec() | {"containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 60}
    return {
        "selector": {"matchLabels": {DATABASE_LABEL: request.name}},
        "strategy": {"type": "Recreate"},
        "template": {"metadata": metadata, "spec": pod},
    }
