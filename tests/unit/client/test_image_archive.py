"""Tests of reading OCI and Docker archives as the blobs of an OCI image."""

from __future__ import annotations

import bz2
import gzip
import json
import lzma
import tarfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from orchestr8.client.image_archive import Archive, Found, unique
from orchestr8.errors import BadRequest
from tests.cluster.images import archives, server
from tests.cluster.lab.images import Image

NAME = "r.lab/layers:1"


@pytest.fixture(scope="module")
def image() -> Image:
    return server.layered("unit")


def only(path: Path) -> Found:
    with Archive(path) as archive:
        (image,) = archive.images()
        for part in image.parts:  # check partial reads too
            whole = archive.piece(part, 0, part.size_bytes + 9)
            assert len(whole) == part.size_bytes
            assert archive.piece(part, 5, 7) == whole[5:12]
    return image


def test_an_oci_archive_keeps_its_digests(tmp_path: Path, image: Image) -> None:
    archives.oci(tmp_path / "a.tar", image, NAME)
    archived = only(tmp_path / "a.tar")
    assert archived.names == (NAME,)
    assert archived.parts[0].digest == image.digest
    assert {part.digest for part in archived.parts[1:]} == set(image.blobs)


def test_docker_archive_gets_a_generated_manifest(tmp_path: Path, image: Image) -> None:
    archives.docker(tmp_path / "a.tar", image, NAME)
    archived = only(tmp_path / "a.tar")
    manifest = json.loads(archived.parts[0].data)
    assert [layer["digest"] for layer in manifest["layers"]] == [part.digest for part in archived.parts[2:]]
    assert {layer["mediaType"] for layer in manifest["layers"]} == {"application/vnd.oci.image.layer.v1.tar"}
    assert [layer["digest"] for layer in manifest["layers"]] == json.loads(
        image.blobs[json.loads(image.manifest)["config"]["digest"]]
    )["rootfs"]["diff_ids"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "packed",
    [partial(gzip.compress, compresslevel=1), partial(bz2.compress, compresslevel=1), partial(lzma.compress, preset=0)],
)
def test_compressed_archive_is_read_and_a_corrupt_one_is_rejected(
    tmp_path: Path, image: Image, packed: Callable[[bytes], bytes]
) -> None:
    archives.oci(tmp_path / "a.tar", image, NAME)
    data = packed((tmp_path / "a.tar").read_bytes())
    middle = len(data) // 2
    (tmp_path / "packed").write_bytes(data)
    assert only(tmp_path / "packed") == only(tmp_path / "a.tar")
    for broken in (data[:middle], data[:middle] + bytes(64) + data[middle + 64 :]):
        (tmp_path / "packed").write_bytes(broken)
        with pytest.raises(BadRequest, match="is truncated or corrupt: copy it again"):
            Archive(tmp_path / "packed")


def test_tar_of_an_extracted_directory_is_read(tmp_path: Path, image: Image) -> None:
    archives.oci(tmp_path / "a.tar", image, NAME)
    with tarfile.open(tmp_path / "a.tar") as tar:
        tar.extraction_filter = lambda member, _: member  # Python 3.11.2 has no argument for it
        tar.extractall(tmp_path / "a")
    with tarfile.open(tmp_path / "b.tar", "w") as tar:
        tar.add(tmp_path / "a", ".")
    assert {part.digest for part in only(tmp_path / "b.tar").parts} == {
        part.digest for part in only(tmp_path / "a.tar").parts
    }


def test_truncated_archive_is_reported(tmp_path: Path, image: Image) -> None:
    archives.docker(tmp_path / "a.tar", image, NAME)
    (tmp_path / "a.tar").write_bytes((tmp_path / "a.tar").read_bytes()[:-20_000])
    with pytest.raises(BadRequest, match="is truncated or corrupt"):
        Archive(tmp_path / "a.tar")


def test_corrupt_layer_is_detected_before_upload(tmp_path: Path, image: Image) -> None:
    broken = {**image.blobs, max(image.blobs, key=lambda digest: len(image.blobs[digest])): b"short"}
    archives.oci(tmp_path / "a.tar", Image(image.name, image.tag, broken, image.manifest), NAME)
    with Archive(tmp_path / "a.tar") as archive, pytest.raises(BadRequest, match="is corrupt: blob"):
        archive.images()


def test_file_that_is_not_an_image_is_rejected_with_a_hint(tmp_path: Path) -> None:
    (tmp_path / "text").write_text("hello")
    with pytest.raises(BadRequest, match="podman save"):
        Archive(tmp_path / "text")
    with tarfile.open(tmp_path / "empty.tar", "w") as tar:
        tar.add(tmp_path / "text", "text")
    with Archive(tmp_path / "empty.tar") as archive, pytest.raises(BadRequest, match="neither"):
        archive.images()


def test_blob_shared_by_two_layers_is_sent_once(tmp_path: Path, image: Image) -> None:
    archives.oci(tmp_path / "a.tar", image, NAME)
    archived = only(tmp_path / "a.tar")
    assert unique((*archived.parts, *archived.parts)) == archived.parts


@pytest.mark.parametrize(
    ("member", "text", "message"),
    [
        ("manifest.json", "[]", "contains no images"),
        ("manifest.json", "{}", "manifest.json does not describe an image: Expected `array`"),
        ("manifest.json", '[{"Config": 1, "Layers": []}]', r"Expected `str`, got `int` - at `\$\[0\].Config`"),
        ("manifest.json", '[{"Config": "none.json", "Layers": []}]', "none.json is missing"),
        ("manifest.json", '[{"Layers": []}]', "missing required field `Config`"),
        ("manifest.json", "\x00\x01", "manifest.json does not describe an image"),
        ("index.json", '{"manifests": []}', "contains no images"),
        ("index.json", "{}", "missing required field `manifests`"),
        ("index.json", '{"manifests": [{"digest": "../../etc/passwd"}]}', "Expected `str` matching regex"),
        ("index.json", f'{{"manifests": [{{"digest": "sha256:{"0" * 64}"}}]}}', "blobs/sha256/0+ is missing"),
    ],
)
def test_malformed_archive_error_names_the_problem(tmp_path: Path, member: str, text: str, message: str) -> None:
    (tmp_path / member).write_text(text)
    with tarfile.open(tmp_path / "a.tar", "w") as tar:
        tar.add(tmp_path / member, member)
    with Archive(tmp_path / "a.tar") as archive, pytest.raises(BadRequest, match=rf"a\.tar.*{message}"):
        archive.images()


def test_archive_truncated_anywhere_is_rejected(tmp_path: Path, image: Image) -> None:
    archives.oci(tmp_path / "a.tar", image, NAME)
    data = (tmp_path / "a.tar").read_bytes()
    for end in (*range(0, 3_000, 250), *range(3_000, len(data) - 10_240, len(data) // 20)):
        (tmp_path / "cut.tar").write_bytes(data[:end])
        with pytest.raises(BadRequest, match=r"cut\.tar"), Archive(tmp_path / "cut.tar") as archive:
            archive.images()
