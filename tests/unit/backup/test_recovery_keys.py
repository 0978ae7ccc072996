from __future__ import annotations

import random
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestr8.backup import recovery_keys
from orchestr8.errors import BadRequest, CorruptState
from tests.support.backup.build import KEY, OTHER_KEY


def test_the_printed_key_has_fourteen_groups_and_is_not_in_its_repr() -> None:
    groups = KEY.text().split("-")
    assert groups[0] == "O8R" and [len(group) for group in groups[1:]] == [4] * 14
    assert str(KEY.secret) not in repr(KEY)


@given(st.binary(min_size=32, max_size=32))
def test_key_parsing_ignores_case_and_separators(secret: bytes) -> None:
    text = recovery_keys.RecoveryKey(secret).text()
    for typed in (text, text.lower(), text.replace("-", ""), text.replace("-", " "), f"  {text}\n"):
        assert recovery_keys.parse(typed).secret == secret


@given(st.integers(4, 72), st.sampled_from("ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"))
def test_typo_in_a_key_is_detected(place: int, letter: str) -> None:
    text = KEY.text()
    if text[place] in ("-", letter):
        return
    with pytest.raises(BadRequest, match="typing error"):
        recovery_keys.parse(text[:place] + letter + text[place + 1 :])


@pytest.mark.parametrize(
    "text", ["", "O8R", "O8R-ABCD", KEY.text()[:-5], KEY.text() + "-ABCD", "hello", "O8R-" + "!" * 56]
)
def test_invalid_key_is_rejected_without_being_echoed(text: str) -> None:
    with pytest.raises(BadRequest) as caught:
        recovery_keys.parse(text)
    assert len(text) < 10 or text[4:] not in caught.value.message


def test_keys_are_saved_privately_and_in_order(tmp_path: Path) -> None:
    assert recovery_keys.load(tmp_path) == ()
    recovery_keys.save(tmp_path, [OTHER_KEY])
    recovery_keys.save(tmp_path, [KEY, *recovery_keys.load(tmp_path), KEY])
    assert recovery_keys.load(tmp_path) == (KEY, OTHER_KEY)
    assert (tmp_path / recovery_keys.FILE).stat().st_mode & 0o777 == 0o600
    (tmp_path / recovery_keys.FILE).write_text("rubbish\n")
    with pytest.raises(CorruptState):
        recovery_keys.load(tmp_path)


def test_new_keys_differ() -> None:
    assert len({recovery_keys.new(random.Random(seed)).id for seed in range(100)}) == 100
