"""Validation of an Application's spec, and the request for its difference from the live objects."""

from __future__ import annotations

import msgspec
import pytest

from orchestr8.api.application import ApplicationSpec
from orchestr8.api.application_definition import application_definition
from orchestr8.api.machinery.defaults import apply_defaults
from orchestr8.api.validation.objects import validate_create
from orchestr8.applications.spec import differing_fields, with_branch
from orchestr8.applications.spec_edits import edit_problems, edit_request, follow_request

GIT, UPLOAD = {"git": {"url": "https://git.test/shop.git"}}, {"upload": {"directory": "/shop"}}


def spec(**fields):
    return msgspec.convert({"source": {"image": "shop:1"}, **fields}, ApplicationSpec)


def test_the_definition_is_valid():
    assert validate_create(apply_defaults(application_definition())) == ()


@pytest.mark.parametrize(
    ("fields", "path"),
    [
        ({"source": {}}, "source"),
        ({"source": UPLOAD}, "source"),
        ({"source": {"image": "Not An Image"}}, "source.image"),
        ({"source": {"git": {"url": "https://ann:token@git.test/shop"}}}, "source.git.url"),
        ({"source": GIT | {"build": {"secrets": ["id=npm,src=file"]}}}, "source"),
        ({"hosts": ["a.test"]}, "port"),
        ({"hosts": ["*.a.test"], "port": 80}, "hosts"),
        ({"hosts": ["a.test.."], "port": 80}, "hosts"),
        ({"hosts": ["a.test\n."], "port": 80}, "hosts"),
        ({"rehearsePaths": list(map(str, range(2_001)))}, "rehearsePaths"),
        ({"source": GIT | {"build": {"secrets": ["a"] * 2_001}}}, "source.build.secrets"),
        ({"calls": ["api"]}, "calls"),
        ({"calls": ["secret/api"]}, "calls"),
        ({"redirects": ["a.test"]}, "hosts"),
        ({"env": {"A B": ""}}, "env[A B]"),
        ({"volumes": [{"path": "/a"}, {"path": "/b"}]}, "volumes"),
        ({"volumes": [{"path": "/a", "size": "big"}]}, "volumes[0].size"),
        ({"volumes": [{"path": "/a"}], "replicas": 2}, "replicas"),
        ({"workers": [{"name": "shop"}]}, "workers"),
        ({"cronJobs": [{"name": "a", "schedule": "often"}]}, "cronJobs[0].schedule"),
        ({"previews": {"branches": ["*"]}}, "previews"),
    ],
)
def test_an_error_names_its_field(fields, path):
    assert [each.field for each in edit_problems("default", "shop", spec(**fields), None)] == [f"spec.{path}"]


def test_an_upload_keeps_its_image_and_an_uploaded_project_accepts_no_edit():
    old, new = spec(source=UPLOAD, env={"A": "1"}), spec(source=UPLOAD, env={"A": "1", "B": "2"})
    app = edit_request("default", "shop", new, old, "localhost/built:1").application
    assert (edit_problems("default", "shop", new, old), app.image, app.env) == ([], "localhost/built:1", {"B": "2"})
    project = UPLOAD | {"compose": {}}
    (problem,) = edit_problems("default", "shop", spec(source=project, replicas=2), spec(source=project))
    assert problem.field == "spec.replicas" and "orchestr8 deploy" in problem.message


def test_a_pinned_image_and_a_grown_volume_are_no_difference():
    volume = {"path": "/data", "name": "data", "size": "2Gi", "storageClass": "disk"}
    live = spec(source={"image": "shop:1@sha256:0"}, volumes=[volume])
    assert differing_fields(spec(volumes=[{"path": "/data/", "size": "1Gi"}]), live) == []
    assert differing_fields(spec(volumes=[{"path": "/data", "size": "3Gi"}]), live) == ["volumes"]


def test_a_followed_branch_yields_the_spec_that_was_written():
    build = {"target": "web", "argsSecret": "args", "secrets": ["id=npm,secret=keys,key=npm"]}
    written = spec(source=GIT | {"build": build}, previews={"branches": ["a/*", "b"]})
    request = follow_request(written, edit_request("default", "shop", written, ApplicationSpec(), ""), {})
    assert differing_fields(written, with_branch(ApplicationSpec(), request)) == []
