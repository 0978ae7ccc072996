"""Tests of unusual YAML, which must give a value within the limits or an error with its line."""

from __future__ import annotations

import pytest

from orchestr8.manifests import manifest_text
from orchestr8.manifests.manifest_text import ManifestError
from orchestr8.master.apiserver.formats.manifests import manifest_budget


def nested(levels: int, inner: str) -> str:
    return "[" * levels + inner + "]" * levels


def test_depth_limit_includes_aliases() -> None:
    anchors = f"z: {nested(63, '')}\na: &a [{nested(20, '1')}, 1]\nb: &b {nested(21, '*a')}\nc: "
    assert manifest_text.value((anchors + nested(21, "*b")).encode(), "f")
    with pytest.raises(ManifestError, match=r"f:4: nested deeper than 64 levels after \*b is expanded"):
        manifest_text.value((anchors + nested(22, "*b")).encode(), "f")


@pytest.mark.parametrize("text", [b"!%c0%80 a", b"a: !%ed%a0%80 b", b"%TAG !a! %c0%80\n--- a"])
def test_tag_that_is_not_utf_8_is_rejected(text: bytes) -> None:
    with pytest.raises(ManifestError, match=r"^f:\d: "):
        manifest_text.parse(text, "f")


def test_json_integer_beyond_the_range_of_a_float_is_read_as_in_yaml() -> None:
    assert manifest_text.value(b'{"a": %s}' % (b"9" * 400), "f") == manifest_text.value(b"a: " + b"9" * 400, "f")


def test_float_keys_count_more_towards_the_limit_on_values() -> None:
    keys = b", ".join(b"%d.5" % number for number in range(6_000))
    with pytest.raises(ManifestError, match="exceeds the limit of 30000 YAML values"):
        manifest_text.parse(b"a: {%s}" % keys, "f", usage=manifest_budget())
