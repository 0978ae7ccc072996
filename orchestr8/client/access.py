"""Read from a kubeconfig how to reach a cluster, and as whom.

Several files are merged as kubectl does: for each name the first file that has it counts. kubectl knows one server; our
extension lists every master, so that clients continue when one is down. Paths inside a file are relative to it. Format:
Kubernetes reference, kubeconfig v1.
"""

from __future__ import annotations

import os
import re
import select
import socket
import ssl
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlsplit

from orchestr8 import text_files
from orchestr8.api import base64_text
from orchestr8.client import plain_yaml
from orchestr8.errors import ConfigError

# pki/kubeconfig.py writes the same name. It stands here again because a client does not load the CA's code.
EXTENSION = "orchestr8.io/servers"

PROXY_PORTS = {"http": 80, "https": 443, "socks5": 1080}  # the schemes that kubectl supports

_SERVER_NAME = r"(?=.{1,253}$)([\w-]{1,63}\.)*[\w-]{1,63}\.?|[0-9a-fA-F:]*:[0-9a-fA-F:]*:[0-9a-fA-F.]*"
_DEPTH, _VALUES = 64, 1_000_000  # kubeconfigs of many clusters are long


@dataclass(frozen=True, slots=True)
class Access:
    """Describe the servers of a cluster and the user. ``servers`` are ``https://host:port``, the preferred one first.

    ``user`` and ``groups`` are whom to impersonate. Without certificate and token the API answers 401.
    ``proxy_url`` is used for all servers, ``tls_server_name`` only for the first (see ``certificate_name``).
    """

    servers: tuple[str, ...]
    namespace: str = "default"
    context: str = ""
    ca_pem: bytes | None = None
    certificate_pem: bytes | None = None
    key_pem: bytes | None = field(default=None, repr=False)
    token: str | None = field(default=None, repr=False)
    verify: bool = True
    user: str = ""
    groups: tuple[str, ...] = ()
    proxy_url: str = field(default="", repr=False)  # may hold a password
    tls_server_name: str = ""

    def certificate_name(self, server: str) -> str:
        """Return the name that the certificate of ``server`` must have.

        A kubeconfig's tls-server-name describes its ``server``. The other masters have certificates of their own.
        """
        return (self.tls_server_name if server == self.servers[0] else "") or urlsplit(server).hostname or ""

    @property
    def headers(self) -> tuple[tuple[str, str], ...]:
        """Return the headers that tell the API in each request who asks."""
        token = [("Authorization", f"Bearer {self.token}")] if self.token else []
        user = [("Impersonate-User", self.user)] if self.user else []
        return (*token, *user, *(("Impersonate-Group", group) for group in self.groups))


def default_kubeconfig() -> Path:
    """Return the file that is read when none is named."""
    return Path.home() / ".kube" / "config"


def kubeconfig_paths(named: str | None) -> list[Path]:
    """Return the files that $KUBECONFIG or --kubeconfig names, separated by colons; by default the usual one."""
    return [Path(part) for part in (named or "").split(":") if part] or [default_kubeconfig()]


def context_names(paths: Iterable[Path]) -> list[str]:
    """Return the names of all contexts in these kubeconfigs. Raises ConfigError."""
    entries = [each for path in paths if path.is_file() for each in _read(path).get("contexts") or ()]
    return sorted({str(each["name"]) for each in entries if isinstance(each, dict) and "name" in each})


def load(paths: Iterable[Path] | None = None, context: str | None = None) -> Access:
    """Return the access that a context of these kubeconfigs describes. Raises ConfigError.

    Without ``paths`` they are those that kubectl reads, without ``context`` it is the current one.
    """
    files = list(paths) if paths is not None else kubeconfig_paths(os.environ.get("KUBECONFIG"))
    existing = [path for path in files if path.is_file()]
    if not existing:
        raise ConfigError(
            f"there is no kubeconfig {' or '.join(map(str, files))}: name one that is there with --kubeconfig, or make"
            " one with `orchestr8 kubeconfig` on a master"
        )
    documents = [(path, _read(path)) for path in existing]
    name = context or next((str(doc["current-context"]) for _, doc in documents if doc.get("current-context")), "")
    if not name:
        raise ConfigError(f"{existing[0]}: no current-context is set: choose one with --context")
    _, context_entry = _named(documents, "contexts", name)
    cluster_file, cluster = _named(documents, "clusters", str(context_entry.get("cluster", "")))
    user_file, user = _named(documents, "users", str(context_entry.get("user", "")))
    if "exec" in user or "auth-provider" in user:
        raise ConfigError(f"{user_file}: login by a helper program is not supported: use a certificate or a token")
    return Access(
        servers=_servers(cluster_file, cluster),
        namespace=str(context_entry.get("namespace") or "default"),
        context=name,
        ca_pem=_data(cluster_file, cluster, "certificate-authority"),
        certificate_pem=_data(user_file, user, "client-certificate"),
        key_pem=_data(user_file, user, "client-key"),
        token=_token(user_file, user),
        verify=not cluster.get("insecure-skip-tls-verify", False),
        user=str(user.get("as") or ""),
        groups=tuple(map(str, user.get("as-groups") or ())),
        proxy_url=_proxy_url(cluster_file, cluster),
        tls_server_name=_tls_server_name(cluster_file, cluster),
    )


def parse_proxy_url(text: str) -> SplitResult:
    """Split a proxy's URL. Raises ConfigError, which does not quote it because it may hold a password."""
    with suppress(ValueError):
        url = urlsplit(text)
        if url.scheme in PROXY_PORTS and url.hostname and url.port != 0:
            return url
    raise ConfigError("proxy-url must be http://HOST:PORT, https://HOST:PORT or socks5://HOST:PORT")


class ClosingSocket(ssl.SSLSocket):
    """Close the descriptor when the server has reset the connection before TLS began.

    Python reads once from a socket that it finds disconnected, and leaves it open when that read fails.
    """

    def recv(self, buflen: int = 1024, flags: int = 0) -> bytes:
        try:
            return super().recv(buflen, flags)
        except OSError:
            if self.version() is None:
                self.close()
            raise


def ssl_context(access: Access) -> ssl.SSLContext:
    """Return the TLS settings of an access. Raises ConfigError if certificate or key cannot be used."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.sslsocket_class = ClosingSocket
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])
    try:
        if not access.verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        elif access.ca_pem is not None:
            context.load_verify_locations(cadata=access.ca_pem.decode("ascii"))
        else:
            context.load_default_certs()
        if access.certificate_pem is not None and access.key_pem is not None:
            _load_pair(context, access.certificate_pem + b"\n" + access.key_pem)
    except (ssl.SSLError, UnicodeDecodeError) as error:
        raise ConfigError(f"context {access.context}: certificate or key cannot be used: {error}") from error
    return context


def was_closed(connection: socket.socket) -> bool:
    """Return whether the server has closed an idle connection, or said something that nobody asked for.

    A request goes over such a connection only to be lost, and whoever sent a write would not know whether it was done.
    """
    if connection.fileno() < 0:
        return True
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(0))


def _load_pair(context: ssl.SSLContext, pem: bytes) -> None:
    """Load a certificate with its key. ``load_cert_chain`` takes only paths, and no key may lie in a temporary file."""
    descriptor = os.memfd_create("client", os.MFD_CLOEXEC)
    try:
        os.write(descriptor, pem)
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    finally:
        os.close(descriptor)


def _read(path: Path) -> dict[str, Any]:
    text = _text(path, path)
    try:
        return plain_yaml.read(text)
    except plain_yaml.NotPlain:
        return _read_any_yaml(path, text)


def _read_any_yaml(path: Path, text: str) -> dict[str, Any]:
    from orchestr8.api import yaml_values

    try:
        documents = yaml_values.documents(text, depth=_DEPTH, values=_VALUES, object_of=_last_of_each_key)
        _, document = next(documents, (1, None))
    except yaml_values.YamlError as error:
        line, message = text_files.likely_mistake(text) or (error.line, str(error))
        raise ConfigError(f"{path}:{line}: {message}") from error
    if not isinstance(document, dict):
        line, message = text_files.likely_mistake(text) or (1, "this is not a kubeconfig")
        raise ConfigError(f"{path}:{line}: {message}")
    return document


def _last_of_each_key(pairs: list[tuple[str, Any, int]]) -> dict[str, Any]:
    return {key: value for key, value, _ in pairs}


def _text(config: Path, path: Path) -> str:
    """Read a text file that the kubeconfig ``config`` names, or that file itself. Raises ConfigError."""
    try:
        return text_files.decode(path.read_bytes())
    except OSError as error:
        raise ConfigError(f"{config}: {path.name} cannot be read: {error.strerror}") from error
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from error


def _named(documents: list[tuple[Path, dict[str, Any]]], section: str, name: str) -> tuple[Path, dict[str, Any]]:
    names = []
    for path, document in documents:
        for entry in document.get(section) or []:
            if isinstance(entry, dict) and entry.get("name") == name:
                return path, entry.get(section.removesuffix("s")) or {}
            names.append(str(entry.get("name")) if isinstance(entry, dict) else "?")
    raise ConfigError(f"{documents[0][0]}: {section} has no {name!r}; there are: {', '.join(names) or 'none'}")


def _servers(path: Path, cluster: dict[str, Any]) -> tuple[str, ...]:
    first = str(cluster.get("server") or "")
    servers = [first] if first else []
    for extension in cluster.get("extensions") or []:
        if isinstance(extension, dict) and extension.get("name") == EXTENSION:
            servers += [str(server) for server in (extension.get("extension") or {}).get("servers") or []]
    if not servers or not all(server.startswith("https://") for server in servers):
        raise ConfigError(f"{path}: cluster.server must be https://host:port")
    return tuple(dict.fromkeys(server.rstrip("/") for server in servers))


def _proxy_url(path: Path, cluster: dict[str, Any]) -> str:
    text = str(cluster.get("proxy-url") or "")
    if text:
        try:
            parse_proxy_url(text)
        except ConfigError as error:
            raise ConfigError(f"{path}: cluster.{error.message}") from error
    return text


def _tls_server_name(path: Path, cluster: dict[str, Any]) -> str:
    name = str(cluster.get("tls-server-name") or "")
    if name and not re.fullmatch(_SERVER_NAME, name, re.ASCII):
        raise ConfigError(f"{path}: cluster.tls-server-name must be a host name or an IP address, not {name!r}")
    return name


def _data(path: Path, section: dict[str, Any], key: str) -> bytes | None:
    inline, file = section.get(f"{key}-data"), section.get(key)
    try:
        if inline:
            return base64_text.decode(str(inline))
        return (path.parent / str(file)).read_bytes() if file else None
    except (OSError, ValueError) as error:
        raise ConfigError(f"{path}: {key}: {error}") from error


def _token(path: Path, user: dict[str, Any]) -> str | None:
    if user.get("token"):
        return str(user["token"])
    if user.get("tokenFile"):
        return _text(path, path.parent / str(user["tokenFile"])).strip()
    return None
