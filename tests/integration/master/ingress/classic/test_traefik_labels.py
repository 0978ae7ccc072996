"""The same labels and requests go to real Traefik, and through `compose up --from-docker`'s translation to HAProxy."""

from __future__ import annotations

import contextlib
import http.client
import itertools
import json
import random
import ssl
from collections import Counter
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

from orchestr8.cli.applications.compose.from_docker.engine import EngineClient
from orchestr8.compose.files import Options
from orchestr8.compose.from_docker import traefik
from orchestr8.compose.from_docker.traefik_setup import find_setup, read_setup
from orchestr8.compose.objects import Notes
from orchestr8.compose.project import load
from tests.cluster.api import until
from tests.support.compose.traefik import OFFLINE, container, mock_docker, running_traefik
from tests.support.ingress.classic.annotated import login
from tests.support.ingress.classic.objects import tls, view_of
from tests.support.ingress.proxy.routes import HTTP, HTTPS
from tests.support.ports import free_port
from tests.support.seeds import seeds

BATCH_PROJECTS, PROJECTS_MAX, TRANSLATED_MIN, REQUESTS = 30, 120, 5, 40
SERVICES = ("web", "api")
PREFIXES = ("/", "/admin", "/admin/", "/admin/open", "/a", "/api", "/api/", "/api/v1", "/wp-login", "/API")
ENDINGS = ("", "", "/", "/x", ".php", "istrator/", ";x", "/x%2Fy", "?/admin")
ODD_ENDINGS = ("/.", "/x/..", "//../admin", "/../admin", "%2Fx", "%2f..%2fadmin", "/%2e%2e/admin", "../x", "%3B", "#")
USERS = "{}:{{SHA}}UWuXg/ylF+7L0dBk2i0WUxCxl1k="  # the password is p
MIDDLEWARES = {
    "ann.basicauth.users": USERS.format("ann"),
    "bob.basicAuth.users": USERS.format("bob"),
    "office.ipallowlist.sourcerange": "192.0.2.0/24",
    "local.ipAllowList.sourceRange": "192.0.2.1, 127.0.0.0/8",
    "https.redirectscheme.scheme": "https",
    "zip.compress": "true",
    "strip.stripprefix.prefixes": "/api/,/admin",
    "cut.stripprefix.prefixes": "/a",
    "both.chain.middlewares": "zip,ann",
}
FILE_MIDDLEWARES = {
    "staff": {"chain": {"middlewares": ["bob"]}},
    "bob": {"basicAuth": {"users": [USERS.format("bob")]}},
}
CATCH_ALL = {"rule": "HostRegexp(`.+`)", "entrypoints": "web", "middlewares": "https", "priority": "45"}
# Each variant has settings of Traefik, and routers in the labels of its own container.
VARIANTS = [
    ({}, {}),
    ({"entryPoints.websecure.http.tls": "true", "providers.docker.exposedByDefault": "false"}, {"all": CATCH_ALL}),
    ({"entryPoints.vpn.asDefault": "true", "entryPoints.web.http.middlewares": "local@docker"}, {}),
    ({"providers.docker.constraints": "Label(`zone`, `public`) && !(Label(`a`, `b`) || Label(`hidden`, `1`))"}, {}),
    ({"entryPoints.web.http.redirections.entryPoint.to": "websecure", "entryPoints.websecure.asDefault": "true"}, {}),
    ({"entryPoints.web.http.middlewares": "ann@docker", "entryPoints.web.http.sanitizePath": "false"}, {}),
]
SECURE = {"entrypoints": "websecure", "tls": "true"}
# The routers of label sets that are common in practice, and must be translated with every variant.
COMMON = [
    [
        ("web", {"rule": "Host(`HOST`)", **SECURE}),
        ("web", {"rule": "Host(`HOST`) && PathPrefix(`/admin`)", "middlewares": "ann", **SECURE}),
        ("web", {"rule": "Host(`HOST`) && (PathPrefix(`/wp-login`) || Path(`/a`))", "middlewares": "office", **SECURE}),
        ("web", {"rule": "Host(`HOST`)", "entrypoints": "web", "middlewares": "https"}),
    ],
    [
        ("web", {"rule": "Host(`HOST`)", "middlewares": "staff@file", **SECURE}),
        ("api", {"rule": "Host(`HOST`) && PathPrefix(`/api/`)", "middlewares": "strip,zip", **SECURE}),
    ],
    [
        ("web", {"rule": "Host(`HOST`)", "middlewares": "both@docker", "priority": "100", **SECURE}),
        ("api", {"rule": "Host(`HOST`) && PathPrefix(`/api`)", **SECURE}),
    ],
]


class Served(NamedTuple):
    service: str
    path: str
    prefix: str | None


def random_router(dice: random.Random) -> dict[str, str]:
    path, other = (f"{dice.choice(['PathPrefix'] * 3 + ['Path'])}(`{dice.choice(PREFIXES)}`)" for _ in range(2))
    rules = [
        *["Host(`HOST`)", f"Host(`HOST`) && {path}"] * 4,
        f"{path}&&Host(`HOST`)".replace("`", '"'),
        f"Host(`HOST`) && ({path} || {other})",
        f"Host(`www.HOST`) || Host(`HOST`) && {path}",
        "Host(`HOST`) || Host(`a-name-that-makes-the-rule-long.HOST`)",
    ]
    unusual = [f"Host(`HOST`) && !{path}", "Host(`HOST`, `www.HOST`)", f"Host(`HOST`)\n&& {path}"]
    router = {"rule": dice.choice(unusual if dice.random() < 0.04 else rules)}
    if names := dice.sample(
        [each.partition(".")[0] for each in MIDDLEWARES] + ["staff@file"], dice.choice([0, 1, 1, 2])
    ):
        router["middlewares"] = ",".join(names)
    return router | dice.choice([{}, {}, {"priority": str(dice.choice([0, 1, -5, 40, 50, 1000]))}])


def random_project(dice: random.Random) -> list[tuple[str, dict[str, str]]]:
    """Return routers, each with its service. The service "other" is in another project."""
    listeners = [SECURE, {"entrypoints": "web"}, {"entrypoints": "web,websecure"}, {"tls": "true"}, {}]
    usual = dice.choice([SECURE, SECURE, *listeners])
    unusual = [*listeners, {"entrypoints": "vpn"}, {"entrypoints": "websecure"}]
    return [
        (
            dice.choice(SERVICES) if number == 0 or dice.random() < 0.9 else "other",
            random_router(dice) | (usual if dice.random() < 0.8 else dice.choice(unusual)),
        )
        for number in range(dice.randint(1, 4))
    ]


def labels_by_service(project: str, routers: list, dice: random.Random | None) -> dict[str, dict[str, str]]:
    found: dict[str, dict[str, str]] = {}
    for number, (service, router) in enumerate(routers):
        if service not in found:
            found[service] = {"traefik.enable": "true", "zone": "public"}
            if dice is not None and dice.random() < 0.25:
                found[service] = dice.choice([{"zone": "public"}, {"traefik.enable": "1"}, {"traefik.enable": "false"}])
                found[service] |= dice.choice([{}, {"hidden": "1"}])
        for key, value in router.items():
            found[service][f"traefik.http.routers.{project}-{number}.{key}"] = value.replace("HOST", f"{project}.test")
    return found


def random_path(dice: random.Random, routers: list) -> tuple[str, bool]:
    """Return a path, and whether it is one that browsers send."""
    named = [each for each in PREFIXES if any(f"`{each}`" in router["rule"] for _, router in routers)]
    start = dice.choice(named if named and dice.random() < 0.6 else PREFIXES)
    path = dice.choice([start, start, start.rstrip("/"), start.upper()]) + dice.choice(ENDINGS)
    path = "/" + path.lstrip("/").replace("//", "/")
    if dice.random() < 0.7:
        return path, True
    odd = [start + dice.choice(ODD_ENDINGS), f"/{path}", f"/%2F{path[1:]}", f"/x/..{path}", path.replace("a", "%61")]
    return dice.choice([odd[0], *odd]), False


def traefik_arguments(settings: dict[str, str], directory: Path, *, uses_file: bool) -> list[str]:
    (directory / "dynamic").mkdir()
    (directory / "dynamic" / "login.yml").write_text(yaml.safe_dump({"http": {"middlewares": FILE_MIDDLEWARES}}))
    settings = settings | OFFLINE | {"providers.file.directory": str(directory / "dynamic")}
    settings["providers.providersThrottleDuration"] = "10ms"
    if not uses_file:
        return [f"--{key}={value}" for key, value in settings.items()]
    tree: dict = {}
    for key, value in settings.items():
        *parents, last = key.split(".")
        node = tree
        for each in parents:
            node = node.setdefault(each, {})
        node[last] = {} if last == "tls" else [value] if last == "middlewares" else value
    (directory / "static.yml").write_text(yaml.safe_dump(tree))
    return [f"--configFile={directory}/static.yml", *(f"--{key}={value}" for key, value in OFFLINE.items())]


class Client(contextlib.ExitStack):
    """Keeps a connection to a proxy for each host and scheme."""

    def __init__(self, address: str, ports: dict[str, int], services: dict[str, str]) -> None:
        super().__init__()
        self._address, self._ports, self._services = address, ports, services
        self._connections: dict[tuple[str, str], http.client.HTTPConnection] = {}
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._context.check_hostname, self._context.verify_mode = False, ssl.CERT_NONE

    def get(self, scheme: str, host: str, path: str, user: str) -> Served | None:
        """Return what a backend received, or None if the proxy did not forward the request."""
        if (connection := self._connections.get((scheme, host))) is None:
            connection = http.client.HTTPConnection(self._address, self._ports[scheme], timeout=60)
            self._connections[scheme, host] = self.enter_context(contextlib.closing(connection))
        try:
            if connection.sock is None:
                connection.connect()
                if scheme == "https":
                    connection.sock = self._context.wrap_socket(connection.sock, server_hostname=host)
        except (ConnectionError, ssl.SSLError):
            connection.close()
            return None
        connection.request("GET", path, headers={"Host": host, **(login(user, "p") if user else {})})
        response = connection.getresponse()
        body, backend = response.read(), response.getheader("x-echo-backend")
        if backend is None:
            return None
        seen = json.loads(body)
        return Served(self._services.get(backend, backend), seen["path"], seen["headers"].get("x-forwarded-prefix"))


def translate(project: str, labels: dict[str, dict[str, str]], containers: tuple) -> tuple[list[dict], list[str]]:
    """Return the objects in a namespace of the project's name, or the refusals."""
    services = {name: {"image": name, "labels": each} for name, each in labels.items() if name in SERVICES}
    Path("compose.yaml").write_text(json.dumps({"name": project, "services": services}))
    loaded, notes = load(Options()), Notes()
    setup = read_setup(project, [traefik.setup_object(project, find_setup(loaded, containers, notes))])
    routes = traefik.find_routes(loaded, setup, notes)
    objects = traefik.route_objects(project, routes, {name: name for name in services})
    objects += map(tls, {traefik.tls_secret_name(each.host) for each in routes if each.has_https})
    for each in objects:
        each["metadata"]["namespace"] = project
        if each["kind"] == "Service":
            each["spec"]["clusterIP"] = f"10.96.0.{1 + SERVICES.index(each['metadata']['name'].partition('-')[0])}"
    return objects, notes.refusals


@pytest.fixture(scope="module")
def backend_ports(echoes):
    return {name: echoes.start(name)[1] for name in (*SERVICES, "other")}


@pytest.mark.program(
    "Traefik", "ran its main job", "served generated Docker labels, for comparison with their translation"
)
@pytest.mark.parametrize("seed", seeds(len(VARIANTS)))
def test_a_request_is_served_only_if_traefik_served_it(seed, serve, backend_ports, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    dice, (settings, edge_routers) = random.Random(seed), VARIANTS[seed % len(VARIANTS)]
    common = {f"common{number}": each for number, each in enumerate(COMMON)}
    # These routers work once Traefik has loaded both providers.
    last = {"rule": "Host(`HOST`)", "entrypoints": "web,websecure", "middlewares": "staff@file"}
    edge = labels_by_service("edge", [("", each) for each in (last, last | SECURE, *edge_routers.values())], None)[""]
    edge |= {f"traefik.http.middlewares.{key}": value for key, value in MIDDLEWARES.items()}
    ports = {name: free_port() for name in ("web", "websecure", "vpn")}
    published = {"web": ("", "80"), "websecure": ("", "443"), "vpn": ("127.0.0.1", "8000")}
    bindings = {f"{ports[name]}/tcp": [{"HostIp": ip, "HostPort": port}] for name, (ip, port) in published.items()}
    projects, labels, reported = {}, {}, {}

    def add_projects(added: dict[str, list], dice: random.Random | None) -> dict[str, tuple[list[dict], list[str]]]:
        """Start the projects' containers, and return their translations."""
        for name, routers in added.items():
            projects[name], labels[name] = routers, labels_by_service(name, routers, dice)
            for service, each in labels[name].items():
                project = name if service in SERVICES else f"{name}-other"
                reported[f"{project}-{service}"] = container(project, service, each, backend_ports[service])
        inventory = EngineClient(socket_path).inventory("edge").containers
        return {name: translate(name, labels[name], inventory) for name in added}

    with mock_docker(reported, tmp_path) as socket_path, contextlib.ExitStack() as stack:
        settings = settings | {f"entryPoints.{name}.address": f":{port}" for name, port in ports.items()}
        settings["providers.docker.endpoint"] = f"unix://{socket_path}"
        arguments = traefik_arguments(settings, tmp_path, uses_file=dice.random() < 0.5)
        reported["edge-traefik"] = container(
            "edge", "traefik", edge, backend_ports["other"], Args=arguments, HostConfig={"PortBindings": bindings}
        )
        results = add_projects(common, None)
        assert [results[name][1] for name in common] == [[]] * len(common)
        for first in range(0, PROJECTS_MAX, BATCH_PROJECTS):  # most random projects are refused
            results |= add_projects({f"p{first + n}": random_project(dice) for n in range(BATCH_PROJECTS)}, dice)
            moved = {name: objects for name, (objects, refusals) in results.items() if not refusals}
            if len(moved) >= len(common) + TRANSLATED_MIN:
                break
        stack.enter_context(running_traefik(arguments, tmp_path))
        ingress_class = {"metadata": {"name": "orchestr8"}, "spec": {"controller": "orchestr8.io/ingress"}}
        proxy = serve(view_of({"kind": "IngressClass", **ingress_class}, *itertools.chain(*moved.values())))
        echo_names = {f"10.96.0.{number}:{backend_ports[name]}": name for number, name in enumerate(SERVICES, 1)}
        ours = stack.enter_context(Client(proxy.address, {"http": HTTP, "https": HTTPS}, echo_names))
        theirs = stack.enter_context(Client("127.0.0.1", {"http": ports["web"], "https": ports["websecure"]}, {}))
        until(
            "Traefik has loaded the labels",
            lambda: theirs.get("https", "edge.test", "/", "bob"),
            holds=bool,
            seconds=120,
        )

        counts = Counter()
        for name in moved:
            schemes = ["https" if "tls" in projects[name][0][1] else "http"] * 2
            for _ in range(REQUESTS):
                path, is_ordinary = random_path(dice, projects[name])
                host = dice.choice([f"{name}.test"] * 9 + [f"www.{name}.test"])
                request = dice.choice([*schemes, "http", "https"]), host, path, dice.choice(["", "", "ann", "bob"])
                expected, actual = theirs.get(*request), ours.get(*request)
                case = f"{request} with {json.dumps(labels[name], indent=1)}"
                if is_ordinary and (expected is None or expected.service in SERVICES):
                    assert actual == expected, case
                elif actual is not None:
                    assert expected is not None and actual.service == expected.service, case
                counts["served" if actual else "denied"] += 1
    assert len(moved) >= len(common) + TRANSLATED_MIN, results
    assert min(counts["served"], counts["denied"]) >= REQUESTS, counts
