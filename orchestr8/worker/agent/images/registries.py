"""Decides where to pull an image from, which credentials to use, and which registries to trust. Pure.

A mirror is treated like any other registry: its CA, credentials and plain-HTTP setting come from the entry that matches
its own prefix. A password is therefore sent only to the registry that it was configured for.

A pull secret lists registries. A key may include a path, and ``*`` as part of the host name. If several keys match, the
most specific is tried first. Credentials are never written to disk; they are passed with each call that needs them.
Source: Kubernetes, "Images", "Interpretation of config.json".
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

import msgspec

from orchestr8.api.cluster.image_settings import RegistrySettings
from orchestr8.api.core.configuration import Secret
from orchestr8.api.images.names import Reference, normalize
from orchestr8.api.well_known import BASIC_AUTH_SECRET, DOCKER_CFG_SECRET, DOCKER_CONFIG_JSON_SECRET
from orchestr8.util.wildcards import matches_wildcard
from orchestr8.worker.runtime.image_store import PullCredentials, RegistryTrust

SECRETS_NAMESPACE = "kube-system"
_KEYS = {DOCKER_CONFIG_JSON_SECRET: ".dockerconfigjson", DOCKER_CFG_SECRET: ".dockercfg"}
_DOCKER_HUB = ("index.docker.io", "registry-1.docker.io")


class PullSource(NamedTuple):
    """A repository (without tag) to pull from, and the credentials to use.

    ``secrets`` identifies the pod's pull secrets that hold the credentials. It is empty if any pod could make the same
    request.
    """

    name: str
    login: PullCredentials | None
    secrets: tuple[str, ...]


def pull_sources(
    reference: Reference,
    secrets: Sequence[Secret],
    registries: Sequence[RegistrySettings],
    secret: Callable[[str, str], Secret | None],
) -> tuple[PullSource, ...]:
    """Return the sources to try, in order, for a pod with these pull secrets. ``secret`` looks up a Secret."""
    sources = []
    for name in pull_names(reference, registries):
        cluster_wide = cluster_logins(name, registries, secret)
        for login in logins((*registry_logins(secrets), *cluster_wide), name) or (None,):
            holders = (secret_id(each) for each in secrets if login in logins(_parse_pull_secret(each), name))
            sources.append(PullSource(name, login, () if login in logins(cluster_wide, name) else tuple(holders)))
    return tuple(sources)


def secret_id(secret: Secret) -> str:
    """Return an ID that distinguishes a Secret from all others, including a later one with the same name."""
    return f"{secret.metadata.namespace}/{secret.metadata.name}/{secret.metadata.uid}"


def pull_names(reference: Reference, registries: Sequence[RegistrySettings]) -> tuple[str, ...]:
    """Return the repositories to try, in order: the mirrors, then the image's own."""
    own = reference.name
    entry = entry_for(own, registries)
    if entry is None:
        return (own,)
    rest = own.removeprefix(_covered_part(entry.prefix, own))
    return tuple(dict.fromkeys((*(mirror + rest for mirror in entry.mirrors), own)))


def entry_for(name: str, registries: Sequence[RegistrySettings]) -> RegistrySettings | None:
    """Return the entry with the longest prefix that matches whole path components of ``name``."""
    matching = [entry for entry in registries if _covered_part(entry.prefix, name)]
    return max(matching, key=lambda entry: len(_covered_part(entry.prefix, name)), default=None)


def _covered_part(prefix: str, name: str) -> str:
    """Return the leading part of ``name`` that the prefix matches, or "" if it does not match.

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
    """Return the cluster-wide credentials for an image name. ``secret(namespace, name)`` looks up a Secret."""
    entry = entry_for(name, registries)
    if entry is None or entry.credentials is None or not entry.credentials.name:
        return ()
    found = secret(SECRETS_NAMESPACE, entry.credentials.name)
    return registry_logins_for(found, entry.prefix) if found is not None else ()


def trust(registries: Sequence[RegistrySettings]) -> RegistryTrust:
    """Return the registry CAs and insecure registries that the node must trust."""
    authorities: dict[str, str] = {}
    for entry in registries:
        if entry.ca_bundle:
            host = entry.prefix.partition("/")[0]
            authorities[host] = authorities.get(host, "") + entry.ca_bundle.strip() + "\n"
    insecure = tuple(sorted(entry.prefix for entry in registries if entry.insecure))
    return RegistryTrust(authorities=authorities, insecure=insecure)


class RegistryLogin(msgspec.Struct, frozen=True):
    """Credentials for a registry. ``registry`` is a host with an optional port and path."""

    registry: str
    login: PullCredentials


def registry_logins(secrets: Iterable[Secret]) -> tuple[RegistryLogin, ...]:
    """Return the credentials in the pull secrets, skipping malformed ones."""
    return tuple(entry for secret in secrets for entry in _parse_pull_secret(secret))


def registry_logins_for(secret: Secret, prefix: str) -> tuple[RegistryLogin, ...]:
    """Return a Secret's credentials. A basic-auth Secret names no registry, so it applies to ``prefix``."""
    if secret.type != BASIC_AUTH_SECRET:
        return registry_logins([secret])
    user, password = (secret.data.get(key, b"").decode(errors="replace") for key in ("username", "password"))
    return (RegistryLogin(prefix, PullCredentials(username=user, password=password)),) if user else ()


def logins(known: Iterable[RegistryLogin], name: str) -> tuple[PullCredentials, ...]:
    """Return the credentials for a repository (host and path), best match first. Empty means an anonymous pull."""
    matching = [entry for entry in known if _matches(entry.registry, name)]
    matching.sort(
        key=lambda entry: (-len(entry.registry.partition("/")[2]), entry.registry.count("*"), -len(entry.registry))
    )
    return tuple(dict.fromkeys(entry.login for entry in matching))


def _parse_pull_secret(secret: Secret) -> list[RegistryLogin]:
    key = _KEYS.get(secret.type or "")
    if key is None:
        return []
    try:
        config: Any = msgspec.json.decode(secret.data.get(key, b""))
        listed = config["auths"] if secret.type == DOCKER_CONFIG_JSON_SECRET else config
        return [
            RegistryLogin(_registry_name(key_name), login)
            for key_name, login_entry in listed.items()
            if (login := _parse_auth_entry(login_entry)) is not None
        ]
    except (msgspec.DecodeError, UnicodeDecodeError, KeyError, AttributeError, TypeError):
        return []


def _parse_auth_entry(entry: Any) -> PullCredentials | None:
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
    same = len(parts) == len(image_parts) and all(map(matches_wildcard, image_parts, parts))
    return same and port == image_port
