"""Decides where an image is asked for, with which logins, and what a node must trust for it. Pure.

A mirror is a registry like any other: its authority, its credentials and whether plain HTTP will do are those of the
entry whose prefix it has. So a password goes to the registry it was given for and to no other.

A pull secret lists registries; a key may have a path, and ``*`` for a part of the host's name. Of several that match,
the most specific is tried first. Logins are never written to a disk: each goes along with the one call that needs it.
Source: Kubernetes, "Images", "Interpretation of config.json".
"""

from __future__ import annotations

import base64
import binascii
import fnmatch
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

import msgspec

from orchestr8.api.cluster.image_settings import RegistrySettings
from orchestr8.api.config import Secret
from orchestr8.api.images.names import Reference, normalize
from orchestr8.api.well_known import BASIC_AUTH_SECRET, DOCKER_CFG_SECRET, DOCKER_CONFIG_JSON_SECRET
from orchestr8.worker.runtime.image_store import PullCredentials, RegistryTrust

SECRETS_NAMESPACE = "kube-system"
_KEYS = {DOCKER_CONFIG_JSON_SECRET: ".dockerconfigjson", DOCKER_CFG_SECRET: ".dockercfg"}
_DOCKER_HUB = ("index.docker.io", "registry-1.docker.io")


class PullSource(NamedTuple):
    """Says where to ask for an image (a name without tag) and with which login. ``secrets`` identifies the pod's pull
    secrets that hold the login; it is empty where every pod could ask in the same way."""

    name: str
    login: PullCredentials | None
    secrets: tuple[str, ...]


def pull_sources(
    reference: Reference,
    secrets: Sequence[Secret],
    registries: Sequence[RegistrySettings],
    secret: Callable[[str, str], Secret | None],
) -> tuple[PullSource, ...]:
    """Return where to ask for the image of a pod with these pull secrets, in order. ``secret``: finds a Secret."""
    sources = []
    for name in pull_names(reference, registries):
        of_cluster = cluster_logins(name, registries, secret)
        for login in logins((*registry_logins(secrets), *of_cluster), name) or (None,):
            holders = (secret_id(each) for each in secrets if login in logins(_of_secret(each), name))
            sources.append(PullSource(name, login, () if login in logins(of_cluster, name) else tuple(holders)))
    return tuple(sources)


def secret_id(secret: Secret) -> str:
    """Return what tells a Secret from all others, also from a later one of its name."""
    return f"{secret.metadata.namespace}/{secret.metadata.name}/{secret.metadata.uid}"


def pull_names(reference: Reference, registries: Sequence[RegistrySettings]) -> tuple[str, ...]:
    """Return the names (no tag) under which to ask for the image, in order; the last is its own."""
    own = reference.name
    entry = entry_for(own, registries)
    if entry is None:
        return (own,)
    rest = own.removeprefix(_covered_part(entry.prefix, own))
    return tuple(dict.fromkeys((*(mirror + rest for mirror in entry.mirrors), own)))


def entry_for(name: str, registries: Sequence[RegistrySettings]) -> RegistrySettings | None:
    """Return the entry with the longest prefix that ``name`` has, at a border of its parts."""
    fitting = [entry for entry in registries if _covered_part(entry.prefix, name)]
    return max(fitting, key=lambda entry: len(_covered_part(entry.prefix, name)), default=None)


def _covered_part(prefix: str, name: str) -> str:
    """Return the start of ``name`` that the prefix stands for, or "" if it does not match.

    The prefix ``docker.io/nginx`` covers both that user's images and the official image ``docker.io/library/nginx``.
    """
    host, slash, path = prefix.partition("/")
    if host in ("docker.io", "index.docker.io"):
        prefix = f"docker.io{slash}{path}"
        if path and normalize(prefix) == name:
            return name
    return prefix if f"{name}/".startswith(f"{prefix}/") else ""


def cluster_logins(
    name: str, registries: Sequence[RegistrySettings], secret: Callable[[str, str], Secret | None]
) -> tuple[RegistryLogin, ...]:
    """Return the logins that the settings give for an image of this name. ``secret(namespace, name)``: finds a
    Secret."""
    entry = entry_for(name, registries)
    if entry is None or entry.credentials is None or not entry.credentials.name:
        return ()
    held = secret(SECRETS_NAMESPACE, entry.credentials.name)
    return registry_logins_for(held, entry.prefix) if held is not None else ()


def trust(registries: Sequence[RegistrySettings]) -> RegistryTrust:
    """Return what the node must trust of the registries."""
    authorities: dict[str, str] = {}
    for entry in registries:
        if entry.ca_bundle:
            host = entry.prefix.partition("/")[0]
            authorities[host] = authorities.get(host, "") + entry.ca_bundle.strip() + "\n"
    insecure = tuple(sorted(entry.prefix for entry in registries if entry.insecure))
    return RegistryTrust(authorities=authorities, insecure=insecure)


class RegistryLogin(msgspec.Struct, frozen=True):
    """Holds a login for a registry. ``registry`` is its host, perhaps with port and path."""

    registry: str
    login: PullCredentials


def registry_logins(secrets: Iterable[Secret]) -> tuple[RegistryLogin, ...]:
    """Return the logins that pull secrets hold; what cannot be read is left out."""
    return tuple(entry for secret in secrets for entry in _of_secret(secret))


def registry_logins_for(secret: Secret, prefix: str) -> tuple[RegistryLogin, ...]:
    """Return the logins of a secret that does not say itself for which registry it is."""
    if secret.type != BASIC_AUTH_SECRET:
        return registry_logins([secret])
    user, password = (secret.data.get(key, b"").decode(errors="replace") for key in ("username", "password"))
    return (RegistryLogin(prefix, PullCredentials(username=user, password=password)),) if user else ()


def logins(known: Iterable[RegistryLogin], name: str) -> tuple[PullCredentials, ...]:
    """Return the logins for an image of this name (host and path, no tag), best first. Empty: the pull is anonymous."""
    fitting = [entry for entry in known if _matches(entry.registry, name)]
    fitting.sort(
        key=lambda entry: (-len(entry.registry.partition("/")[2]), entry.registry.count("*"), -len(entry.registry))
    )
    return tuple(dict.fromkeys(entry.login for entry in fitting))


def _of_secret(secret: Secret) -> list[RegistryLogin]:
    key = _KEYS.get(secret.type or "")
    if key is None:
        return []
    try:
        config: Any = msgspec.json.decode(secret.data.get(key, b""))
        listed = config["auths"] if secret.type == DOCKER_CONFIG_JSON_SECRET else config
        return [
            RegistryLogin(_registry_name(key_name), login)
            for key_name, login_entry in listed.items()
            if (login := _login(login_entry)) is not None
        ]
    except (msgspec.DecodeError, UnicodeDecodeError, KeyError, AttributeError, TypeError):
        return []


def _login(entry: Any) -> PullCredentials | None:
    user, password = str(entry.get("username") or ""), str(entry.get("password") or "")
    token = str(entry.get("identitytoken") or "")
    if entry.get("auth") and not user:
        try:
            user, _, password = base64.b64decode(entry["auth"]).decode().partition(":")
        except (binascii.Error, ValueError):
            return None
    return PullCredentials(username=user, password=password, identity_token=token) if user or token else None


def _registry_name(key: str) -> str:
    """Normalize the key of a pull secret: ``https://index.docker.io/v1/`` -> ``docker.io``."""
    host, _, path = key.partition("://")[2].partition("/") if "://" in key else key.partition("/")
    path = path.strip("/")
    path = "" if path in ("v1", "v2") else path.removeprefix("v1/").removeprefix("v2/")
    host = "docker.io" if host in _DOCKER_HUB else host
    return f"{host}/{path}" if path else host


def _matches(registry: str, name: str) -> bool:
    if _covered_part(registry, name):
        return True
    host, _, path = registry.partition("/")
    image_host, _, image_path = name.partition("/")
    if path and not f"{image_path}/".startswith(f"{path}/"):
        return False
    host, _, port = host.partition(":")
    image_host, _, image_port = image_host.partition(":")
    parts, image_parts = host.split("."), image_host.split(".")
    same = len(parts) == len(image_parts) and all(map(fnmatch.fnmatchcase, image_parts, parts))
    return same and port == image_port
