"""Read the configuration of a Traefik container as flat keys in lower case, like those of its flags and labels."""

from __future__ import annotations

import codecs
import contextlib
import itertools
import posixpath
import re
import tomllib
from collections.abc import Callable, Iterator, Mapping

from orchestr8.compose.from_docker.containers import ContainerFiles, DockerContainer
from orchestr8.compose.objects import repository_of
from orchestr8.manifests import manifest_text

EXTENSIONS = (".toml", ".yaml", ".yml")
RULE_SYNTAX = "core.defaultrulesyntax"
USUAL_ENTRY_POINTS = {"web": 80, "http": 80, "websecure": 443, "web-secure": 443, "https": 443}
_ROUTING_SETTINGS = ("entrypoints.", "providers.docker.exposedbydefault", "providers.docker.constraints", RULE_SYNTAX)
_READ_PROVIDERS = ("docker", "file", "providersthrottleduration", "precedence")
_IMAGE_LABEL = "org.opencontainers.image."
_VALUES_MAX = 100_000
_DEEP_KEY = re.compile(rb"(?:\.[^.,=|\n]++){200}")  # tomllib's cost is quadratic in the parts of a dotted key


def is_traefik(container: DockerContainer) -> bool:
    """Return whether the container is a Traefik that may read Docker's labels."""
    if not _runs_traefik(container):
        return False
    with contextlib.suppress(ValueError):
        has_socket = any(each.source.endswith("docker.sock") for each in container.mounts or ())
        return has_socket or "docker" in groups(_static_settings(container), "providers.")
    return True


def read_files(container: DockerContainer, read: Callable[[str], ContainerFiles]) -> ContainerFiles:
    """Return Traefik's configuration files. ``read`` returns the files at or below a path of the container."""
    if not _runs_traefik(container):
        return {}
    files = next(filter(None, map(read, _static_paths(container))), {})
    with contextlib.suppress(ValueError):  # reported if a project needs this Traefik
        if path := _dynamic_path(container, _static_settings(container.with_files(files))):
            return files | read(path)
    return files


def routing_settings(proxy: DockerContainer) -> dict[str, str]:
    """Return the settings that decide which requests Traefik serves. Raises ValueError."""
    settings = _static_settings(proxy)
    providers = [name for name, options in groups(settings, "providers.").items() if options.get("") != "false"]
    if "docker" not in providers:
        raise ValueError("its configuration file, flags and environment do not enable the Docker provider")
    if others := [each for each in providers if each not in _READ_PROVIDERS]:
        raise ValueError(f"the routers of providers.{others[0]} cannot be read")
    version = proxy.labels.get(f"{_IMAGE_LABEL}version") or proxy.config.image.rpartition(":")[2]
    found = {RULE_SYNTAX: "v2" if version.lstrip("v").startswith("2") else "v3"}
    found |= {key: value for key, value in settings.items() if key.startswith(_ROUTING_SETTINGS)}
    addresses = {name: options.get("address", "") for name, options in groups(found, "entrypoints.").items()}
    ports = {name: _public_ports(proxy, address) for name, address in (addresses or {"http": ":80"}).items()}
    usual = set(USUAL_ENTRY_POINTS.values())
    if not any(usual & each for each in ports.values()):  # a router in front of the host forwards to other ports
        ports = {name: {USUAL_ENTRY_POINTS.get(name, 0)} if each else each for name, each in ports.items()}
    for name, each in ports.items():
        found[f"entrypoints.{name}.address"] = f":{min(usual & each)}" if usual & each else "private"
    return found


def file_labels(proxy: DockerContainer) -> dict[str, str]:
    """Return the file provider's routers and middlewares as labels, with names such as a@file. Raises ValueError."""
    root, labels = _dynamic_path(proxy, _static_settings(proxy)), {}
    for path in (each for each in proxy.files if root and f"{each}/".startswith(f"{root}/")):
        values = _parse_file(proxy, path)
        if any(key.startswith("tls.options.default.clientauth") for key in values):
            raise ValueError(f"tls.options.default in {path} requires client certificates")
        for kind in ("routers", "middlewares"):
            for name, options in groups(values, f"http.{kind}.").items():
                for key, value in options.items():
                    if key.endswith("middlewares"):
                        value = ",".join(each if "@" in each else f"{each}@file" for each in items(value))
                    labels[f"traefik.http.{kind}.{name}@file.{key}"] = value
    return labels


def _runs_traefik(container: DockerContainer) -> bool:
    names = (repository_of(container.config.image), posixpath.basename(container.path))
    return "traefik" in (*names, container.labels.get(f"{_IMAGE_LABEL}title", "").lower())


def _public_ports(proxy: DockerContainer, address: str) -> set[int]:
    """Return the TCP ports of the host on which an entry point is open to every network."""
    interface, _, port = address.lower().removesuffix("/tcp").rpartition(":")
    if interface not in ("", "0.0.0.0", "[::]") or not port.isdecimal():
        return set()
    if proxy.host_config.network_mode == "host":
        return {int(port)}
    bound = (proxy.host_config.port_bindings or {}).get(f"{port}/tcp") or ()
    return {int(each.host_port) for each in bound if each.is_public and each.host_port.isdecimal()}


def _static_settings(proxy: DockerContainer) -> dict[str, str]:
    """Traefik uses only the first of these that exists: a file, its flags, or its environment."""
    for path in filter(proxy.files.__contains__, _static_paths(proxy)):
        return _parse_file(proxy, path)
    variables = proxy.environment.items()
    return _flags(proxy) or {
        name[8:].lower().replace("_", "."): value for name, value in variables if name.startswith("TRAEFIK_")
    }


def _flags(proxy: DockerContainer) -> dict[str, str]:
    flags: dict[str, str] = {}
    for argument, following in itertools.pairwise([*(proxy.args or ()), "-"]):
        if argument.startswith("-"):
            key, has_value, value = argument.lstrip("-").partition("=")
            value = value if has_value else "true" if following.startswith("-") else following
            is_repeated_list = (key := key.lower()) in flags and key.endswith(".middlewares")
            flags[key] = f"{flags[key]},{value}" if is_repeated_list else value
    return flags


def _static_paths(proxy: DockerContainer) -> list[str]:
    environment = {"HOME": "/root", "XDG_CONFIG_HOME": "/"} | proxy.environment
    directories = ("/etc/traefik", environment["XDG_CONFIG_HOME"], f"{environment['HOME']}/.config", ".")
    usual = (posixpath.join(each, f"traefik{extension}") for each in directories for extension in EXTENSIONS)
    return [_absolute(proxy, each) for each in (_flags(proxy).get("configfile"), *usual) if each]


def _dynamic_path(proxy: DockerContainer, settings: Mapping[str, str]) -> str:
    path = settings.get("providers.file.directory") or settings.get("providers.file.filename", "")
    return path and _absolute(proxy, path)


def _absolute(proxy: DockerContainer, path: str) -> str:
    return posixpath.normpath(posixpath.join(proxy.config.working_dir or "/", path))


def _parse_file(proxy: DockerContainer, path: str) -> dict[str, str]:
    if (content := proxy.files[path]) is None:
        raise ValueError(f"{path} is a link, too large or unreadable")
    content = content.removeprefix(codecs.BOM_UTF8)
    if all(line.strip()[:1] in (b"", b"#") for line in content.splitlines()):
        return {}
    if path.endswith(".toml") and _DEEP_KEY.search(content):
        raise ValueError(f"{path} has a key with more than 200 parts")
    try:
        value = tomllib.loads(content.decode()) if path.endswith(".toml") else manifest_text.value(content, path)
        found = list(itertools.islice(_flatten(value, ""), _VALUES_MAX + 1))
    except (ValueError, RecursionError, manifest_text.ManifestError) as error:
        raise ValueError(f"{path} is not plain YAML or TOML") from error  # the error may quote a password
    if len(found) > _VALUES_MAX:
        raise ValueError(f"{path} has more than {_VALUES_MAX} values")
    return dict(found)


def _flatten(value: object, key: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict) and value:
        for name, each in value.items():
            yield from _flatten(each, f"{key}.{name}".lower().lstrip("."))
    elif isinstance(value, list):
        yield key, ",".join(map(str, value))
    else:  # an empty section enables a feature
        yield key, value if isinstance(value, str) else "true" if value in (None, {}) else str(value).lower()


def is_true(text: str) -> bool:
    return text in ("1", "t", "T", "true", "True", "TRUE")


def below(values: Mapping[str, str], prefix: str) -> dict[str, str]:
    return {key.removeprefix(prefix): value for key, value in values.items() if key.startswith(prefix)}


def groups(values: Mapping[str, str], prefix: str) -> dict[str, dict[str, str]]:
    """Group the keys below a prefix by their next part."""
    found: dict[str, dict[str, str]] = {}
    for key, value in below(values, prefix).items():
        name, _, rest = key.partition(".")
        found.setdefault(name, {})[rest] = value
    return found


def items(text: str) -> list[str]:
    return [each.strip() for each in text.split(",") if each.strip()]
