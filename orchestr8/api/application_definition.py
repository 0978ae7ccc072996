"""The CustomResourceDefinition of Application. Its schema derives from the types in application.py."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import inspect

from orchestr8.api.application import DEFINITION, KIND, PLURAL, ApplicationSpec, ApplicationStatus
from orchestr8.api.custom.definition import CustomResourceDefinition
from orchestr8.api.operation import GROUP

_DESCRIPTIONS = {
    "spec": "What to run. An edit starts a release, and changes to the generated objects appear here.",
    "spec.source": "One of image, git and upload.",
    "spec.source.image": "An image, such as nginx:1.27.",
    "spec.source.git": "A branch whose commits are built and released.",
    "spec.source.git.secret": "The Secret with git's credentials.",
    "spec.source.upload": "The directory that `orchestr8 deploy` has uploaded. Only that command sets it.",
    "spec.source.upload.pasted": "The Secret with a Compose file that was pasted into the dashboard.",
    "spec.source.build": "How to build the image.",
    "spec.source.build.argsSecret": "A Secret whose keys are the build arguments.",
    "spec.source.build.secrets": "Build secrets. For a branch, write id=NAME,secret=SECRET,key=KEY.",
    "spec.source.compose.allow": "What a pushed Compose file may also use, such as secret/mail or port/8080.",
    "spec.source.compose": "The files and profiles of a Compose project, and the service behind its host names.",
    "spec.hosts": "Host names to serve over HTTPS. The first is the main one.",
    "spec.redirects": "Host names that redirect to the main one.",
    "spec.port": "The HTTP port. A built image may declare it with EXPOSE.",
    "spec.healthPath": "A path that responds successfully once a pod is ready.",
    "spec.replicas": "The number of pods. The default is 1, unless an autoscaler sets it.",
    "spec.memory": "The most memory that each pod, worker and cron job may use, such as 512Mi.",
    "spec.cpu": 'The most cores that each pod, worker and cron job may use, as a string such as "2" or 500m.',
    "spec.env": "Variables. Every viewer can read them, so keep secrets in envFrom.",
    "spec.envFrom": "Secrets whose keys become variables.",
    "spec.volumes": "Persistent volumes, including one for each VOLUME of the image. Removing one keeps its claim.",
    "spec.ephemeralPaths": "VOLUME paths of the image that get no claim. Their files are lost with each container.",
    "spec.databases": "For each variable, the existing database whose URL it gets.",
    "spec.workers": "Deployments that run another command with the same image and variables.",
    "spec.cronJobs": "CronJobs with the same image and variables.",
    "spec.releaseCommand": "A command, such as a migration, that must succeed before new pods start.",
    "spec.rehearse": "Whether each release is first tried in a copy of the application, with its data.",
    "spec.rehearsePaths": "Pages that a rehearsal requests, besides the health path and recently visited ones.",
    "spec.calls": "Neighbours that previews and rehearsals copy too, such as app/api, database/db or sts/kafka.",
    "spec.sleepAfter": "The idle time, such as 15m, after which it stops until the next request. 0 keeps even its "
    "previews awake.",
    "spec.updates": "How often to poll the images' tags, how long a new digest waits, and how long to watch a release.",
    "spec.previews": "Patterns for the branches that get a copy of the application, and the most copies to keep.",
    "spec.deletedData": "What to do if a new volume has earlier data: refuse (the default), restore or ignore.",
    "spec.attempt": "Change this number to try a failed edit again.",
    "status": "What runs now. Only the masters write it.",
    "status.health": "Healthy, Sleeping, Releasing, Starting, Degraded, Down or Stopped. The message gives the cause.",
    "status.reason": "The cause of the health in one word, such as SiteDown or DatabaseMissing.",
    "status.since": "When that reason began.",
    "status.remedy": "The next step, if the application has a problem.",
    "status.conditions": "Ready is true while the present spec is released and the application is healthy or asleep.",
    "status.siteFailures": "The sites whose checks or real requests fail.",
    "status.version": "The commit or image that runs.",
    "status.currentRelease": "The latest release. If an edit has started it, it has that edit's generation.",
    "status.lastGoodRelease": "The latest release that has succeeded.",
    "status.lastGoodRelease.isRolledBack": "Whether a workload has since gone back to an earlier image.",
    "status.hiddenVariables": "The names of the variables from `deploy -e`, whose values are in Secrets.",
    "status.update": "The tags whose new digest is waiting for its release.",
    "status.lastBackup": "The oldest of the claims' newest backups. It is missing if data lacks a backup, unless "
    "that data is excluded or temporary.",
    "status.data": "One of: no data, backed up, partly backed up, not backed up.",
    "status.atRisk": "What the loss of its nodes would cost now: the writes of a period such as <5m, whole volumes, "
    "everything, or unknown.",
    "status.unprotected": "The data that no backup holds, with the reasons.",
}
_COLUMNS = {
    "URL": "urls[0]",
    "Version": "version",
    "Health": "health",
    "Data": "data",
    "At Risk": "atRisk",
    "Update": "update",
}


def application_definition() -> CustomResourceDefinition:
    parts = {"spec": ApplicationSpec, "status": ApplicationStatus}
    schema = {
        "type": "object",
        "description": "An Application holds every option of `orchestr8 deploy`.",
        "required": ["spec"],
        "properties": {name: _schema(name, inspect.type_info(cls)) for name, cls in parts.items()},
    }
    columns = [
        *({"name": name, "type": "string", "jsonPath": f".status.{path}"} for name, path in _COLUMNS.items()),
        {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
        {"name": "Message", "type": "string", "jsonPath": ".status.message", "priority": 1},
    ]
    version = {"name": "v1", "served": True, "storage": True, "subresources": {"status": {}}}
    version |= {"schema": {"openAPIV3Schema": schema}, "additionalPrinterColumns": columns}
    names = {"kind": KIND, "plural": PLURAL, "shortNames": ["app", "apps"]}
    spec = {"group": GROUP, "scope": "Namespaced", "names": names, "versions": [version]}
    return msgspec.convert({"metadata": {"name": DEFINITION}, "spec": spec}, CustomResourceDefinition)


def _schema(path: str, info: inspect.Type) -> dict[str, Any]:
    schema: dict[str, Any]
    match info:
        case inspect.UnionType():
            return _schema(path, next(each for each in info.types if not isinstance(each, inspect.NoneType)))
        case inspect.StructType():
            fields = {each.encode_name: _schema(f"{path}.{each.encode_name}", each.type) for each in info.fields}
            required = [each.encode_name for each in info.fields if each.required]
            schema = {"type": "object", "properties": fields, **({"required": required} if required else {})}
        case inspect.VarTupleType():
            schema = {"type": "array", "items": _schema(f"{path}[]", info.item_type)}
        case inspect.DictType():
            schema = {"type": "object", "additionalProperties": {"type": "string"}}
        case _:
            schema = {"type": {inspect.IntType: "integer", inspect.BoolType: "boolean"}.get(type(info), "string")}
    return schema | ({"description": _DESCRIPTIONS[path]} if path in _DESCRIPTIONS else {})
