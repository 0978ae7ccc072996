"""Tests that the fast kubeconfig parser either agrees with the YAML library or falls back to it."""

import subprocess

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.client import plain_yaml
from orchestr8.manifests import yaml_values
from orchestr8.pki import ca, certificates
from tests.cluster.cluster import KUBECTL
from tests.support.kubeconfigs import render_kubeconfig
from tests.support.pki.identities import NOW

_WORDS = [
    "a",
    "b-c",
    "Yes",
    "null",
    "Null",
    "false",
    "{}",
    '""',
    "1",
    "a:",
    "a:b",
    "a: b",
    "a #b",
    "-",
    "- a",
    " a",
    "",
]
_LINES = st.tuples(
    st.sampled_from(["", " ", "  ", "    ", "\t"]),
    st.sampled_from(["", "", "- ", "-  "]),
    st.sampled_from(["", "k:", "k: ", "l:", "l: ", "on: "]),
    st.sampled_from(_WORDS),
).map("".join)
_VALUES = st.recursive(
    st.sampled_from(["a", "https://h:1", "x+/y==", None, True, "", "no", "1", {}]),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from("kl"), inner, max_size=2),
    max_leaves=8,
)


def _by_the_library(text):
    def object_of(pairs):
        return {key: value for key, value, _ in pairs}

    ((_, document),) = yaml_values.documents(text, depth=64, values=10_000, object_of=object_of)
    return document


def test_kubeconfigs_written_by_us_or_kubectl_use_the_fast_path(tmp_path):
    file = tmp_path / "config"
    file.write_text(render_kubeconfig(ca.create(NOW), certificates.admin(), ["https://a:1", "https://b:1"], NOW))
    ours = file.read_text()
    change = [KUBECTL, f"--kubeconfig={file}", "config", "set-context", "--current", "--namespace=shop"]
    subprocess.run(change, check=True, capture_output=True)
    assert file.read_text() != ours
    for text in (ours, file.read_text()):
        assert plain_yaml.read(text) == _by_the_library(text)


@settings(max_examples=500)
@given(_VALUES, st.lists(st.tuples(st.integers(0, 9), _LINES), max_size=2))
def test_parser_agrees_with_the_library_or_falls_back(value, strays):
    lines = yaml_values.dump({"k": value}).splitlines()
    for position, line in strays:
        lines.insert(position, line)
    text = "\n".join(lines)
    try:
        document = plain_yaml.read(text)
    except plain_yaml.NotPlain:
        return
    assert document == _by_the_library(text)


@pytest.mark.parametrize(
    "text", ["", "k: a\n  b", "k: a\n- b", "k: 010", "k: no", "k:a", " k: a", "k:\n  l: a\n l: b", "k: a\n---\nk: b"]
)
def test_other_yaml_falls_back_to_the_library(text):
    with pytest.raises(plain_yaml.NotPlain):
        plain_yaml.read(text)


def test_deep_nesting_falls_back_to_the_library():
    with pytest.raises(plain_yaml.NotPlain):
        plain_yaml.read("\n".join(f"{' ' * depth}k:" for depth in range(2_000)))
