"""Find the sites of a template. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from orchestr8.applications.objects import host_problem, normalize_host
from orchestr8.compose import values
from orchestr8.compose.objects import Object
from orchestr8.compose.shapes import long_form

SITE = re.compile(r"SERVICE_(URL|FQDN)_(\w+?)(?:_([0-9]{1,5}))?", re.ASCII)
_HEADER_PORT = re.compile(r"(?m)^# port: *([0-9]{1,5})")
_CHECKED_PORT = re.compile(r"(?:localhost|127\.0\.0\.1):([0-9]{1,5})")
_USED_VARIABLE = re.compile(r"(?<!\$)\$\{?(\w++)(?!:?[-+?])", re.ASCII)
# Coolify's code, not its templates, gives these images their sites, and puts each site's URL in a variable.
_BUILT_IN_SITES = {
    ("minio", "pgsty/silo"): {
        "MINIO_SERVER_URL": ("MINIO", 9000),
        "MINIO_BROWSER_REDIRECT_URL": ("MINIO_CONSOLE", 9001),
    },
    ("logto",): {"LOGTO_ENDPOINT": ("LOGTO", 3001), "LOGTO_ADMIN_ENDPOINT": ("LOGTO_ADMIN", 3002)},
    ("garage",): {
        "GARAGE_S3_API_URL": ("GARAGE", 3900),
        "GARAGE_WEB_URL": ("GARAGE_WEB", 3902),
        "GARAGE_ADMIN_URL": ("GARAGE_ADMIN", 3903),
    },
}

Services = list[tuple[str, Object]]


@dataclass(frozen=True, slots=True)
class TemplateSite:
    """The target of ``SERVICE_URL_NAME``. ``host`` is the user's choice, and is empty if they do not want the site."""

    name: str
    service: str
    port: int
    host: str | None


def find_sites(services: Services, text: str, given: Mapping[str, str]) -> tuple[list[TemplateSite], dict[str, str]]:
    """Return the sites, with the main one first, and the variables that mean a site's variable. Raises ValueError."""
    hosts = {match[2]: _read_host(name, value) for name, value in given.items() if (match := SITE.fullmatch(name))}
    sites, aliases = _declared_sites(services, text, hosts), dict[str, str]()
    for variable, site in _built_in_sites(services, given, hosts):
        sites[site.name], aliases[variable] = site, f"SERVICE_URL_{site.name}"
    for variable in sorted(_used_variables(services) - given.keys()):
        if not (match := SITE.fullmatch(variable)) or match[2] in sites:
            continue
        name, service = next((each for each in services if _letters(each[0]) == _letters(match[2])), ("", {}))
        if not name:
            raise ValueError(f"variable {variable} must be set, because no service has that site")
        if own := next((each for each in sites.values() if each.service == name), None):
            aliases[variable] = f"SERVICE_{match[1]}_{own.name}"
        else:
            sites[match[2]] = TemplateSite(match[2], name, _choose_port(match, service), hosts.get(match[2]))
    return list(sites.values()), aliases


def _declared_sites(services: Services, text: str, hosts: Mapping[str, str]) -> dict[str, TemplateSite]:
    main_port = int(header[1]) if (header := _HEADER_PORT.search(text)) else 0
    found = []
    unclaimed = 0 if any(each.endswith(f"_{main_port}") for each in re.findall(r"SERVICE_\w+", text)) else main_port
    for name, service in services:
        environment = long_form(service.get("environment"), values.pairs, f"services.{name}.environment")
        for match in filter(None, map(SITE.fullmatch, environment if isinstance(environment, dict) else ())):
            port = _choose_port(match, service, unclaimed)
            unclaimed = 0 if port == main_port else unclaimed
            found.append((TemplateSite(match[2], name, port, hosts.get(match[2])), str(environment[match[0]])))
    sites: dict[str, TemplateSite] = {}
    for site, path in sorted(found, key=lambda each: each[0].port != main_port):
        if sites.setdefault(site.name, site) != site and path.startswith("/"):
            raise ValueError(f"SERVICE_URL_{site.name}: services cannot share a site by path: rename the variable")
    return sites


def _built_in_sites(
    services: Services, given: Mapping[str, str], hosts: Mapping[str, str]
) -> Iterator[tuple[str, TemplateSite]]:
    """A value without a host name of its own, such as an internal URL, stays as it is and gets no site."""
    for name, service in services:
        image = str(service.get("image"))
        known = (sites for words, sites in _BUILT_IN_SITES.items() if any(each in image for each in words))
        if (sites := next(known, {})).keys() <= _used_variables([(name, service)]):
            for variable, (site, port) in sites.items():
                if variable not in given:
                    yield variable, TemplateSite(site, name, port, hosts.get(site))
                elif "." in (host := _bare_host(given[variable])) and not host_problem(host):
                    yield variable, TemplateSite(site, name, port, host)


def _used_variables(services: Services) -> set[str]:
    """Return the variables that the services' environments use without a default."""
    return set(_USED_VARIABLE.findall(str([service.get("environment") for _, service in services])))


def _choose_port(variable: re.Match[str], service: Object, default: int = 0) -> int:
    checked = _CHECKED_PORT.findall(str(service.get("healthcheck")))
    return int(long_form(variable[3] or default or next(iter(checked), 80), values.target_port, variable[0]))


def _letters(name: str) -> str:
    return re.sub("[-_.]", "", str(name)).lower()


def _bare_host(value: str) -> str:
    return normalize_host(re.sub("^https?://|/$", "", value))


def _read_host(variable: str, value: str) -> str:
    if (host := _bare_host(value)) and (problem := host_problem(host)):
        raise ValueError(f"the host name in {variable} {problem}")
    return host
