"""Tests of reading a Dockerfile."""

from __future__ import annotations

import pytest

from orchestr8.api.images.builds import ImageDetails, ImageHealthCheck, read_details
from orchestr8.api.images.dockerfile import Dockerfile
from orchestr8.errors import BadRequest

TEXT = """\
ARG VERSION="1" OTHER
from --platform=$BUILDPLATFORM \\
  # a comment
  r.lab/go:${OTHER:-$VERSION} as Build
RUN --mount=type=bind,from=r.lab/tools:$TARGETARCH,target=/t python <<'END'
from os import path
END
FROM r.lab/unused:1
FROM node AS node
ENV PORT 80
EXPOSE $PORT 53/udp
FROM node
COPY --from=build /a /a
VOLUME ["/data", "/logs"]
"""


def test_only_the_images_of_needed_stages_are_found_and_renamed() -> None:
    dockerfile = Dockerfile(TEXT, {"VERSION": "2"}, "", "arm64")
    assert {each.exact for each in dockerfile.base_images()} == {
        "r.lab/go:2",
        "r.lab/tools:arm64",
        "docker.io/library/node:latest",
    }
    assert [line for line in dockerfile.with_local_names().splitlines() if line not in TEXT] == [
        "  r.lab/go:2 as Build",
        "RUN --mount=type=bind,from=r.lab/tools:arm64,target=/t python <<'END'",
        "FROM docker.io/library/node:latest AS node",
    ]
    assert dockerfile.details() == ImageDetails(architecture="arm64", ports=(80,), volumes=("/data", "/logs"))


def test_health_check_is_read_from_the_dockerfile_and_from_the_image() -> None:
    text = 'FROM a AS b\nHEALTHCHECK --interval=1m30s --retries=5 CMD check it\nFROM b\nSHELL ["bash", "-c"]\n'
    expected = ImageHealthCheck(command=("bash", "-c", "check it"), interval_seconds=90, retries=5)
    assert Dockerfile(text, {}, "", "amd64").details().health_check == expected
    assert Dockerfile(f"{text}HEALTHCHECK NONE", {}, "", "amd64").details().health_check is None
    stored = b"""{"architecture": "amd64", "config": {"Shell": ["bash", "-c"],
        "Healthcheck": {"Test": ["CMD-SHELL", "check it"], "Interval": 90000000000, "Retries": 5}}}"""
    assert read_details(stored).health_check == expected


def test_here_documents_need_a_newer_podman() -> None:
    Dockerfile(TEXT, {}, "", "amd64").check_syntax("5.4.2")
    Dockerfile("FROM a\nRUN echo 'a <<B c' $((1<<2)) --link", {}, "", "amd64").check_syntax("4.3.1")
    with pytest.raises(BadRequest, match=r"line 5: .*4\.3\.1 does not support here-documents.*--local"):
        Dockerfile(TEXT, {}, "", "amd64").check_syntax("4.3.1")


def test_bind_mounts_disable_the_cache_of_an_old_podman() -> None:
    assert [Dockerfile(TEXT, {}, "", "amd64").is_cacheable(each) for each in ("4.3.1", "5.4.2")] == [False, True]
    assert Dockerfile("FROM a\nRUN --mount=type=cache,target=/c b", {}, "", "amd64").is_cacheable("4.3.1")


@pytest.mark.parametrize(
    ("text", "target", "message"),
    [("", "", "no FROM"), ("FROM", "", "line 1"), ("\nFROM a:$UNSET", "", "line 2"), (TEXT, "x", "build, node")],
)
def test_mistakes_are_explained(text: str, target: str, message: str) -> None:
    with pytest.raises(BadRequest, match=message):
        Dockerfile(text, {}, target, "amd64").base_images()
