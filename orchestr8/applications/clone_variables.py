"""Replace production's host names in the variables and probes of a copy. Pure.

Applications check the Host header against such variables, and build links from them that would lead to production.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Mapping, Sequence

from orchestr8.applications.health import PROBE_HOST
from orchestr8.applications.objects import Document, annotations_of, set_annotation
from orchestr8.applications.variables import variable_references

# A whole word, so that an email address or a subdomain, which may be another service, stays as it is.
_WORD = re.compile(r"[\w.@-]+")


def use_copy_hosts(objects: Sequence[Document], hosts: Mapping[str, str]) -> list[str]:
    """Change the objects in place, and return the names of the variables that have changed."""
    hosts = {host: new for host, new in hosts.items() if "." in host}  # "shop" may also be the name of a database
    templates = [template for each in objects if (template := pod_template(each)) is not None] if hosts else []
    changed = [name for template in templates for name in _rename_in_template(template, hosts)]
    references = {reference for template in templates for reference in variable_references(template)}
    containers = (each for template in templates for each in template["spec"]["containers"])
    names = {
        (reference.get("name"), reference.get("key")): variable["name"]
        for variable in (each for container in containers for each in container.get("env", ()))
        for reference in variable.get("valueFrom", {}).values()
    }
    for each in (each for each in objects if each["kind"] in ("Secret", "ConfigMap")):
        source, data = (each["kind"], each["metadata"]["name"]), each.get("data") or {}
        rename = _renamed_secret if each["kind"] == "Secret" else _renamed
        for key, text in data.items():
            if ((*source, None) in references or (*source, key) in references) and (new := rename(text, hosts)) != text:
                data[key] = new
                changed.append(names.get((source[1], key), key))
    return sorted(set(changed))


def pod_labels(manifest: Document) -> Mapping[str, str] | None:
    """Return None if the object has no pods."""
    template = pod_template(manifest)
    return None if template is None else template.get("metadata", {}).get("labels") or {}


def pod_template(manifest: Document) -> Document | None:
    spec = manifest.get("spec") or {}
    template: Document | None = spec.get("jobTemplate", {}).get("spec", spec).get("template")
    return manifest if manifest["kind"] == "Pod" else template


def _rename_in_template(template: Document, hosts: Mapping[str, str]) -> Iterator[str]:
    if (probed := annotations_of(template).get(PROBE_HOST, "")) in hosts:
        set_annotation(template, PROBE_HOST, hosts[probed])
    for container in (*template["spec"].get("initContainers", ()), *template["spec"]["containers"]):
        for probe in ("startupProbe", "readinessProbe", "livenessProbe"):
            for header in container.get(probe, {}).get("httpGet", {}).get("httpHeaders", ()):
                if header["name"].lower() == "host":
                    header["value"] = _renamed(header["value"], hosts)
        for variable in (each for each in container.get("env", ()) if "value" in each):
            if (new := _renamed(variable["value"], hosts)) != variable["value"]:
                variable["value"] = new
                yield variable["name"]


def _renamed(text: str, hosts: Mapping[str, str]) -> str:
    return _WORD.sub(lambda word: hosts.get(word[0].lower(), word[0]), text)


def _renamed_secret(encoded: str, hosts: Mapping[str, str]) -> str:
    text = base64.b64decode(encoded).decode(errors="surrogateescape")
    return base64.b64encode(_renamed(text, hosts).encode(errors="surrogateescape")).decode()
