"""Find the labels with which another proxy would restrict access to a service. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator

from orchestr8.compose.project import Project, Service

_MIDDLEWARE = re.compile(r"traefik\.http\.middlewares\.([^.]+)\.([^.]+)")
_ROUTER_MIDDLEWARES = re.compile(r"traefik\.http\.routers\.[^.]+\.middlewares")
_OPEN_MIDDLEWARES = frozenset(
    [
        "addprefix",
        "buffering",
        "circuitbreaker",
        "compress",
        "contenttype",
        "errors",
        "headers",
        "inflightreq",
        "ratelimit",
        "redirectregex",
        "redirectscheme",
        "replacepath",
        "replacepathregex",
        "retry",
        "stripprefix",
        "stripprefixregex",
    ]
)
_OTHER_RESTRICTIONS = ("basicauth", "basic_auth", "forward_auth", "client_auth", "remote_ip", "client_ip")


def restricting_labels(project: Project, service: str) -> Iterator[str]:
    """Yield the labels of a service that may keep clients out, as any middleware from elsewhere may."""
    defined = (_MIDDLEWARE.match(key) for each in project.all_services.values() for key in _labels(each))
    harmless = {each[1] for each in defined if each and each[2] in _OPEN_MIDDLEWARES}
    labels = _labels(project.services[service])
    for key, value in labels.items():
        if _ROUTER_MIDDLEWARES.fullmatch(key) and labels.get("traefik.enable") != "false":
            used = {each.strip().removesuffix("@docker").removesuffix("@swarm") for each in value.split(",")}
            if used - harmless - {""}:
                yield key
        elif key.startswith("caddy") and any(each in f"{key} {value}" for each in _OTHER_RESTRICTIONS):
            yield key


def _labels(service: Service) -> dict[str, str]:
    written = {**service.get("deploy", {}).get("labels", {}), **service.get("labels", {})}
    return {key.lower(): (value or "").lower() for key, value in written.items()}
