"""Tests of the backup file format: round trips, encryption and the detection of corruption."""

from __future__ import annotations

import random
import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from orchestr8.backup import archive, directory, encryption
from orchestr8.errors import BadRequest, CorruptState, Orchestr8Error
from tests.support.backup import build
from tests.support.backup.build import KEY, OTHER_KEY


@pytest.fixture(scope="module")
def path(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build.backup(tmp_path_factory.mktemp("backups"))


@pytest.fixture(scope="module")
def scratch(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("scratch") / "damaged.o8b"


def test_archive_round_trips(path: Path) -> None:
    verified, state = archive.load(path, [OTHER_KEY, KEY])
    assert (verified.header, verified.contents) == (build.header(build.state()), build.contents())
    assert (verified.digest, verified.objects) == (build.state().digest(), 4)
    assert state.digest() == build.state().digest()
    assert list(archive.chunks(path, [KEY])) == list(build.state().dump_for_backup())


def test_file_is_private_and_named_after_time_and_revision(path: Path) -> None:
    assert path.name == "orchestr8-20261124T123005Z-r4.o8b"
    assert directory.is_name(path.name) and directory.made_at(path.name) == build.NOW
    assert path.stat().st_mode & 0o777 == 0o600


def test_header_is_readable_without_a_key_and_secrets_are_encrypted(path: Path) -> None:
    assert archive.check(path) == archive.read_header(path) == build.header(build.state())
    content = path.read_bytes()
    for secret in (build.authority().key_pem[60:100], b"ConfigMap", KEY.secret, KEY.text().encode()):
        assert secret not in content


def test_wrong_key_is_distinguished_from_corruption(path: Path) -> None:
    with pytest.raises(BadRequest, match=KEY.id):
        archive.verify(path, [OTHER_KEY])
    with pytest.raises(BadRequest):
        archive.verify(path, [])


def test_two_backups_of_the_same_state_share_no_ciphertext(tmp_path: Path, path: Path) -> None:
    later = build.backup(tmp_path, made_at=build.NOW.replace(hour=13))
    tails = [each.read_bytes()[-500:] for each in (path, later)]
    assert all(tails[0][place : place + 16] not in tails[1] for place in range(0, 480, 16))


@settings(max_examples=300, deadline=None)
@given(st.floats(0, 1, exclude_max=True), st.integers(1, 255))
def test_any_flipped_byte_is_rejected(path: Path, scratch: Path, place: float, flip: int) -> None:
    content = bytearray(path.read_bytes())
    content[int(place * len(content))] ^= flip
    scratch.write_bytes(content)
    with pytest.raises(CorruptState):
        archive.verify(scratch, [KEY])


@settings(max_examples=100, deadline=None)
@given(st.floats(0, 1, exclude_max=True))
def test_truncated_file_is_rejected(path: Path, scratch: Path, place: float) -> None:
    content = path.read_bytes()
    scratch.write_bytes(content[: int(place * len(content))])
    with pytest.raises(CorruptState):
        archive.verify(scratch, [KEY])


def test_trailing_bytes_are_rejected(path: Path, scratch: Path) -> None:
    scratch.write_bytes(path.read_bytes() + b"x")
    with pytest.raises(CorruptState):
        archive.verify(scratch, [KEY])


@given(st.binary(max_size=300))
def test_arbitrary_bytes_are_rejected(scratch: Path, content: bytes) -> None:
    for front in (b"", encryption.MAGIC, encryption.MAGIC + b"\0\0\0\x02{}"):
        scratch.write_bytes(front + content)
        with pytest.raises(CorruptState):
            archive.verify(scratch, [KEY])


def test_modified_header_is_rejected_despite_a_valid_checksum(path: Path, scratch: Path) -> None:
    """An attacker who can write the file must not be able to pass one backup off as another."""
    content = path.read_bytes()[:-32].replace(b'"master":"m1"', b'"master":"m2"')
    scratch.write_bytes(resealed(content))
    assert archive.check(scratch).master == "m2"
    with pytest.raises(CorruptState, match="cannot be decrypted"):
        archive.verify(scratch, [KEY])


# -- segments (with valid checksums, so that only decryption can detect the change) ----------------------------------


def resealed(content: bytes) -> bytes:
    import hashlib

    return content + hashlib.sha256(content).digest()


def parts(pieces: list[bytes]) -> list[bytes]:
    return list(encryption.seal(KEY.secret, b"s" * 32, b"header", pieces))


def opened(file: Path, content: bytes) -> bytes:
    file.write_bytes(content)
    with file.open("rb") as source:
        encryption.check(source, file.name)
        return b"".join(encryption.unseal(KEY.secret, b"s" * 32, source, file.name))


@pytest.fixture
def small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(encryption, "SEGMENT_BYTES", 100)


@pytest.mark.usefixtures("small_segments")
@pytest.mark.parametrize("length", [0, 1, 99, 100, 101, 200, 250, 1000])
def test_data_of_any_length_round_trips(scratch: Path, length: int) -> None:
    data = random.Random(length).randbytes(length)
    for cut in (1, 7, 100, 400):
        pieces = [data[place : place + cut] for place in range(0, length, cut)]
        assert opened(scratch, b"".join(parts(pieces))) == data


@pytest.mark.usefixtures("small_segments")
@pytest.mark.parametrize("harm", ["swapped", "lost", "doubled", "last lost", "last twice", "of another file"])
def test_reordered_missing_or_foreign_segments_are_rejected(scratch: Path, harm: str) -> None:
    front, *segments, _ = parts([bytes(450)])
    assert len(segments) == 5
    match harm:
        case "swapped":
            segments[1], segments[2] = segments[2], segments[1]
        case "lost":
            del segments[1]
        case "doubled":
            segments.insert(1, segments[1])
        case "last lost":
            segments.pop()
        case "last twice":
            segments.append(segments[-1])
        case "of another file":
            segments[1] = list(encryption.seal(KEY.secret, b"t" * 32, b"header", [bytes(450)]))[2]
    with pytest.raises(CorruptState, match="cannot be decrypted"):
        opened(scratch, resealed(front + b"".join(segments)))


@pytest.mark.usefixtures("small_segments")
def test_wrong_secret_fails_to_decrypt(scratch: Path) -> None:
    scratch.write_bytes(b"".join(parts([bytes(450)])))
    with scratch.open("rb") as source, pytest.raises(CorruptState):
        list(encryption.unseal(OTHER_KEY.secret, b"s" * 32, source, "x"))


def test_errors_for_truncated_files_name_the_problem(path: Path, scratch: Path) -> None:
    output = []
    for content in (b"", path.read_bytes()[:100], path.read_bytes()[:-40]):
        scratch.write_bytes(content)
        with pytest.raises(Orchestr8Error) as caught:
            archive.verify(scratch, [KEY])
        output.append(caught.value.message)
    assert all(re.search("damaged|no backup", text) for text in output)


def test_full_disk_leaves_no_partial_file(tmp_path: Path) -> None:
    def chunks() -> object:
        yield b"x" * 1000
        raise OSError(28, "No space left on device")

    header = build.header(build.state())
    with pytest.raises(OSError):
        archive.write(tmp_path / directory.name_of(header), KEY, header, build.contents(), chunks())  # type: ignore[arg-type]
    assert list(tmp_path.iterdir()) == []
