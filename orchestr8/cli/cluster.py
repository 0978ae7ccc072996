"""Open the cluster that the options choose, and find its resources.

The discovery documents are cached on disk for ten minutes per server, as kubectl does; a name that they lack is looked
up afresh. The present addresses of the masters are cached too, so that a kubeconfig survives all of them moving.
"""

from __future__ import annotations

import builtins
import functools
import json
import sys
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple, TypeVar
from urllib.parse import urlsplit

import click

from orchestr8.cli.failures import CHECK_FAILED, Failure, failure, failure_of_file
from orchestr8.cli.http import ApiClient, StaleAnswer
from orchestr8.cli.options import CLUSTER_OPTIONS, option_value, with_cluster_options
from orchestr8.client import access, resources
from orchestr8.client.access import Access
from orchestr8.client.resources import Catalogue, Resource, with_query
from orchestr8.errors import BadRequest, Orchestr8Error
from orchestr8.names import host_port

_DISCOVERY_SECONDS = 600
_ANSWERED_SECONDS = 60
_PAGE = 500
F = TypeVar("F", bound=Callable[..., Any])
T = TypeVar("T")
_UNITS = {"s": 1, "m": 60, "h": 3600, "d": 86_400}


class ResourceRef(NamedTuple):
    """Refer to one object, or to a whole collection if ``name`` is "".

    An empty ``namespace`` stands for the command's.
    """

    resource: Resource
    name: str = ""
    namespace: str = ""

    @property
    def text(self) -> str:
        return f"{self.resource.full_name}/{self.name}"


class Cluster:
    """Send requests to one cluster and know its resources.

    ``namespace`` is that of -n, else the context's; ``namespace_asked`` is that of -n alone. ``user`` and ``groups``
    are whom to impersonate. ``applied`` has the objects of the command's files, for the address of its page.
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
        self.access: Access = access.load(paths, context)
        if groups and not user:
            raise BadRequest("--as-group needs --as: it adds a group to the user to impersonate")
        if user:
            self.access = replace(self.access, user=user, groups=groups)
        self.namespace_asked = namespace or None
        self.namespace = namespace or self.access.namespace
        self.applied: list[ResourceRef] = []
        self._reads_stale = False
        self._stale_from: set[str] = set()
        self.api = self.another_api()
        self._catalogue: Catalogue | None = None
        self._fresh = False

    def read_stale(self) -> None:
        """Let any master answer reads from its own copy from now on, and print to stderr how old that may be."""
        self._reads_stale = True
        self.api.close()
        self.api = self.another_api()

    def use_masters(self, masters: Sequence[dict[str, Any]]) -> None:
        """Ask these masters first from now on: the one that has answered so far may have been removed."""
        servers = [*self._servers_of(masters), *self.access.servers]
        self.api.close()
        self.api = ApiClient(self.access, servers)

    def another_api(self) -> ApiClient:
        """Open another connection, for use in another thread."""
        servers = [*self.access.servers, *self._cached_servers().get("servers", ())]
        answered = _read_cache(self._cache("answered"), _ANSWERED_SECONDS)
        if answered in servers:  # a dead master then costs its time-out once, not with every command
            servers.insert(0, answered)
        return ApiClient(self.access, servers, self._print_stale_heading if self._reads_stale else None)

    def _print_stale_heading(self, answer: StaleAnswer) -> None:
        if answer.answered_by not in self._stale_from:
            self._stale_from.add(answer.answered_by)
            click.echo(stale_heading(answer), err=True)

    def find(self, name: str) -> Resource:
        return self._look_up(lambda catalogue: catalogue.find(name))

    def find_all(self, names: str) -> list[Resource]:
        return self._look_up(lambda catalogue: catalogue.find_all(names))

    def by_kind(self, api_version: str, kind: str) -> Resource | None:
        resource = self.catalogue().by_kind(api_version, kind)
        return resource or (None if self._fresh else self.catalogue(fresh=True).by_kind(api_version, kind))

    def items(self, words: Sequence[str]) -> list[ResourceRef]:
        """Parse the words that name objects: ``pods``, ``pods,svc``, ``pod web``, ``pod/web deploy/api``. Raises
        BadRequest."""
        if not words:
            raise BadRequest("name what you want: a kind such as `pods`, or `pod/NAME`")
        if any("/" in word for word in words):
            words = [part for word in words for part in word.split(",") if part]
        if any("/" in word for word in words):
            if not all("/" in word for word in words):
                raise BadRequest("write either KIND NAME... or KIND/NAME...")
            parts = [word.partition("/") for word in words]
            return [ResourceRef(self.find(kind), name) for kind, _, name in parts]
        matching = self.find_all(words[0])
        if len(words) > 1 and len(matching) > 1:
            raise BadRequest("names can follow one kind only")
        return [ResourceRef(resource, name) for resource in matching for name in (words[1:] or [""])]

    def path(self, item: ResourceRef, subresource: str = "") -> str:
        return item.resource.path(item.namespace or self.namespace, item.name, subresource)

    def get(self, item: ResourceRef) -> dict[str, Any]:
        document: dict[str, Any] = self.api.get(self.path(item))
        return document

    def list(self, resource: Resource, namespace: str | None, **query: Any) -> Iterator[dict[str, Any]]:
        """Yield every object of a resource, page by page, of all namespaces if ``namespace`` is None.

        ``query`` may have labelSelector and fieldSelector.
        """
        kind = {"apiVersion": resource.api_version, "kind": resource.kind}
        token = ""
        while True:
            page = self.api.get(with_query(resource.path(namespace), {**query, "limit": _PAGE, "continue": token}))
            yield from ({**kind, **each} for each in page.get("items") or ())
            token = (page.get("metadata") or {}).get("continue") or ""
            if not token:
                return

    def catalogue(self, *, fresh: bool = False) -> Catalogue:
        if self._catalogue is None or fresh:
            cache = self._cache("discovery", self.access.servers[0])
            documents = None if fresh else _read_cache(cache, _DISCOVERY_SECONDS)
            if documents is None:
                self._fresh = True
                documents = [self.api.get(path, resources.DISCOVERY_ACCEPT) for path in resources.DISCOVERY_PATHS]
                _write_cache(cache, documents)
            self._catalogue = resources.parse(documents)
        return self._catalogue

    def _look_up(self, question: Callable[[Catalogue], T]) -> T:
        try:
            return question(self.catalogue())
        except BadRequest:
            if self._fresh:
                raise
            return question(self.catalogue(fresh=True))

    def close(self) -> None:
        """Close the connection.

        Learn the masters' addresses first if the mark in the answers says that they have changed.
        """
        if self.api.passed_over:
            _write_cache(self._cache("answered"), self.api.server)
        if self.api.masters_mark not in ("", self._cached_servers().get("mark")):
            self._cache_servers()
        self.api.close()

    def _cached_servers(self) -> dict[str, Any]:
        cached = _read_cache(self._cache("servers"), age_seconds=None)
        return cached if isinstance(cached, dict) else {}

    def _cache_servers(self) -> None:
        """Cache the present addresses of all masters. Somebody who may not list them keeps using the kubeconfig's."""
        try:
            masters = self.api.get("/orchestr8/v1/masters").get("masters") or ()
        except Orchestr8Error:
            return
        _write_cache(self._cache("servers"), {"mark": self.api.masters_mark, "servers": self._servers_of(masters)})

    def _servers_of(self, masters: Sequence[dict[str, Any]]) -> builtins.list[str]:
        port = urlsplit(self.api.server).port or 443
        return [f"https://{host_port(each['address'].rpartition(':')[0], port)}" for each in masters]

    def _cache(self, what: str, server: str = "") -> Path:
        """Return the path of a cache file for this cluster, which its CA identifies, or for one server of it."""
        of = f"{zlib.crc32(self.access.ca_pem or b''):08x}" + (f"-{zlib.crc32(server.encode()):08x}" if server else "")
        return Path.home() / ".cache" / "orchestr8" / f"{what}-{of}.json"


def _read_cache(cache: Path, age_seconds: float | None) -> Any:
    """Return what a cache file holds, or None if it is missing or too old. Without ``age_seconds`` any age will do."""
    try:
        if age_seconds is None or time.time() - cache.stat().st_mtime < age_seconds:
            return json.loads(cache.read_bytes())
    except (OSError, ValueError):
        return None
    return None


def _write_cache(cache: Path, documents: Any) -> None:
    """Write a cache file.

    If the home directory cannot be written, each command sends one request more and nothing is lost.
    """
    try:
        cache.parent.mkdir(parents=True, exist_ok=True)
        temporary = cache.with_suffix(".new")
        temporary.write_text(json.dumps(documents))
        temporary.replace(cache)
    except OSError:
        return


# -- options ----------------------------------------------------------------------------------------------


def with_cluster(command: F) -> F:
    """Add the options that choose a cluster, and pass the open Cluster first.

    Its errors end the command with their code.
    """

    @with_cluster_opener
    @functools.wraps(command)
    def run(choose: Callable[[], Cluster], *args: Any, **options: Any) -> Any:
        with reporting_errors():
            cluster = choose()
            try:
                result = command(cluster, *args, **options)
                print_page_address(cluster)
                return result
            except SystemExit as ended:
                if ended.code == CHECK_FAILED:  # bad news is an answer too
                    print_page_address(cluster)
                raise
            finally:
                cluster.close()

    return run  # type: ignore[return-value]


def print_page_address(cluster: Cluster) -> None:
    """End the answer of the running command with the address of its page, if it has one and a terminal shows it."""
    if sys.stdout.isatty():
        from orchestr8.cli import pages  # loaded here because scripts never need it

        context = click.get_current_context()
        applied = [(each.resource, each.namespace, each.name) for each in cluster.applied]
        address = pages.address_of(context, cluster.api.server, cluster.namespace, cluster.find, applied)
        if address and pages.is_for_people(context):
            click.echo(f"\nIn the dashboard: {address}")


def with_cluster_opener(command: F) -> F:
    """Add the same options as ``with_cluster``, but pass a function that opens the Cluster, for verbs that may not need
    one."""

    @with_cluster_options()
    @functools.wraps(command)
    def run(*args: Any, **options: Any) -> Any:
        return command(
            open_chosen_cluster,
            *args,
            **{name: value for name, value in options.items() if name not in CLUSTER_OPTIONS},
        )

    return run  # type: ignore[return-value]


def open_chosen_cluster() -> Cluster:
    """Open the cluster that the options choose, whether they stand behind the verb or before it."""
    kubeconfig, context, namespace, user, groups = map(
        option_value, ("kubeconfig", "context", "namespace", "user", "groups")
    )
    return Cluster(access.kubeconfig_paths(kubeconfig), context, namespace, user, groups or ())


def with_stale_option(command: F) -> F:
    """Add --stale to a verb that reads. This decorator stands below ``with_cluster``."""

    @click.option(
        "--stale", is_flag=True, help="Let any master answer from its own copy, which may be old; its age is printed."
    )
    @functools.wraps(command)
    def run(cluster: Cluster, *args: Any, stale: bool, **options: Any) -> Any:
        if stale:
            cluster.read_stale()
        return command(cluster, *args, **options)

    return run  # type: ignore[return-value]


def stale_heading(answer: StaleAnswer) -> str:
    age = "age unknown" if answer.age_seconds is None else f"{answer.age_seconds:.0f} s old"
    return f"(stale: {age}, answered by {answer.answered_by})"


class reporting_errors:
    """Turn errors of errors.py and of files into a Failure, which click shows and ends the program with its exit code.

    ``of_api`` is explained at ``failure``.
    """

    def __init__(self, *, of_api: bool = True) -> None:
        self._of_api = of_api

    def __enter__(self) -> None:
        return None

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: Any) -> None:
        if isinstance(error, Orchestr8Error):
            raise failure(error, of_api=self._of_api) from error
        if isinstance(error, OSError) and error.filename is not None:
            raise failure_of_file(error) from error


def duration_seconds(text: str) -> float:
    """Return the seconds of ``90``, ``90s``, ``5m`` or ``1h30m``. Raises Failure with exit code 2."""
    total, number = 0.0, ""
    for char in text:
        if char.isdigit() or char == ".":
            number += char
        elif char in _UNITS and number:
            total, number = total + float(number) * _UNITS[char], ""
        else:
            raise Failure(f"{text!r} is not a duration: write 90s, 5m or 1h30m", exit_code=2)
    return total + float(number or 0)


def split_lines(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the whole lines of a stream, without their ends."""
    rest = b""
    for piece in pieces:
        *complete, rest = (rest + piece).split(b"\n")
        yield from complete
    if rest:
        yield rest
