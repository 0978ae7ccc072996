"""The connection to the cluster that the options select, and resource discovery.

Discovery documents are cached on disk for ten minutes per server, as in kubectl, and refreshed when a name is not
found. The masters' current addresses are cached too, so that a kubeconfig keeps working even if all of them change.
"""

from __future__ import annotations

import builtins
import json
import re
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar
from urllib.parse import urlsplit

from orchestr8.cli.deps import command_deps
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.http import ApiClient, StaleAnswer
from orchestr8.client import access, resources
from orchestr8.client.access import Access
from orchestr8.client.resources import Catalogue, Resource, with_query
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.util.atomic_files import replace_file
from orchestr8.util.names import host_port

if TYPE_CHECKING:
    from orchestr8.api.cluster.upgrade_gate import Feature

MASTERS_PATH = "/orchestr8/v1/masters"
CLONES_PATH = "/orchestr8/v1/clones"
SOURCES_PATH = "/orchestr8/v1/sources"
_DISCOVERY_SECONDS = 600
_LAST_SERVER_SECONDS = 60
_LOCALHOST = "127.0.0.1"
_PAGE_SIZE = 500
T = TypeVar("T")
_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "": 1}
_DURATION_PART = r"(\d++\.?\d*+|\.\d++)([smhd]|\Z)"


class ResourceRef(NamedTuple):
    """A reference to one object, or to a whole collection if ``name`` is "".

    An empty ``namespace`` means the command's namespace.
    """

    resource: Resource
    name: str = ""
    namespace: str = ""

    @property
    def text(self) -> str:
        return f"{self.resource.full_name}/{self.name}"


class Cluster:
    """A connection to one cluster and its resource catalogue.

    ``namespace`` comes from -n or else from the context, and ``explicit_namespace`` only from -n. ``user`` and
    ``groups`` are impersonated. ``applied`` collects the objects that the command changed, for the dashboard link.
    Procedures take their time from ``clock`` and their keys from ``random_bytes``, so that they can be simulated.
    """

    def __init__(
        self,
        paths: Sequence[Path],
        context: str | None,
        namespace: str | None,
        user: str | None = None,
        groups: tuple[str, ...] = (),
    ) -> None:
        self.paths = paths
        self.clock, self.random_bytes = command_deps()
        self.access: Access = access.load(paths, context)
        self.login_hint = ""  # replaces the usual advice after a 401
        if self.access.token_source is not None:
            self._use_own_login()
        if groups and not user:
            raise BadRequest("--as-group requires --as")
        if user:
            self.access = replace(self.access, user=user, groups=groups)
        self.explicit_namespace = namespace or None
        self.namespace = namespace or self.access.namespace
        self.applied: list[ResourceRef] = []
        self._reads_stale = False
        self._stale_from: set[str] = set()
        self.api = self.new_api_client()
        self._catalogue: Catalogue | None = None
        self._fresh = False

    def _use_own_login(self) -> None:
        """Read the tokens of `orchestr8 login` directly, which saves starting a second copy of this program."""
        from orchestr8.cli.transport.token_cache import TokenCache
        from orchestr8.client.exec_plugin import ExecPlugin

        plugin = self.access.token_source
        if isinstance(plugin, ExecPlugin) and (cache := TokenCache.from_arguments(plugin.arguments)):
            self.access = replace(self.access, token_source=cache)
            self.login_hint = cache.login_hint

    def read_stale(self) -> None:
        """Allow any master to serve later reads from its local copy, and print the copy's age to stderr."""
        self._reads_stale = True
        self.api.close()
        self.api = self.new_api_client()

    def use_masters(self, masters: Sequence[dict[str, Any]]) -> None:
        """Prefer these masters from now on, for example because the current one was removed."""
        servers = [*self._api_urls(masters), *self.access.servers]
        self.api.close()
        self.api = ApiClient(self.access, servers)

    def new_api_client(self) -> ApiClient:
        """Open another connection, for use in another thread."""
        servers = [*self.access.servers, *self._cached_servers().get("servers", ())]
        answered = _read_cache(self._cache_path("answered"), _LAST_SERVER_SECONDS)
        if answered in servers:  # so that only one command, not every one, waits for a dead master's timeout
            servers.insert(0, answered)
        return ApiClient(self.access, servers, self._print_stale_heading if self._reads_stale else None)

    def require_upgraded(self, feature: Feature) -> None:
        """Raise Conflict if the master that this command talks to lacks the feature."""
        from orchestr8.api.cluster.upgrade_gate import require_upgraded  # imported late to keep startup fast

        version = self.api.get("/version")["gitVersion"].partition("+orchestr8-")[2]
        require_upgraded(feature, {f"the master at {self.api.server}": version})

    def external_server(self) -> str:
        """Return the URL of a master for links, which are usually opened on another machine.

        A master's own kubeconfig lists localhost before the real addresses, which may have changed since it was
        written. A kubeconfig with only localhost is for a tunnel, which the browser needs too.
        """
        listed = [each for each in self.access.servers if urlsplit(each).hostname != _LOCALHOST]
        if urlsplit(self.api.server).hostname != _LOCALHOST or not listed:
            return self.api.server
        current = [each for each in self._cached_servers().get("servers", ()) if urlsplit(each).hostname != _LOCALHOST]
        return next((each for each in listed if each in current), (current or listed)[0])

    def _print_stale_heading(self, response: StaleAnswer) -> None:
        if response.answered_by not in self._stale_from:
            self._stale_from.add(response.answered_by)
            echo(stale_heading(response), err=True)

    def find(self, name: str) -> Resource:
        return self._query_catalogue(lambda catalogue: catalogue.find(name))

    def find_all(self, names: str) -> list[Resource]:
        return self._query_catalogue(lambda catalogue: catalogue.find_all(names))

    def by_kind(self, api_version: str, kind: str) -> Resource | None:
        resource = self.catalogue().by_kind(api_version, kind)
        return resource or (None if self._fresh else self.catalogue(fresh=True).by_kind(api_version, kind))

    def items(self, words: Sequence[str]) -> list[ResourceRef]:
        """Parse arguments such as ``pods``, ``pods,svc``, ``pod web`` or ``pod/web deploy/api``.

        Raises BadRequest.
        """
        if not words:
            raise BadRequest("specify a kind such as `pods`, or an object such as `pod/NAME`")
        if any("/" in word for word in words):
            words = [part for word in words for part in word.split(",") if part]
        if any("/" in word for word in words):
            if not all("/" in word for word in words):
                raise BadRequest("use either KIND NAME... or KIND/NAME..., not both")
            parts = [word.partition("/") for word in words]
            return [ResourceRef(self.find(kind), name) for kind, _, name in parts]
        matching = self.find_all(words[0])
        if len(words) > 1 and len(matching) > 1:
            raise BadRequest("names cannot be combined with several kinds")
        return [ResourceRef(resource, name) for resource in matching for name in (words[1:] or [""])]

    def path(self, item: ResourceRef, subresource: str = "") -> str:
        return item.resource.path(item.namespace or self.namespace, item.name, subresource)

    def get(self, item: ResourceRef) -> dict[str, Any]:
        document: dict[str, Any] = self.api.get(self.path(item))
        return document

    def list(self, resource: Resource, namespace: str | None, **query: Any) -> Iterator[dict[str, Any]]:
        """Yield every object of a resource, fetching page by page. A ``namespace`` of None means all namespaces.

        ``query`` may contain labelSelector and fieldSelector.
        """
        kind = {"apiVersion": resource.api_version, "kind": resource.kind}
        token = ""
        while True:
            page = self.api.get(with_query(resource.path(namespace), {**query, "limit": _PAGE_SIZE, "continue": token}))
            yield from ({**kind, **each} for each in page.get("items") or ())
            token = (page.get("metadata") or {}).get("continue") or ""
            if not token:
                return

    def catalogue(self, *, fresh: bool = False) -> Catalogue:
        if self._catalogue is None or fresh:
            cache = self._cache_path("discovery", self.access.servers[0])
            documents = None if fresh else _read_cache(cache, _DISCOVERY_SECONDS)
            if documents is None:
                self._fresh = True
                documents = [self.api.get(path, resources.DISCOVERY_ACCEPT) for path in resources.DISCOVERY_PATHS]
                _write_cache(cache, documents)
            self._catalogue = resources.parse(documents)
        return self._catalogue

    def _query_catalogue(self, lookup: Callable[[Catalogue], T]) -> T:
        try:
            return lookup(self.catalogue())
        except BadRequest:
            if self._fresh:
                raise
            return lookup(self.catalogue(fresh=True))

    def close(self) -> None:
        """Close the connection, after refreshing the cached master addresses if a response flagged a change."""
        if self.api.failed_over:
            _write_cache(self._cache_path("answered"), self.api.server)
        if self.api.masters_mark not in ("", self._cached_servers().get("mark")):
            self._cache_servers()
        self.api.close()

    def read_record(self, name: str) -> builtins.list[Any]:
        """Return a list that an earlier command on this computer has cached for this cluster."""
        cached = _read_cache(self._cache_path(name), age_seconds=None)
        return cached if isinstance(cached, list) else []

    def write_record(self, name: str, entries: Sequence[Any]) -> None:
        _write_cache(self._cache_path(name), entries)

    def _cached_servers(self) -> dict[str, Any]:
        cached = _read_cache(self._servers_path(), age_seconds=None)
        return cached if isinstance(cached, dict) else {}

    def _cache_servers(self) -> None:
        """Cache the masters' current addresses. A user who may not list them keeps using the kubeconfig's."""
        try:
            masters = self.api.get(MASTERS_PATH).get("masters") or ()
        except Orchestr8Error:
            return
        servers = self._api_urls(joined_masters(masters))
        _write_cache(self._servers_path(), {"mark": self.api.masters_mark, "servers": servers})

    def _servers_path(self) -> Path:
        """A restored copy has the same CA as the original, but a kubeconfig with other addresses."""
        return self._cache_path("servers", " ".join(self.access.servers))

    def _api_urls(self, masters: Sequence[dict[str, Any]]) -> builtins.list[str]:
        port = urlsplit(self.api.server).port or 443
        return [f"https://{host_port(each['address'].rpartition(':')[0], port)}" for each in masters]

    def _cache_path(self, name: str, server: str = "") -> Path:
        """Return the path of a cache file for this cluster (identified by its CA), or for one of its servers."""
        key = f"{zlib.crc32(self.access.ca_pem or b''):08x}" + (f"-{zlib.crc32(server.encode()):08x}" if server else "")
        return Path.home() / ".cache" / "orchestr8" / f"{name}-{key}.json"


def joined_masters(masters: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Omit the invited masters, whose ID is "?". After a restore, the original cluster may still run there."""
    return [each for each in masters if each.get("id") != "?"]


def _read_cache(cache: Path, age_seconds: float | None) -> Any:
    """Return a cache file's contents, or None if it is missing or older than ``age_seconds``."""
    try:
        if age_seconds is None or time.time() - cache.stat().st_mtime < age_seconds:
            return json.loads(cache.read_bytes())
    except (OSError, ValueError):
        return None
    return None


def _write_cache(cache: Path, documents: Any) -> None:
    """Write a cache file, ignoring errors. An unwritable home directory only costs an extra request."""
    try:
        cache.parent.mkdir(parents=True, exist_ok=True)
        replace_file(cache, json.dumps(documents).encode(), 0o600, is_durable=False)
    except OSError:
        return


def stale_heading(response: StaleAnswer) -> str:
    age = "age unknown" if response.age_seconds is None else f"{response.age_seconds:.0f} s old"
    return f"(stale: {age}, answered by {response.answered_by})"


def duration_seconds(text: str) -> float:
    """Parse ``90``, ``5m`` or ``1d12h``: unlike the API, options accept days and bare seconds. Raises Failure."""
    if not re.fullmatch(f"(?:{_DURATION_PART})*", text):
        raise Failure(f"{text!r} is not a duration: write 90s, 5m or 1h30m", exit_code=2)
    if found := re.search(r"([hd])[\d.]+\Z", text):
        meant = text + ("m" if found[1] == "h" else "h")
        raise Failure(f"{text!r} is not a duration: its last number needs a unit, as in {meant}", exit_code=2)
    return sum((float(number) * _UNITS[unit] for number, unit in re.findall(_DURATION_PART, text)), 0.0)


def split_lines(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the lines of a stream, without line endings."""
    rest = b""
    for chunk in chunks:
        *complete, rest = (rest + chunk).split(b"\n")
        yield from complete
    if rest:
        yield rest
