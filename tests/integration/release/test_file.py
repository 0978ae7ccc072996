"""Tests that a release file is accepted only if intact and signed, and unpacks only regular files into its target."""

from __future__ import annotations

import gzip
import io
import itertools
import subprocess
import tarfile
from pathlib import Path

import pytest

from orchestr8.errors import ConfigError
from orchestr8.release import archive, file, keys, tree
from orchestr8.release.archive import Entry, Tarball, join_parts, pack_part
from orchestr8.release.manifest import BadRelease, is_newer, version_order
from tests.fakes.releases import KEY, TRUSTED, small_release


@pytest.fixture
def release(tmp_path: Path) -> Path:
    return small_release(tmp_path / "release", "0.2.0")


def test_release_has_a_manifest_and_unpacks_with_a_copy_of_itself(release, tmp_path):
    loaded = file.load(release, [keys.SigningKey.generate().public_key(), *TRUSTED])
    assert loaded.manifest == file.read_manifest(release)
    assert (loaded.manifest.version, loaded.manifest.upgrades_from) == ("0.2.0", "0.1.0")
    (directory := tmp_path / "tree").mkdir()
    signed = release.read_bytes()
    small_release(release, "6.6.6")  # replacing the file after loading has no effect
    loaded.unpack(directory)
    assert subprocess.check_output([directory / tree.COMMAND, "a"], text=True) == "0.2.0 a\n"
    assert (directory / tree.FILE).read_bytes() == signed


def test_modified_truncated_or_extended_file_is_rejected(release):
    whole = release.read_bytes()
    changed = [whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :] for at in range(len(whole))]
    for content in [*changed, *(whole[:at] for at in range(0, len(whole), 97)), whole[:-1], whole + b"\0"]:
        with pytest.raises(BadRelease):
            file.verify(io.BytesIO(content), TRUSTED, "f")


@pytest.mark.parametrize("trusted", [[], [keys.SigningKey.generate().public_key()]], ids=["no key", "another key"])
def test_embedded_key_is_not_trusted(release, trusted):
    with pytest.raises(BadRelease, match=r"not signed by a trusted key.*/etc/orchestr8/trusted-keys/"):
        file.load(release, trusted)


def test_text_mode_copy_and_non_release_file_get_specific_errors(release):
    release.write_bytes(release.read_bytes().replace(b"\n", b"\r\n"))
    with pytest.raises(BadRelease, match="copied as text"):
        file.read_manifest(release)
    release.write_text("<html>404</html>")
    with pytest.raises(BadRelease, match="is not an orchestr8 binary"):
        file.read_manifest(release)


@pytest.mark.parametrize("version", ["../x", "0.1/..", "current", "0.1+$(id)", "0.1\n", ""])
def test_version_must_be_a_safe_directory_name(tmp_path, version):
    with pytest.raises(BadRelease, match="version"):
        small_release(tmp_path / "release", version)


def test_versions_sort_by_their_numbers():
    ordered = ["", "0.1.0", "0.1.1+source", "v0.1.20261223025252+g443078d8", "0.2.0", "0.10.0", "1.0"]
    assert all(version_order(a) < version_order(b) for a, b in itertools.pairwise(ordered))


def test_untagged_builds_are_ordered_by_time_but_not_against_the_tagged_release():
    first, second = "0.2.0+20270101000000.gffffffff", "v0.2.0+20270102000000.g00000000"
    versions = ["0.1.20261229215934+g961f5a10", first, second, "0.2.0", "0.2.1+20260101000000.g0"]
    older, newer = versions[0], versions[-1]
    assert {pair for pair in itertools.product(versions, repeat=2) if is_newer(*pair)} == {
        (second, first),
        *((each, older) for each in versions[1:]),
        *((newer, each) for each in versions[:-1]),
    }


def _archive_of(*members: tuple[str, bytes]) -> Tarball:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for name, kind in members:
            member = tarfile.TarInfo(name)
            member.type, member.linkname, member.mode = kind, "..", 0o6777
            tar.addfile(member)
    return Tarball(gzip.compress(out.getvalue()), 0)


@pytest.mark.parametrize(
    "packed",
    [
        *(_archive_of((name, tarfile.REGTYPE)) for name in ("../out", "a/../../out", "/proc/out", ".")),
        *(_archive_of(("a", kind)) for kind in (tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.CHRTYPE, tarfile.FIFOTYPE)),
        _archive_of(("a", tarfile.REGTYPE), ("a", tarfile.REGTYPE)),
        _archive_of(("a", tarfile.REGTYPE), ("a/b", tarfile.REGTYPE)),
        _archive_of(*((name, tarfile.REGTYPE) for name in "abcd")),
        join_parts([pack_part({"a": Entry(bytes(1000))})])._replace(tree_bytes=999),
        Tarball(b"no gzip", 0),
    ],
)
def test_malicious_archive_is_rejected_and_writes_nothing_outside(tmp_path, packed, monkeypatch):
    monkeypatch.setattr(archive, "MAX_FILES", 3)
    (directory := tmp_path / "tree").mkdir()
    with pytest.raises(BadRelease):
        archive.unpack(packed, directory)
    assert list(tmp_path.iterdir()) == [directory]
    assert all(path.stat().st_size == 0 and not path.is_symlink() for path in directory.iterdir())


def test_archive_has_no_timestamp_or_platform_metadata():
    head = bytes.fromhex("1f8b 0800 00000000 00ff")  # no file name, timestamp or operating system
    part = pack_part({"a": Entry(b"b")})
    assert join_parts([part]).content.split(head)[0::2] == [b"", archive.compressed(bytes(1024))[len(head) :]]


def test_unpacked_permissions_are_limited_to_755(tmp_path):
    archive.unpack(_archive_of(("a", tarfile.REGTYPE)), tmp_path)
    assert (tmp_path / "a").stat().st_mode & 0o7777 == 0o755


def test_keys_are_compatible_with_openssl(tmp_path):
    private, trusted = tmp_path / "private.pem", tmp_path / "trusted"
    assert keys.trusted_keys(trusted) == []
    trusted.mkdir()
    subprocess.run(["openssl", "genpkey", "-algorithm", "ed25519", "-out", private], check=True)
    public = subprocess.check_output(["openssl", "pkey", "-in", private, "-pubout"])
    (trusted / "theirs.pem").write_bytes(b"\xef\xbb\xbf" + public.replace(b"\n", b"\r\n"))
    signed = small_release(tmp_path / "release", "0.2.0", key=keys.SigningKey.read(private))
    assert file.load(signed, keys.trusted_keys(trusted)).manifest.version == "0.2.0"

    (trusted / "wrong.pem").write_bytes(KEY.private_pem())
    with pytest.raises(ConfigError, match=r"wrong\.pem is not an Ed25519 public key"):
        keys.trusted_keys(trusted)
    with pytest.raises(ConfigError, match="is not an unencrypted Ed25519 private key"):
        keys.SigningKey.read(trusted / "theirs.pem")


def test_source_checkout_has_no_release_tree():
    assert (tree.running_tree(), tree.running_file()) == (None, None)
