"""Loading of a cluster's servers and credentials from kubeconfig files.

Several files are merged as in kubectl: the first file that defines a name wins. kubectl supports one server per
cluster; our extension lists every master, so that clients can fail over. Paths in a file are relative to that file.
Format: Kubernetes reference, kubeconfig v1.
"""

from __future__ import annotations

import os
import re
import select
import socket
import ssl
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlsplit

from orchestr8.api.encoding import base64_text
from orchestr8.errors import ConfigError
from orchestr8.manifests import yaml_values
from orchestr8.util import text_files

# Duplicated from pki/kubeconfig.py, so that clients do not import the CA code.
EXTENSION = "orchestr8.io/servers"

PROXY_PORTS = {"http": 80, "https": 443, "socks5": 1080}  # the schemes that kubectl supports

_SERVER_NAME = r"(?=.{1,253}$)([\w-]{1,63}\.)*[\w-]{1,63}\.?|[0-9a-fA-F:]*:[0-9a-fA-F:]*:[0-9a-fA-F.]*"
_DEPTH, _VALUES = 64, 1_000_000  # generous, because a kubeconfig may list many clusters


@dataclass(frozen=True, slots=True)
class Access:
    """A cluster's servers and the user's credentials. ``servers`` are ``https://host:port``, preferred first.

    ``user`` and ``groups`` are impersonated. Without a certificate or token, the API returns 401. ``proxy_url`` applies
    to all servers, and ``tls_server_name`` only to the first (see ``certificate_name``). ``token_source`` returns
    a token that can change over time, and may block.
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
    proxy_url: str = field(default="", repr=False)  # may contain a password
    tls_server_name: str = ""
    token_source: Callable[[], str] | None = field(default=None, repr=False, compare=False)

    def certificate_name(self, server: str) -> str:
        """Return the name that the certificate of ``server`` must have.

        A kubeconfig's tls-server-name describes its ``server``. The other masters have certificates of their own.
        """
        return (self.tls_server_name if server == self.servers[0] else "") or urlsplit(server).hostname or ""

    @property
    def headers(self) -> tuple[tuple[str, str], ...]:
        """Return the authentication and impersonation headers for each request."""
        bearer = self.token or (self.token_source() if self.token_source is not None else None)
        token = [("Authorization", f"Bearer {bearer}")] if bearer else []
        user = [("Impersonate-User", self.user)] if self.user else []
        return (*token, *user, *(("Impersonate-Group", group) for group in self.groups))


def default_kubeconfig() -> Path:
    """Return the path of the default kubeconfig."""
    return Path.home() / ".kube" / "config"


def kubeconfig_paths(named: str | None) -> list[Path]:
    """Split the colon-separated value of $KUBECONFIG or --kubeconfig, falling back to the default kubeconfig."""
    return [Path(part) for part in (named or "").split(":") if part] or [default_kubeconfig()]


def context_names(paths: Iterable[Path]) -> list[str]:
    """Return the names of all contexts in these kubeconfigs. Raises ConfigError."""
    entries = [each for path in paths if path.is_file() for each in read_kubeconfig(path).get("contexts") or ()]
    return sorted({str(each["name"]) for each in entries if isinstance(each, dict) and "name" in each})


def load(paths: Iterable[Path] | None = None, context: str | None = None) -> Access:
    """Load a context from these kubeconfigs. Raises ConfigError.

    ``paths`` defaults to the files that kubectl reads, and ``context`` to the current context.
    """
    files = list(paths) if paths is not None else kubeconfig_paths(os.environ.get("KUBECONFIG"))
    existing = [path for path in files if path.is_file()]
    if not existing:
        raise ConfigError(
            f"no kubeconfig found at {' or '.join(map(str, files))}: specify one with --kubeconfig, or create one "
            "with `orchestr8 kubeconfig` on a master"
        )
    documents = [(path, read_kubeconfig(path)) for path in existing]
    name = context or next((str(doc["current-context"]) for _, doc in documents if doc.get("current-context")), "")
    if not name:
        raise ConfigError(f"{existing[0]}: no current-context is set: choose one with --context")
    _, context_entry = _find_entry(documents, "contexts", name)
    cluster_file, cluster = _find_entry(documents, "clusters", str(context_entry.get("cluster", "")))
    user_file, user = _find_entry(documents, "users", str(context_entry.get("user", "")))
    if "auth-provider" in user:
        raise ConfigError(
            f"{user_file}: auth-provider is not supported: use `orchestr8 login URL`, a certificate or a token"
        )
    return Access(
        servers=_servers(cluster_file, cluster),
        namespace=str(context_entry.get("namespace") or "default"),
        context=name,
        ca_pem=_read_data(cluster_file, cluster, "certificate-authority"),
        certificate_pem=_read_data(user_file, user, "client-certificate"),
        key_pem=_read_data(user_file, user, "client-key"),
        token=_token(user_file, user),
        verify=not cluster.get("insecure-skip-tls-verify", False),
        user=str(user.get("as") or ""),
        groups=tuple(map(str, user.get("as-groups") or ())),
        proxy_url=_proxy_url(cluster_file, cluster),
        tls_server_name=_tls_server_name(cluster_file, cluster),
        token_source=_exec_plugin(user_file, user["exec"], cluster_file, cluster) if user.get("exec") else None,
    )


def _exec_plugin(user_file: Path, entry: Any, cluster_file: Path, cluster: dict[str, Any]) -> Callable[[], str]:
    import base64

    from orchestr8.client.exec_plugin import ExecPlugin

    fields = ("server", "tls-server-name", "insecure-skip-tls-verify", "proxy-url")
    info = {name: cluster[name] for name in fields if name in cluster}
    if ca_pem := _read_data(cluster_file, cluster, "certificate-authority"):
        info["certificate-authority-data"] = base64.b64encode(ca_pem).decode()
    return ExecPlugin(user_file, entry, info)


def parse_proxy_url(text: str) -> SplitResult:
    """Parse a proxy URL. Raises ConfigError, which does not quote the URL because it may contain a password."""
    with suppress(ValueError):
        url = urlsplit(text)
        if url.scheme in PROXY_PORTS and url.hostname and url.port != 0:
            return url
    raise ConfigError("proxy-url must be http://HOST:PORT, https://HOST:PORT or socks5://HOST:PORT")


class ClosingSocket(ssl.SSLSocket):
    """A TLS socket that does not leak its descriptor if the server resets the connection before the handshake.

    Python reads once from a socket that it finds disconnected, and leaves it open if that read fails.
    """

    def recv(self, buflen: int = 1024, flags: int = 0) -> bytes:
        try:
            return super().recv(buflen, flags)
        except OSError:
            if self.version() is None:
                self.close()
            raise


def ssl_context(access: Access) -> ssl.SSLContext:
    """Build the TLS context for an ``Access``. Raises ConfigError if the certificate or key is invalid."""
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
            _load_pair(context, access.certificate_pem, access.key_pem)
    except (ssl.SSLError, TypeError, ValueError) as error:
        raise ConfigError(f"context {access.context}: invalid certificate or key: {error}") from error
    return context


def was_closed(connection: socket.socket) -> bool:
    """Return whether the server has closed an idle connection or sent unexpected data on it.

    A request on such a connection would be lost, and the outcome of a write would be unknown.
    """
    if connection.fileno() < 0:
        return True
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(0))


def _load_pair(context: ssl.SSLContext, certificate_pem: bytes, key_pem: bytes) -> None:
    """``load_cert_chain`` needs a path, but an unprotected key must not touch the disk."""
    if sys.platform == "linux":
        with os.fdopen(os.memfd_create("client", os.MFD_CLOEXEC), "wb", buffering=0) as memory:
            memory.write(certificate_pem + b"\n" + key_pem)
            context.load_cert_chain(f"/proc/self/fd/{memory.fileno()}")
    else:
        import tempfile

        from cryptography.hazmat.primitives import serialization

        key = serialization.load_pem_private_key(key_pem, None)
        password = os.urandom(32).hex().encode()
        encryption = serialization.BestAvailableEncryption(password)
        encrypted = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
        # One file may hold both the certificate and the key.
        certificates = re.findall(rb"-{5}BEGIN CERTIFICATE-{5}[^-]+-{5}END CERTIFICATE-{5}", certificate_pem)
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            file.write(b"\n".join((*certificates, encrypted)))
            context.load_cert_chain(file.name, password=password)


def read_kubeconfig(path: Path) -> dict[str, Any]:
    """Parse one kubeconfig file. Raises ConfigError."""
    text = _read_text(path, path)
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


def _read_text(config: Path, path: Path) -> str:
    """Read the kubeconfig ``config`` or a text file that it refers to. Raises ConfigError."""
    try:
        return text_files.decode(path.read_bytes())
    except OSError as error:
        raise ConfigError(f"{config}: cannot read {path.name}: {error.strerror}") from error
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from error


def _find_entry(documents: list[tuple[Path, dict[str, Any]]], section: str, name: str) -> tuple[Path, dict[str, Any]]:
    names = []
    for path, document in documents:
        for entry in document.get(section) or []:
            if isinstance(entry, dict) and entry.get("name") == name:
                return path, entry.get(section.removesuffix("s")) or {}
            names.append(str(entry.get("name")) if isinstance(entry, dict) else "?")
    raise ConfigError(f"{documents[0][0]}: {name!r} not found in {section}; available: {', '.join(names) or 'none'}")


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


def _read_data(path: Path, section: dict[str, Any], key: str) -> bytes | None:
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
        return _read_text(path, path.parent / str(user["tokenFile"])).strip()
    return None
