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
from tests.support.cli.advised_values import unquoted_in_fragments, unquoted_values

PACKAGE = ROOT / "orchestr8"
# (file, first word)
EXCEPTIONS = {
    ("backup/restic/address.py", "restic"): "the input of a hash",
    ("master/volume_rules/deleted_data.py", "undelete"): "the input of a hash",
    ("cli/hosts/remote/steps.py", "master"): "a script, which appends its options",
    ("cli/exports/manifest_file.py", "export"): "the first line of a file",
    ("worker/agent/host/volumes/drbd/handler.py", "worker"): "a comment in a script",
    ("dashboard/components/problem_list.js", "logs"): "a prefix to compare with",
    ("master/status/problems/failed_writes.py", "describe"): "objects without a namespace",
    ("compose/container.py", "compose"): "the conversion does not know the namespace",
    ("compose/from_docker/plan.py", "compose"): "the conversion does not know the namespace",
    ("manifests/manifest_text.py", "compose"): "a new project gets its own namespace",
    **{("dashboard/components/past/advice.js", each): "a pattern" for each in ("rollback", "history", "revert")},
    ("dashboard/pages/images.js", "deploy"): "a new application has no namespace yet",
}
HASH_INPUTS = {file for (file, _), why in EXCEPTIONS.items() if why == "the input of a hash"}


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


@pytest.mark.slow
def test_every_value_in_an_advised_command_is_quoted() -> None:
    """A name, a path or an annotation may come from another user, and the reader pastes the command into a shell."""
    faults = []
    for pattern, read in (("*.py", python_messages), ("*.js", script_messages)):
        for path in PACKAGE.rglob(pattern):
            file, source = str(path.relative_to(PACKAGE)), path.read_text()
            found = [(each.line, value) for each in read(source) for value in unquoted_values(each, source)]
            found += unquoted_in_fragments(source) if pattern == "*.py" else ()
            faults += [f"{file}:{line}: {value}" for line, value in found if file not in HASH_INPUTS]
    assert not faults, "wrap these in shlex.quote:\n" + "\n".join(faults)


@pytest.mark.parametrize(
    ("source", "unquoted"),
    [
        ('x = f"see `orchestr8 logs {name} -n {pod.namespace}`, not {other}"', ["name"]),
        ('x = f"orchestr8 logs {quote(name)} --tail {count:d} -l {LABEL} {where}"', []),
        ('from urllib.parse import quote\nx = f"orchestr8 logs {quote(name)}"', ["quote(name)"]),
        ('x = f"add `--name {app.given_name} -n {app.namespace}`"', ["app.given_name"]),
        ('x = f"{name} is paused: run `docker unpause {name}`"', ["name"]),
        ('def advise():\n  target = f"app/{name}"\n  return f"orchestr8 why {target}"', ["name"]),
        ('where = f"{claim} -n {namespace}"', ["claim"]),
    ],
)
def test_each_kind_of_unquoted_value_is_found(source: str, unquoted: list[str]) -> None:
    found = [value for each in python_messages(source) for value in unquoted_values(each, source)]
    assert found + [value for _, value in unquoted_in_fragments(source)] == unquoted
