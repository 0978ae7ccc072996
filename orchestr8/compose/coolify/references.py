"""Replace a template's markers with host names, and with references to Secrets, which viewers cannot read. Pure."""

from __future__ import annotations

import dataclasses
import json
import re
import shlex

from orchestr8.applications.names import object_name
from orchestr8.compose.coolify.dialect import MARKER, REFERENCE
from orchestr8.compose.coolify.generated import VALUE_KEY, secret_name
from orchestr8.compose.coolify.sites import SITE, TemplateSite
from orchestr8.compose.files import VARIABLES
from orchestr8.compose.objects import Notes, Object, filled
from orchestr8.compose.project import Project, Service

CHECK_VARIABLE = "HEALTHCHECK_COMMAND"
CHECK_IN_VARIABLE = ["CMD-SHELL", f'eval "${CHECK_VARIABLE}"']
_EXPANDED = ("environment", "command", "entrypoint", VARIABLES)


def site_hosts(project: Project, main: str, *, is_copy: bool = False) -> dict[TemplateSite, str]:
    """A copy ignores the user's choices, which are production's names."""
    sites = project.template.sites if project.template else []
    others = {each: (not is_copy and each.host) or f"{object_name(each.name)}.{main}" for each in sites[1:]}
    return dict.fromkeys(sites[:1], main) | others


def with_hosts(project: Project, hosts: dict[TemplateSite, str]) -> Project:
    def resolve(marker: re.Match[str]) -> str:
        if (site := SITE.fullmatch(marker[1])) is None or site[2] not in by_name:
            return marker[0]
        return ("https://" if site[1] == "URL" else "") + by_name[site[2]]

    by_name = {site.name: host for site, host in hosts.items()}
    sections = {key: getattr(project, key) for key in ("services", "configs", "secrets") if hosts}
    return dataclasses.replace(project, **json.loads(MARKER.sub(resolve, json.dumps(sections))))


def with_check_in_variable(service: Service) -> Service:
    """Return the service with a health check whose shell reads the command from CHECK_VARIABLE."""
    kind, *words = service["healthcheck"]["test"]
    return service | {
        "environment": service["environment"] | {CHECK_VARIABLE: shlex.join(words) if kind == "CMD" else words[0]},
        "healthcheck": service["healthcheck"] | {"test": CHECK_IN_VARIABLE},
    }


def with_secrets_in_variables(project: Project, service: Service, notes: Notes) -> Service:
    """Nodes expand no Secret in a probe, so a variable holds its command. Scripts get the secrets that they name."""
    assert project.template is not None
    words = service.get("healthcheck", {}).get("test", [])[1:]
    if any(map(MARKER.search, words)):
        service = with_check_in_variable(service)
    environment = service["environment"]
    files = {
        key: [getattr(project, key)[each["source"]] for each in service.get(key, ())] for key in ("configs", "secrets")
    }
    contents = [e.get("content") or e[VARIABLES].get(e.get("environment")) for each in files.values() for e in each]
    for key, value in (service | {"configs": contents}).items():
        if key not in _EXPANDED and (names := set(MARKER.findall(str(value))) & project.template.secrets.keys()):
            notes.refuse(key, f"{min(names)} is available only in environment, command, entrypoint and healthcheck")
    named = REFERENCE.findall(str([words, contents, service.get("command"), service.get("entrypoint")]))
    return service | {"environment": {e: f"@@{e}@@" for e in named if e in project.template.secrets} | environment}


def with_secret_references(project: Project, container: Object) -> Object:
    assert project.template is not None
    text = json.dumps(container)
    names = sorted(set(MARKER.findall(text)) & project.template.secrets.keys())
    sources = {name: {"secretKeyRef": {"name": secret_name(project.name, name), "key": VALUE_KEY}} for name in names}
    result: Object = json.loads(MARKER.sub(lambda each: f"$({each[1]})" if each[1] in sources else each[0], text))
    others = (each for each in result.get("env", ()) if each["name"] not in sources)
    return result | filled(env=[*({"name": name, "valueFrom": each} for name, each in sources.items()), *others])
