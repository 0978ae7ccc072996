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
from orchestr8.compose import values
from orchestr8.compose.coolify.generated import GENERATED, SIGNING_KEY
from orchestr8.compose.coolify.sites import SITE, Services, TemplateSite, find_sites
from orchestr8.compose.objects import Object
from orchestr8.compose.shapes import long_form
from orchestr8.compose.variables import VariableUsage, interpolate

MARKER = re.compile(r"@@(SERVICE_\w+)@@")
REFERENCE = re.compile(r"\$\{?(\w+)", re.ASCII)
_HEADER = re.compile(r"(?m)^# slogan:")
_TELLTALE = re.compile(r"(?<!\$)\$\{?(SERVICE_PASSWORD_\w++)(?!:?[-+?])|^(SERVICE_(?:URL|FQDN)_\w+_[0-9]+)$")
_DEFAULT = re.compile(r"(?<!\$)\$\{(\w+):?([-?])((?:[^{}]|\{[^{}]*\})++)\}")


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
    found, aliases = find_sites(services, text, given)
    template = Template(sites=found)
    variables |= {name: f"@@{meaning}@@" for name, meaning in aliases.items()}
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
    usage = VariableUsage()
    environments = _strings([service.get("environment") for _, service in services])
    for name, operator, default in (found for each in environments for found in _DEFAULT.findall(each)):
        if name not in variables and (operator == "-" or is_declared):
            variables[name] = long_form(default, lambda each: interpolate(each, variables, usage), name)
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


def _services(document: Object) -> Services:
    """Skip anything malformed, which the ordinary loader reports later."""
    services = document.get("services")
    return [each for each in services.items() if isinstance(each[1], dict)] if isinstance(services, dict) else []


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
