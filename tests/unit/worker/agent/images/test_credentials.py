"""Tests of the registry credentials and mirrors that a pull gets from pull secrets and cluster settings."""

from __future__ import annotations

import base64
import json

import pytest

from orchestr8.api.cluster.image_settings import RegistrySettings
from orchestr8.api.core.configuration import Secret
from orchestr8.api.images.names import parse
from orchestr8.api.meta import LocalObjectReference, ObjectMeta
from orchestr8.api.well_known import BASIC_AUTH_SECRET, DOCKER_CFG_SECRET, DOCKER_CONFIG_JSON_SECRET
from orchestr8.worker.agent.images import registries
from orchestr8.worker.runtime.image_store import PullCredentials, RegistryTrust

ANN, BOB = PullCredentials(username="ann", password="a:b"), PullCredentials(username="bob", password="b")


def config_json(**auths: object) -> Secret:
    data = {".dockerconfigjson": json.dumps({"auths": auths}).encode()}
    return Secret(metadata=ObjectMeta(name="s", namespace="default"), type=DOCKER_CONFIG_JSON_SECRET, data=data)


def given(login: PullCredentials) -> dict[str, str]:
    return {"auth": base64.b64encode(f"{login.username}:{login.password}".encode()).decode()}


@pytest.mark.parametrize(
    ("key", "name", "fits"),
    [
        ("registry.lab:5000", "registry.lab:5000/team/web", True),
        ("registry.lab", "registry.lab:5000/team/web", False),
        ("https://registry.lab/v2/", "registry.lab/web", True),
        ("registry.lab/team", "registry.lab/team/web", True),
        ("registry.lab/team", "registry.lab/teams/web", False),
        ("docker.io/web", "docker.io/library/web", True),
        ("docker.io/web", "docker.io/library/other", False),
        ("web", "docker.io/library/web", False),
        ("*.lab", "registry.lab/web", True),
        ("*.lab", "a.registry.lab/web", False),
        ("https://index.docker.io/v1/", "docker.io/library/web", True),
        ("docker.io", "docker.io/library/web", True),
        ("other.lab", "registry.lab/web", False),
    ],
)
def test_pull_secret_key_matches_the_images_it_names(key: str, name: str, fits: bool) -> None:
    known = registries.registry_logins([config_json(**{key: given(ANN)})])
    assert registries.logins(known, name) == ((ANN,) if fits else ())


def test_most_specific_key_is_tried_first() -> None:
    known = registries.registry_logins([config_json(**{"registry.lab": given(ANN), "registry.lab/team": given(BOB)})])
    assert registries.logins(known, "registry.lab/team/web") == (BOB, ANN)


def test_legacy_dockercfg_and_plain_fields_are_supported() -> None:
    data = {".dockercfg": json.dumps({"registry.lab": {"username": "bob", "password": "b"}}).encode()}
    old = Secret(metadata=ObjectMeta(name="s"), type=DOCKER_CFG_SECRET, data=data)
    assert registries.logins(registries.registry_logins([old]), "registry.lab/web") == (BOB,)


@pytest.mark.parametrize(
    "data", [b"", b"[]", b"{", b'{"auths": 3}', b'{"auths": {"r.lab": 3}}', b'{"auths": {"r": {}}}', b'{"\xff": 1}']
)
def test_malformed_secret_yields_no_credentials(data: bytes) -> None:
    broken = Secret(metadata=ObjectMeta(name="s"), type=DOCKER_CONFIG_JSON_SECRET, data={".dockerconfigjson": data})
    assert registries.registry_logins([broken]) == ()


def test_repr_of_credentials_hides_the_password() -> None:
    assert "a:b" not in repr(ANN)


HUB = RegistrySettings(prefix="docker.io", mirrors=("one.lab/hub", "two.lab:5000"))
PRIVATE = RegistrySettings(
    prefix="one.lab", ca_bundle="PEM", insecure=True, credentials=LocalObjectReference(name="one")
)


def test_mirrors_are_tried_in_order_before_the_registry() -> None:
    assert registries.pull_names(parse("web"), [HUB, PRIVATE]) == (
        "one.lab/hub/library/web",
        "two.lab:5000/library/web",
        "docker.io/library/web",
    )
    assert registries.pull_names(parse("else.lab/web"), [HUB]) == ("else.lab/web",)


@pytest.mark.parametrize(
    ("prefix", "image", "asked"),
    [
        ("docker.io", "docker.io/nginx", "mirror.lab/library/nginx"),
        ("docker.io/library", "index.docker.io/nginx", "mirror.lab/nginx"),
        ("index.docker.io", "nginx", "mirror.lab/library/nginx"),
        ("docker.io/nginx", "docker.io/nginx", "mirror.lab"),
        ("docker.io/nginx", "nginx/unit", "mirror.lab/unit"),
        ("docker.io/nginx", "redis", "docker.io/library/redis"),
    ],
)
def test_every_spelling_of_docker_hub_finds_its_mirror(prefix: str, image: str, asked: str) -> None:
    assert registries.pull_names(parse(image), [RegistrySettings(prefix=prefix, mirrors=("mirror.lab",))])[0] == asked


def test_longest_prefix_wins_and_matches_whole_path_segments() -> None:
    part = RegistrySettings(prefix="docker.io/team", mirrors=("three.lab",))
    assert registries.pull_names(parse("team/web"), [HUB, part])[0] == "three.lab/web"
    assert registries.pull_names(parse("teams/web"), [HUB, part])[0] == "one.lab/hub/teams/web"


def test_credentials_are_used_only_for_their_own_registry() -> None:
    held = Secret(
        metadata=ObjectMeta(name="one", namespace="kube-system"),
        type=BASIC_AUTH_SECRET,
        data={"username": b"bob", "password": b"b"},
    )
    known = {("kube-system", "one"): held}

    def secret(namespace: str, name: str) -> Secret | None:
        return known.get((namespace, name))

    of_mirror = registries.cluster_logins("one.lab/hub/library/web", [HUB, PRIVATE], secret)
    assert registries.logins(of_mirror, "one.lab/hub/library/web") == (BOB,)
    assert registries.cluster_logins("docker.io/library/web", [HUB, PRIVATE], secret) == ()


def test_trust_settings_are_merged_by_host() -> None:
    more = RegistrySettings(prefix="one.lab/deep", ca_bundle="MORE")
    assert registries.trust([HUB, PRIVATE, more]) == RegistryTrust(
        authorities={"one.lab": "PEM\nMORE\n"}, insecure=("one.lab",)
    )
