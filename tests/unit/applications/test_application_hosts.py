"""Adding, redirecting, replacing and removing the host names of an application."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.applications.git_release import FollowRequest, GitLocation, with_earlier_options
from orchestr8.applications.hosts import HostChange, host_warnings, ingress_hosts, redirected_hosts
from orchestr8.applications.objects import ApplicationOrigin, DeployOptions
from orchestr8.applications.origin import dockerfile_name
from orchestr8.applications.release_request import ReleaseRequest
from orchestr8.applications.update import desired_objects
from orchestr8.cli.applications.deploy.hosts import parse_hosts
from orchestr8.cli.output.failures import Failure
from orchestr8.errors import Conflict


def application(words, **fields):
    """``words`` are the values of --host, and those of --redirect with > in front."""
    hosts = [each for each in words.split() if each[0] != ">"]
    change = parse_hosts(hosts, [each[1:] for each in words.split() if each[0] == ">"])
    lists = dict(zip(("host", "other_hosts", "redirected_hosts", "removed_hosts"), change, strict=True))
    return DeployOptions(name="shop", image="shop:1", port=80, **lists, **fields)


def deployed(*commands, **fields):
    live = {}
    for words in commands:
        live |= {each["kind"]: each for each in desired_objects(application(words, **fields), live)}
    return live


def names(ingress):
    return " ".join(">" * (each in redirected_hosts(ingress)) + each for each in ingress_hosts(ingress))


@pytest.mark.parametrize(
    ("before", "command", "after", "warning"),
    [
        ("", "a b >c", "a b >c", ""),
        ("a", "a B.", "a b", ""),
        ("a", "b a", "b a", ""),
        ("a b", "a", "a b", ""),
        ("a b", "b", "a b", ""),
        ("a b >c", "", "a b >c", ""),
        ("a", ">b", "a >b", ""),
        ("a", "b >a", "b >a", ""),
        ("a b", ">a", "b >a", ""),
        ("a >b", "a b", "a b", ""),
        ("a >b", "b >a", "b >a", ""),
        ("a >b", "c", "c >b", "c replaces a, which is no longer served. To serve both: --host a --host c"),
        ("a >b c", "a-", "c >b", "a is no longer served"),
        ("a >b", "b-", "a", "b is no longer served"),
        ("a", "b a-", "b", "a is no longer served"),
        ("a", "b-", "a", "b was not removed, because it is not served"),
    ],
)
def test_only_a_new_main_name_or_a_dash_removes_a_name(before, command, after, warning):
    live, ingress = deployed(before).get("Ingress"), deployed(before, command)["Ingress"]
    assert names(ingress) == after
    assert " ".join(host_warnings(HostChange.of(application(command)), live, [ingress])) == warning
    certificates = {each["secretName"]: each["hosts"] for each in ingress["spec"]["tls"]}
    assert sorted(certificates.values()) == [[each] for each in sorted(ingress_hosts(ingress))]
    assert deployed(before, command, command)["Ingress"] == ingress


@pytest.mark.parametrize(("before", "command"), [("", ">a"), ("a", "a-"), ("a", ">a"), ("a >b", "a-")])
def test_some_name_must_serve_the_application(before, command):
    with pytest.raises(Conflict, match="no host name would serve"):
        deployed(before, command)


@pytest.mark.parametrize("command", ["a a-", "a >A", "a https://b", "a >*.b", "-"])
def test_contradictory_or_invalid_names_are_refused(command):
    with pytest.raises(Failure, match=r"^--(host|redirect): "):
        application(command)


def test_pending_options_of_a_branch_yield_to_newer_ones():
    earlier, new = (ReleaseRequest(application=application(each)) for each in ("a b >c d-", ">b c-"))
    assert HostChange.of(with_earlier_options(new, earlier).application) == ("a", (), ("b",), ("d", "c"))


def test_request_has_new_fields_only_if_it_uses_them():
    release = ReleaseRequest(application=application("a"))
    sent = msgspec.to_builtins(FollowRequest(location=GitLocation(url="u"), release=release, previews="*"))
    assert sent.keys() == {"location", "release", "previews"}
    assert sent["release"]["application"].keys() == {"name", "image", "port", "host"}


@pytest.mark.parametrize(
    ("dockerfile", "host", "is_refused"),
    [
        ("admin.Dockerfile", "b", True),
        ("admin.Dockerfile", "a", False),
        ("new", "", False),
        ("./Dockerfile", "b", False),
    ],
)
def test_other_dockerfile_with_other_host_is_another_application(dockerfile, host, is_refused):
    live = deployed("a", origin=ApplicationOrigin(directory="/shop"))
    origin = ApplicationOrigin(directory="/shop", dockerfile=dockerfile_name(dockerfile))
    assert desired_objects(application(host, origin=origin), live)
    implied = application(host, origin=origin, is_name_implied=True)
    if is_refused:
        with pytest.raises(Conflict, match="would replace the application shop from /shop, which serves a"):
            desired_objects(implied, live)
    else:
        assert desired_objects(implied, live)
