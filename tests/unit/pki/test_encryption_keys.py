"""Tests of the keys that a host uses for encryption at rest."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from orchestr8.pki.encryption_keys import FILE, EncryptionKeys


def test_data_is_plaintext_until_a_key_exists_and_both_forms_are_read(tmp_path: Path) -> None:
    keys = EncryptionKeys(tmp_path, Random(1))
    assert (keys.generation, keys.encrypt(b"text")) == (0, b"text")
    keys.ensure_generation(1)
    encrypted = keys.encrypt(b"text")
    assert encrypted != keys.encrypt(b"text") and b"text" not in encrypted
    assert keys.decrypt(encrypted) == keys.decrypt(b"text") == b"text"


def test_keys_are_stored_privately(tmp_path: Path) -> None:
    keys = EncryptionKeys(tmp_path, Random(1))
    keys.ensure_generation(3)
    keys.ensure_generation(2)
    assert (tmp_path / FILE).stat().st_mode & 0o777 == 0o600
    assert EncryptionKeys(tmp_path, Random(2)).generation == 3
    assert (tmp_path / FILE).read_text().split()[1] not in repr(keys._keys)


@pytest.mark.parametrize("content", ["", "1 abc\n", "1 zz\n", "one two three\n", "\0\0\0\0"])
def test_corrupt_key_file_is_set_aside(tmp_path: Path, content: str) -> None:
    (tmp_path / FILE).write_text(content)
    assert EncryptionKeys(tmp_path, Random(1)).generation == 0
    assert (tmp_path / f"{FILE}.unreadable").read_text() == content
