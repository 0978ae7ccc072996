"""Checks that every orchestr8 command in a message, help text or dashboard page can be pasted."""

from __future__ import annotations

import pytest

from tests import ROOT
from tests.support.cli.advised_commands import (
    MAY_ADVISE,
    check_message,
    python_messages,
    script_messages,
    yaml_messages,
)

PACKAGE = ROOT / "orchestr8"
# (file, first word)
EXCEPTIONS = {
    ("backup/restic/address.py", "restic"): "the input of a hash",
    ("master/volume_rules/deleted_data.py", "undelete"): "the input of a hash",
    ("cli/hosts/remote/steps.py", "master"): "a script, which appends its options",
    ("cli/data/exports/export.py", "export"): "the first line of a file",
    ("worker/agent/host/volumes/drbd/handler.py", "worker"): "a comment in a script",
    ("dashboard/components/problem_list.js", "logs"): "a prefix to compare with",
    ("master/status/problems/failed_writes.py", "describe"): "objects without a namespace",
    ("compose/container.py", "compose"): "the conversion does not know the namespace",
    ("compose/from_docker/plan.py", "compose"): "the conversion does not know the namespace",
    ("manifests/manifest_text.py", "compose"): "a new project gets its own namespace",
    ("dashboard/pages/images.js", "deploy"): "a new application has no namespace yet",
}


def test_every_advised_command_can_be_pasted() -> None:
    checked, faults = 0, []
    for pattern, read in (("*.py", python_messages), ("*.js", script_messages), ("*.yaml", yaml_messages)):
        for path in PACKAGE.rglob(pattern):
            file, source = str(path.relative_to(PACKAGE)), path.read_text()
            for message in read(source) if MAY_ADVISE.search(source) else ():
                for line, fault in check_message(message):
                    checked += 1
                    if fault:
                        faults.append(((file, line.split()[0]), f"{file}:{message.line}: {line}: {fault}"))
    unexpected = "\n".join(text for key, text in faults if key not in EXCEPTIONS)
    assert not unexpected, unexpected
    assert {key for key, _ in faults} == set(EXCEPTIONS)
    assert checked > 1_200


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("see `orchestr8 statsu`", "unknown command"),
        ("see `orchestr8 volume lsit`", "No such command"),
        ("orchestr8 status --nope", "No such option"),
        ("orchestr8 volume list -o xml", "is not one of"),
        ("run orchestr8 status.", "punctuation"),
        ("run orchestr8 status to see why", "unexpected words"),
        ("use `orchestr8 node remove`", "Missing argument"),
        ("use `orchestr8 apply -f`", "requires an argument"),
        ("orchestr8 logs job/{name}", "-n is missing"),
        ("{node.name} is lost: orchestr8 node remove NODE", "knows the value of NODE"),
    ],
)
def test_each_kind_of_fault_is_found(text: str, fault: str) -> None:
    for (message,) in (python_messages(f'x = f"{text}"'), script_messages(f'x = "{text.replace("{", "${")}"')):
        ((_, found),) = check_message(message)
        assert fault in found
