"""Recognise a template, and rewrite it as an ordinary Compose file. Pure.

Only the cluster knows the secrets and host names, so their variables expand to markers, which references.py resolves.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from orchestr8.applications.names import digest, object_name
from orchestr8.applications.objects import host_problem, normalize_host
from orchestr8.compose import values
from orchestr8.compose.coolify.generated import GENERATED, SIGNING_KEY
from orchestr8.compose.objects import Object
from orchestr8.compose.shapes import long_form
from orchestr8.compose.variables import interpolate

MARKER = re.compile(r"@@(SERVICE_\w+)@@")
REFERENCE = re.compile(r"\$\{?(\w+)", re.ASCII)
SITE = re.compile(r"SERVICE_(URL|FQDN)_(\w+?)(?:_([0-9]{1,5}))?", re.ASCII)
_HEADER = re.compile(r"(?m)^# slogan:")
_HEADER_PORT = re.compile(r"(?m)^# port: *([0-9]{1,5})")
_TELLTALE = re.compile(r"(?<!\$)\$\{?(SERVICE_PASSWORD_\w++)(?!:?[-+?])|^(SERVICE_(?:URL|FQDN)_\w+_[0-9]+)$")
_DEFAULT = re.compile(r"(?<!\$)\$\{(\w+):?([-?])((?:[^{}]|\{[^{}]*\})++)\}")
_CHECKED_PORT = re.compile(r"(?:localhost|127\.0\.0\.1):([0-9]{1,5})")


@dataclass(frozen=True, slots=True)
class TemplateSite:
    """The target of ``SERVICE_URL_NAME``. ``host`` is the user's choice, and is empty if they do not want the site."""

    name: str
    service: str
    port: int
    host: str | None


@dataclass(frozen=True, slots=True)
class Template:
    """The main site is the first. ``secrets`` has the user's value or "". ``directories`` have become volumes."""

    sites: list[TemplateSite] = field(default_factory=list)
    secrets: dict[str, str] = field(default_factory=dict)
    directories: list[str] = field(default_factory=list)


def translate(
    documents: list[Object], text: str, given: Mapping[str, str], is_file: Callable[[str], bool]
) -> tuple[Template | None, dict[str, str]]:
    """Change the documents of a template in place, and return it with its variables. Raises ValueError."""
    strings, variables = list(_strings(documents)), dict(given)
    choices = [long_form(each["x-coolify"], values.flag, "x-coolify") for each in documents if "x-coolify" in each]
    is_declared = choices[-1] if choices else bool(_HEADER.search(text))
    telltales = (match[1] or match[2] for each in strings for match in _TELLTALE.finditer(each))
    if not is_declared and (choices or all(name in given for name in telltales)):
        return None, variables
    services = [each for document in documents for each in _services(document)]
    template = Template(sites=_find_sites(services, text, given))
    for document in documents:
        template.directories.extend(_translate_mounts(document, is_file))
    sites = {each.name for each in template.sites}
    for name in sorted({name for each in strings for name in re.findall(r"\bSERVICE_\w+", each, re.ASCII)}):
        if GENERATED.fullmatch(name):
            needed = (SIGNING_KEY, name) if name.startswith("SERVICE_SUPABASE") else (name,)
            template.secrets.update({each: given.get(each, "") for each in needed})
            variables[name] = f"@@{name}@@"
        elif (site := SITE.fullmatch(name)) and site[2] in sites:
            variables[name] = f"@@{name}@@"
    _check_distinct([*template.secrets, *(f"SERVICE_URL_{each}" for each in sorted(sites))])
    for name, service in services:
        service.pop("exclude_from_hc", None)
        variables.setdefault(f"SERVICE_NAME_{re.sub('[-.]', '_', name).upper()}", name)
    # The first default of a variable applies everywhere. Only a declared template means a default by `:?`.
    environments = _strings([service.get("environment") for _, service in services])
    for name, operator, default in (found for each in environments for found in _DEFAULT.findall(each)):
        if name not in variables and (operator == "-" or is_declared):
            variables[name] = long_form(default, lambda each: interpolate(each, variables, set()), name)
    return template, variables


def _check_distinct(variables: Iterable[str]) -> None:
    """The variables give their names to Secrets and hosts."""
    owners: dict[str, str] = {}
    for each in variables:
        if (other := owners.setdefault(object_name(each), each)) != each:
            raise ValueError(f"{other} and {each} differ only in case or underscores: rename one of them")


def _strings(value: Any) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for each in (*value, *value.values()) if isinstance(value, dict) else value:
            yield from _strings(each)


def _services(document: Object) -> list[tuple[str, Object]]:
    """Skip anything malformed, which the ordinary loader reports later."""
    services = document.get("services")
    return [each for each in services.items() if isinstance(each[1], dict)] if isinstance(services, dict) else []


def _find_sites(services: list[tuple[str, Object]], text: str, given: Mapping[str, str]) -> list[TemplateSite]:
    main_port = int(header[1]) if (header := _HEADER_PORT.search(text)) else 0
    found = []
    unclaimed = 0 if any(each.endswith(f"_{main_port}") for each in re.findall(r"SERVICE_\w+", text)) else main_port
    hosts = {match[2]: _read_host(name, value) for name, value in given.items() if (match := SITE.fullmatch(name))}
    for name, service in services:
        environment = long_form(service.get("environment"), values.pairs, f"services.{name}.environment")
        checked = _CHECKED_PORT.findall(str(service.get("healthcheck")))
        for match in filter(None, map(SITE.fullmatch, environment if isinstance(environment, dict) else ())):
            port = long_form(match[3] or unclaimed or next(iter(checked), 80), values.target_port, match[0])
            unclaimed = 0 if port == main_port else unclaimed
            found.append((TemplateSite(match[2], name, port, hosts.get(match[2])), str(environment[match[0]])))
    sites: dict[str, TemplateSite] = {}
    for site, path in sorted(found, key=lambda each: each[0].port != main_port):
        if sites.setdefault(site.name, site) != site and path.startswith("/"):
            raise ValueError(f"SERVICE_URL_{site.name}: services cannot share a site by path: rename the variable")
    return list(sites.values())


def _read_host(variable: str, value: str) -> str:
    if (host := normalize_host(re.sub("^https?://|/$", "", value))) and (problem := host_problem(host)):
        raise ValueError(f"the host name in {variable} {problem}")
    return host


def _translate_mounts(document: Object, is_file: Callable[[str], bool]) -> Iterator[str]:
    """Declare the volumes, and turn inline files into configs. Yield the directories that become volumes."""
    services = {name: each for name, each in _services(document) if isinstance(each.get("volumes"), list)}
    contents = {
        str(each.get("source")): long_form(each["content"], values.optional_text, f"services.{name}.volumes") or ""
        for name, service in services.items()
        for each in service["volumes"]
        if isinstance(each, dict) and "content" in each
    }
    volumes, configs = (_section(document, key, dict) for key in ("volumes", "configs"))
    for name, service in services.items():
        written, service["volumes"] = service["volumes"], []
        for each in written:
            if isinstance(each, str) and "$" in each.partition(":")[0]:
                service["volumes"].append(each)
                continue
            (mount,) = long_form(each, values.mounts, f"services.{name}.volumes")
            mount = {k: v for k, v in mount.items() if k not in ("is_directory", "isDirectory")}
            if (source := str(mount.get("source", ""))) in contents:
                configs[digest(source)] = {"content": contents[source].replace("$", "$$")}
                granted = {"source": digest(source), "target": mount.get("target"), "mode": 0o755}
                _section(service, "configs", list).append(granted)
                continue
            if source.startswith((".", "~")) and not is_file(source):
                yield source
                path = posixpath.normpath(source)
                mount |= {"type": "volume", "source": object_name(path, digest(path)[:4]), "bind": {}}
            if mount.get("type") == "volume" and source:
                volumes.setdefault(str(mount["source"]), None)
            service["volumes"].append(mount)


def _section(holder: Object, key: str, kind: type) -> Any:
    holder[key] = holder.get(key) or kind()
    return holder[key] if isinstance(holder[key], kind) else kind()
