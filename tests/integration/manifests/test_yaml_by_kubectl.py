"""Tests of YAML against the real kubectl: we parse YAML as it does, and it parses our output as intended."""

import json
import random
import re
import subprocess
import sys
from pathlib import Path

import pytest

from orchestr8.manifests import yaml_values
from tests.support.seeds import seeds

_KUBECTL = str(Path(sys.executable).with_name("kubectl"))
_HEAD = "apiVersion: x.io/v1\nkind: Thing\nmetadata: {name: a}\n"

WORDS = re.split(
    r"\s+",
    """\
8:30 22:22 1:2:3 190:20:30 1:30.5 60:00 = ~ null Null NULL nUll None yes Yes YES yEs no No NO on On ON oN off Off OFF
y Y n N true True TRUE tRue false False FALSE t f 0o400 0O400 0o8 0o 0644 -0644 +0644 08 09 0 00 -0 0x1F 0X1F 0xg -0x1F
0b101 0B101 -0b101 0b12 1_000 _1 1_ 1__0 1_000.5 0x_1 0_7 .5 -.5 +.5 5. . .. 1. 1e3 1E3 1e+3 1e-3 .5e3 1e 1e400 1.0
1.50 -0.0 12345678901234567890 -9223372036854775808 9223372036854775807 18446744073709551616 0xFFFFFFFFFFFFFFFFF 1e21
123456789.0 0.0000001 3.14159265358979323846 .iNF inf nan NaN 2024-01-01 2024-1-1 2024-01-01T10:00:00Z 2024-02-30 +a
-- 1,000 1.2.3 10.0.0.0/8 v1 100m 1Gi .5_0 ._5 1_e3 1e1_0 0o_7 +_1 00.5 0x1p3 9007199254740993 685_230.15 1-2
0b-1 0b+1 0b- 0B-1 -0b-1 0b-2 0b-_1 0o-7 0x-1""",
)
TAGGED = [
    "!!str 123",
    '!!int "123"',
    "!!float 1",
    '!!bool "yes"',
    '!!null ""',
    "!!binary aGk=",
    "!foo 12",
    "! 12",
    "!!set {a}",
]


def by_kubectl(text: str) -> dict:
    done = subprocess.run(
        [_KUBECTL, "patch", "--local", "-f", "-", "--type=merge", "-p={}", "-o=json"],
        input=text.encode(),
        capture_output=True,
        env={"HOME": "/nonexistent", "KUBECONFIG": "/dev/null"},
        check=False,
    )
    assert done.returncode == 0, done.stderr.decode()
    return json.loads(done.stdout, parse_int=lambda digits: yaml_values.json_number(int(digits)))


def by_us(text: str) -> dict:
    pairs = lambda entries: {key: value for key, value, _ in entries}  # noqa: E731
    ((_, value),) = yaml_values.documents(text, depth=64, values=10_000, object_of=pairs)
    return value


def check(items: list[str]) -> None:
    text = _HEAD + "spec:\n" + "".join(f"- {item}\n" for item in items)
    ours, theirs = by_us(text)["spec"], by_kubectl(text)["spec"]
    assert [
        (item, our, their)
        for item, our, their in zip(items, ours, theirs, strict=True)
        if our != their or isinstance(our, bool) is not isinstance(their, bool)
    ] == []


def test_scalars_are_parsed_as_kubectl_does():
    check(WORDS + TAGGED)


@pytest.mark.parametrize("seed", seeds(3))
def test_number_like_scalars_are_parsed_as_kubectl_does(seed):
    rng = random.Random(seed)
    words = ["".join(rng.choices("00112789+-._eExXoObBfF:", k=rng.randint(1, 7))) for _ in range(1500)]
    check([word for word in words if word != "-" and not word.endswith(":")])


@pytest.mark.parametrize(
    "text",
    [
        "b: &b {x: 1, z: 2}\nspec: {<<: *b, x: 3}\n",
        "b: &b {x: 1, z: 2}\nspec: {x: 3, <<: *b}\n",
        "b: &b {x: 1, z: 2}\nc: &c {x: 7, w: 9}\nspec: {<<: [*b, *c]}\n",
        "spec: {'<<': {a: 1}}\n",
        "spec: {1: a, yes: b, 1.50: c, 0644: d, 2024-01-01: e, 8:30: f, 1e3: g, 3.14159265358979: h}\n",
        "spec: [\"\\x41\\u263a\\U0001F642\\e\", 'it''s', \"a\n  b\"]\n",
        "spec: |\n  a\n   b\n\n",
        "spec: >-\n  a\n  b\n",
    ],
)
def test_merge_keys_map_keys_and_string_styles_match_kubectl(text):
    assert by_us(_HEAD + text) == by_kubectl(_HEAD + text)


def test_strings_that_we_dump_stay_strings_for_kubectl():
    wanted = {
        "apiVersion": "x.io/v1",
        "kind": "Thing",
        "metadata": {"name": "a"},
        "spec": [*WORDS, "", "<<", 1.5, 1, None],
    }
    assert by_kubectl(yaml_values.dump(wanted)) == wanted
