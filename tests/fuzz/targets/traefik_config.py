"""Translate a Traefik setup to routes. The first byte of an input chooses the file, or the labels, that it fills."""

from __future__ import annotations

import codecs
from dataclasses import replace

from orchestr8 import limits
from orchestr8.api.validation import syntax
from orchestr8.compose.from_docker.containers import DockerConfig, DockerContainer, DockerHostConfig
from orchestr8.compose.from_docker.traefik import TraefikRoute, find_routes, setup_object
from orchestr8.compose.from_docker.traefik_setup import find_setup
from orchestr8.compose.objects import Notes
from orchestr8.compose.pasted import load_pasted
from tests.fuzz.target import Target

_PROJECT = load_pasted("shop", "services: {web: {image: web}}", "")
_PROXY = DockerContainer(
    id="a",
    path_name="/proxy",
    image="a",
    config=DockerConfig(image="traefik:v3"),
    host_config=DockerHostConfig(network_mode="host"),
)
_FILES = {
    "/traefik.toml": b"""providers = {docker = {}, file.directory = "/d"}
[entryPoints]
a = {address = ":80", http.redirections.entryPoint = {to = "b", priority = 99}}
b = {address = ":443", http.tls = {}}
""",
    "/d/a.yaml": b"""http:
 routers: {b: {rule: Host(`a.test`), priority: 1}}
 middlewares: {m: {ipAllowList: {sourceRange: [127.0.0.0/8]}}}
""",
    "labels": b"""routers.a.rule=Host(`a.test`) && PathPrefix(`/a`)
routers.a.middlewares=m@file,s,u
middlewares.s.stripprefix.prefixes=/a
middlewares.u.basicauth.users=a:b
services.a.loadbalancer.server.port=80
""",
}


def run(data: bytes) -> None:
    name, content = list(_FILES)[sum(data[:1]) % len(_FILES)], data[1:]
    routes = _translate(_FILES | {name: content})
    assert routes or content != _FILES[name]
    assert not any(syntax.subdomain(each.host) or syntax.port(each.port) for each in routes)
    if routes and name != "labels" and content.isascii() and b"\r" not in content:
        assert _translate(_FILES | {name: codecs.BOM_UTF8 + content.replace(b"\n", b"\r\n")}) == routes


def _translate(files: dict[str, bytes]) -> list[TraefikRoute]:
    lines = files["labels"].decode(errors="replace").splitlines()
    labels = dict(f"traefik.http.{each}".partition("=")[::2] for each in lines)
    project, notes = replace(_PROJECT, services={"web": {"labels": labels}}), Notes()
    setup = find_setup(project, [_PROXY.with_files({**files})], notes)
    setup_object(project.name, setup)
    routes = find_routes(project, setup, notes)
    return [] if notes.refusals else routes


TARGET = Target(
    run,
    seeds=lambda: (bytes([index]) + content for index, content in enumerate(_FILES.values())),
    max_bytes=64 * limits.KIB,
    budget_seconds=2.0,
    words=(b"chain.middlewares", b"\nrouters.a.priority=", b"\nrouters.b.rule=", b'constraints = ""', b"null", b"[]"),
)
