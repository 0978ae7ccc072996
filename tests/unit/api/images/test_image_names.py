"""Tests that image names are normalised and rejected as in Kubernetes."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.api.images.names import InvalidImageName, complete, parse

DIGEST = f"sha256:{'a1' * 32}"


@pytest.mark.parametrize(
    ("text", "exact"),
    [
        ("web", "docker.io/library/web:latest"),
        ("web:2", "docker.io/library/web:2"),
        ("docker.io/nginx", "docker.io/library/nginx:latest"),
        ("index.docker.io/nginx:1", "docker.io/library/nginx:1"),
        ("docker.io/library/nginx", "docker.io/library/nginx:latest"),
        ("quay.io/nginx", "quay.io/nginx:latest"),
        ("team/web", "docker.io/team/web:latest"),
        ("index.docker.io/team/web:1", "docker.io/team/web:1"),
        ("localhost/web:1", "localhost/web:1"),
        ("registry.lab:5000/a/b-c/web_x", "registry.lab:5000/a/b-c/web_x:latest"),
        (f"web@{DIGEST}", f"docker.io/library/web@{DIGEST}"),
        (f"registry.lab:5000/web:1.2@{DIGEST}", f"registry.lab:5000/web@{DIGEST}"),
    ],
)
def test_name_is_expanded_to_a_full_reference(text: str, exact: str) -> None:
    assert complete(text) == exact


def test_tag_is_kept_alongside_a_digest() -> None:
    reference = parse(f"registry.lab/web:1.2@{DIGEST}")
    assert (reference.tag, reference.digest) == ("1.2", DIGEST)


@pytest.mark.parametrize(
    "text", ["", "Web", "web:", "web:-x", "web@sha256:12", "a//b", "registry.lab:5000/", "web:1:2", "-a/b", "x" * 300]
)
def test_invalid_name_is_rejected_and_quoted(text: str) -> None:
    with pytest.raises(InvalidImageName) as refused:
        parse(text)
    assert f'"{text}"' in refused.value.message


@given(st.text(max_size=80))
def test_normalising_arbitrary_text_is_idempotent_or_rejected(text: str) -> None:
    try:
        exact = complete(text)
    except InvalidImageName:
        return
    assert complete(exact) == exact
