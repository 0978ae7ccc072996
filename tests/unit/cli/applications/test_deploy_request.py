"""Tests of the pure steps between the options of `deploy` and the request that the cluster gets."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from orchestr8.api.application import ApplicationSource, ApplicationSpec, BuildOptions, ComposeOptions
from orchestr8.applications.objects import DeployOptions
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.cli.applications.builds.secrets import BuildSecret
from orchestr8.cli.applications.deploy.parsing import parse_list
from orchestr8.cli.applications.deploy.repository import follow_request
from orchestr8.cli.applications.deploy.request import BuildFlags, ComposeFlags, DeployRequest, GitFlags
from orchestr8.cli.applications.deploy.source_options import with_remembered_options

SHOP = Path("/shop")
PLAIN = DeployRequest(release=ReleaseRequest(application=DeployOptions(name="", image="")))
CONTAINER = ApplicationSpec(
    source=ApplicationSource(
        build=BuildOptions(dockerfile="live.dockerfile", target="web", secrets=("id=a,src=../key",), local=True)
    )
)
PROJECT = ApplicationSpec(
    source=ApplicationSource(
        compose=ComposeOptions(files=("live.yaml",), profiles=("jobs",), env_files=("live.env",), service="web")
    ),
    hosts=("shop.example.org",),
)


def test_remembered_build_options_fill_the_request_and_list_every_file() -> None:
    request, files = with_remembered_options(PLAIN, CONTAINER, SHOP)
    secrets = (BuildSecret("a", path="/shop/../key"),)
    assert request.build == BuildFlags(dockerfile="live.dockerfile", target="web", secrets=secrets, local=True)
    assert files == [
        ("--dockerfile", "live.dockerfile", SHOP / "live.dockerfile"),
        ("--build-secret", "id=a,src=../key", SHOP / "../key"),
    ]


def test_remembered_compose_options_fill_the_request_and_list_every_file() -> None:
    request, files = with_remembered_options(PLAIN, PROJECT, SHOP)
    assert request.compose == ComposeFlags(files=("/shop/live.yaml",), profiles=("jobs",), service="web")
    assert request.env_files == ("/shop/live.env",)
    assert [each.path for each in files] == [SHOP / "live.yaml", SHOP / "live.env"]
    assert not with_remembered_options(PLAIN, replace(PROJECT, hosts=()), SHOP)[0].compose.service


@pytest.mark.parametrize("spec", [CONTAINER, PROJECT])
def test_removed_options_are_not_filled_in(spec: ApplicationSpec) -> None:
    build = BuildFlags(dockerfile="", target="", secrets=(), local=False)
    request = replace(PLAIN, build=build, compose=ComposeFlags(files=(), profiles=(), service=""), env_files=())
    assert with_remembered_options(request, spec, SHOP) == (request, [])


@pytest.mark.parametrize(
    ("values", "compose", "previews"),
    [
        ((), None, (None, ())),
        (("",), ComposeOptions(files=("",)), ("", ())),
        (("a", "", "b"), ComposeOptions(files=("a", "b")), ("a", ("b",))),
    ],
)
def test_master_can_tell_an_omitted_list_from_a_removed_one(values, compose, previews) -> None:
    given = parse_list(values)
    request = replace(PLAIN, compose=ComposeFlags(files=given), git=GitFlags(previews=given))
    sent = follow_request(request, request.release)
    assert sent.compose == compose
    assert (sent.previews, sent.other_previews) == previews
