"""Tests of `orchestr8 image`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest

from orchestr8.cli.data.image_distribution import describe_progress
from tests.cluster.images import archives, server

PATH, OBJECTS = "/orchestr8/v1/images", "/apis/orchestr8.io/v1/loadedimages"
IMAGE = server.busybox("unit")
NAME = f"image-{IMAGE.digest.partition(':')[2][:12]}"


@pytest.fixture
def file(tmp_path: Path) -> Path:
    archives.oci(tmp_path / "web.tar", IMAGE, "web:1")
    return tmp_path / "web.tar"


def ready(api: Any, *nodes: str) -> None:
    api.canned[("GET", f"{PATH}/nodes")] = (200, {"nodes": list(nodes)})


def holding(api: Any, *items: Any) -> None:
    api.canned[("GET", OBJECTS)] = (200, {"kind": "LoadedImageList", "items": list(items)})


def loaded(*on: str, names: tuple[str, ...] = ("docker.io/library/web:1",)) -> dict[str, Any]:
    nodes = [{"node": node, "state": "Loaded", "bytesReceived": 1_500_000} for node in on]
    spec = {"names": list(names), "blobs": [{"digest": IMAGE.digest, "sizeBytes": 2_000_000}], "source": "w1"}
    return {"metadata": {"name": NAME}, "spec": spec, "status": {"nodes": nodes}}


def puts(api: Any) -> list[tuple[str, dict[str, list[str]], Any]]:
    uploads = [(urlsplit(target), body) for how, target, body in api.requests if how == "PUT"]
    return [(where.path, parse_qs(where.query), body) for where, body in uploads]


def test_load_sends_only_the_data_that_the_node_lacks(cli, api, file):
    ready(api, "w1", "w2")
    holding(api)
    parts = {IMAGE.digest: IMAGE.manifest, **IMAGE.blobs}
    for digest, blob in parts.items():
        api.canned[("PUT", f"{PATH}/blobs/{digest}")] = (200, {"bytes": len(blob), "complete": True})
    api.canned[("POST", OBJECTS)] = (201, {})
    api.canned[("GET", f"{OBJECTS}/{NAME}")] = (200, loaded("w1", "w2"))
    output = cli.ok(f"image load {file}")
    assert "sent to w1" in output and "w2" in output and "1.5 MB" in output
    assert len(puts(api)) == len(parts), "the node has all: nothing but the questions is sent"
    assert {query["node"][0] for _, query, _ in puts(api)} == {"w1"}
    (made,) = [body for how, target, body in api.requests if (how, target) == ("POST", OBJECTS)]
    assert made["spec"]["names"] == ["docker.io/library/web:1"] and made["spec"]["source"] == "w1"
    assert made["spec"]["blobs"][0] == {"digest": IMAGE.digest, "sizeBytes": len(IMAGE.manifest)}


def test_old_image_is_deleted_only_after_its_replacement_is_created(cli, api, file):
    ready(api, "w1")
    old = loaded("w1")
    old["metadata"] = {"name": "image-old"}
    holding(api, old)
    for digest in (IMAGE.digest, *IMAGE.blobs):
        api.canned[("PUT", f"{PATH}/blobs/{digest}")] = (200, {"bytes": 9, "complete": True})
    api.canned[("POST", OBJECTS)] = (201, {})
    api.canned[("DELETE", f"{OBJECTS}/image-old")] = (200, {})
    cli.ok(f"image load {file} --no-wait")
    changes = [(how, target) for how, target, _ in api.requests if how in ("POST", "DELETE")]
    assert changes == [("POST", OBJECTS), ("DELETE", f"{OBJECTS}/image-old")]


def test_legacy_name_without_library_is_replaced_and_removed(cli, api, file):
    ready(api, "w1")
    holding(api, {**loaded("w1", names=("docker.io/web:1",)), "metadata": {"name": "image-old"}})
    for digest in (IMAGE.digest, *IMAGE.blobs):
        api.canned[("PUT", f"{PATH}/blobs/{digest}")] = (200, {"bytes": 9, "complete": True})
    api.canned[("POST", OBJECTS)] = (201, {})
    api.canned[("DELETE", f"{OBJECTS}/image-old")] = (200, {})
    cli.ok(f"image load {file} --no-wait")
    assert [body["spec"]["names"] for how, _, body in api.requests if how == "POST"] == [["docker.io/library/web:1"]]
    cli.ok("image remove docker.io/web:1")
    assert [target for how, target, _ in api.requests if how == "DELETE"] == [f"{OBJECTS}/image-old"] * 2


def test_same_image_with_new_names_is_patched_in_place(cli, api, file):
    ready(api, "w1")
    holding(api, loaded("w1"))
    for digest in (IMAGE.digest, *IMAGE.blobs):
        api.canned[("PUT", f"{PATH}/blobs/{digest}")] = (200, {"bytes": 9, "complete": True})
    api.canned[("PATCH", f"{OBJECTS}/{NAME}")] = (200, {})
    cli.ok(f"image load {file} --name r.lab/other:2 --no-wait")
    (change,) = [body for how, _, body in api.requests if how == "PATCH"]
    assert change == {"spec": {"names": ["r.lab/other:2"], "source": "w1"}}


def test_load_fails_when_no_node_accepts_the_image(cli, api, file):
    ready(api, "w1")
    holding(api)
    refusal = {"kind": "Status", "reason": "ServiceUnavailable", "message": "node w1 is not connected", "code": 503}
    for digest in (IMAGE.digest, *IMAGE.blobs):
        api.canned[("PUT", f"{PATH}/blobs/{digest}")] = (503, refusal)
    result = cli(f"image load {file}")
    assert result.exit_code != 0 and "no node accepted the image: w1: node w1 is not connected" in result.output


def test_unnamed_archive_requires_a_name(cli, api, tmp_path):
    archives.oci(tmp_path / "a.tar", IMAGE, "")
    result = cli(f"image load {tmp_path / 'a.tar'}")
    assert result.exit_code != 0 and "--name" in result.output


def test_list_shows_how_many_nodes_have_each_image(cli, api):
    ready(api, "w1", "w2", "w3")
    holding(api, loaded("w1", "w2"))
    api.canned[("GET", f"{PATH}/states")] = (200, {})
    row = cli.ok("image list").splitlines()[1].split()
    assert row[:3] == ["docker.io/library/web:1", NAME, "2/3"]


def test_list_shows_the_backup_and_problem_of_an_image_that_only_a_lost_node_has(cli, api):
    ready(api, "w2")
    holding(api, loaded("w1"))
    api.canned[("GET", f"{PATH}/states")] = (200, {NAME: {"hasBackup": True, "problem": "no ready node has it"}})
    assert " ".join(cli.ok("image list").splitlines()[1].split()[2:]) == "0/1 2.0 MB yes <all> no ready node has it"


def test_remove_accepts_a_short_name_and_rejects_an_unknown_image(cli, api):
    holding(api, loaded("w1"))
    api.canned[("DELETE", f"{OBJECTS}/{NAME}")] = (200, {})
    assert "docker.io/library/web:1 removed" in cli.ok("image remove web:1")
    result = cli("image remove other:1")
    assert result.exit_code != 0 and "image list" in result.output
    assert json.dumps(api.requests[-1][0]) == '"GET"', "nothing was deleted"


def test_load_failure_on_a_node_stops_the_wait(cli, api, file):
    ready(api, "w1", "w2")
    holding(api)
    for digest in (IMAGE.digest, *IMAGE.blobs):
        api.canned[("PUT", f"{PATH}/blobs/{digest}")] = (200, {"bytes": 9, "complete": True})
    api.canned[("POST", OBJECTS)] = (201, {})
    refused = loaded("w1")
    refused["status"]["nodes"].append({"node": "w2", "state": "Failed", "message": "a layer is no tar file"})
    api.canned[("GET", f"{OBJECTS}/{NAME}")] = (200, refused)
    result = cli(f"image load {file}")
    assert (result.exit_code, result.stderr) == (1, "error: w2 cannot load the image: a layer is no tar file\n")


def test_progress_shows_each_pending_node_slowest_first():
    image = loaded("w1", "down")
    for node, count in (("w2", 2_000_000), ("w3", 500_000)):
        image["status"]["nodes"].append({"node": node, "state": "Fetching", "bytesReceived": count})
    assert (
        describe_progress(image, ["w1", "w2", "w3", "w4"]) == "loaded on 1 of 4 nodes: w4 waiting, w3 25%, w2 unpacking"
    )
