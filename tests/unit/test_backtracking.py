"""Tests of users' text that takes hours if a daemon matches it with an ambiguous regular expression or glob."""

import pytest

from orchestr8.api.cel.library.pattern_width import pattern_width
from orchestr8.api.cel.library.patterns import compile_pattern
from orchestr8.api.machinery import jsonpath, selectors
from orchestr8.api.validation import ratcheting
from orchestr8.applications.origin import repository_name
from orchestr8.errors import BadRequest
from orchestr8.master.controllers.cleanup import built_images
from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.status.problems import failed_writes
from orchestr8.worker.agent.host.volumes.omissions import CopyMessages
from orchestr8.worker.agent.images.registries import RegistryLogin, logins
from orchestr8.worker.runtime.image_store import PullCredentials

MANY = 2_000_000


def test_regular_expression_of_an_ingress():
    assert quoting.regex("/[:" + r"\d" * 100 + "]")
    for posix_class in ("[:alpha:]", r"[:a\]:]", r"[.\\].]"):
        with pytest.raises(quoting.InvalidProxyValue, match="does not support"):
            quoting.regex(posix_class)


def test_class_whose_range_ends_with_a_bracket():
    assert compile_pattern("[+-[:x:]" + r"\d" * 100).width == 101
    assert pattern_width("[+-[:x:]a{500}[b]") == 502


def test_registry_in_a_pull_secret():
    known = [RegistryLogin(f"{host}.example", PullCredentials(username=host[0])) for host in ("[" * MANY, "*")]
    assert [each.username for each in logins(known, "images.example/web")] == ["*"]


def test_label_selector():
    assert str(selectors.parse_labels("a=b" + " " * MANY)) == "a=b"


@pytest.mark.parametrize("start", ["[", "[:", "[?(@", "[?(@.a=="])
def test_json_path(start):
    with pytest.raises(BadRequest, match="not a valid JSONPath"):
        jsonpath.parse(start + " " * MANY + "x")


def test_path_of_an_invalid_field():
    assert ratcheting._resolve({}, "spec." + "[" * MANY)[1] is None


def test_search_for_built_images():
    text = b'{"note":"' + b"localhost/" * MANY + b'","image":"localhost/shop/web:1"}'
    assert b"localhost/shop/web:1" in built_images._IMAGE_NAME.findall(text)


def test_message_of_a_rejected_write():
    why = "a" * MANY + " ValidatingAdmissionPolicy 'limits' denied it"
    assert "describe validatingadmissionpolicy/limits" in failed_writes._admission_remedy(why)


def test_address_of_a_repository():
    assert repository_name("https://" + "@" * MANY + "host/shop\n", "web") == "host/shop\n/web"


@pytest.mark.parametrize(
    ("start", "repeated"),
    [
        (b"cp: setting attributes ", b"for "),
        (b"tar: setxattrat: Cannot set '", b"' extended attribute for file '"),
        (b"cp: cannot create hard link ", b" to "),
    ],
)
def test_file_name_in_an_error_of_a_copy(start, repeated):
    messages = CopyMessages(["tar"])
    messages.add(b"tar: ./null: Cannot mknod: Operation not permitted\n")
    left_out = messages.left_out
    messages.add(start + repeated * (MANY // 4) + b"!\n")
    assert messages.left_out == left_out
