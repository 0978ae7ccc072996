"""Compare `edit` with kubectl's, using scripted editors."""

from __future__ import annotations

import random
import sys
from pathlib import Path
from typing import Any

import pytest

from orchestr8.api.patch import merge_patch
from orchestr8.cli.objects.change.edit import merge_patch_between
from orchestr8.cli.objects.changes import conflicting_field
from tests.support.apiserver.samples import CONFIG_MAPS, DEPLOYMENTS, config_map
from tests.support.cli.changing_verbs import web
from tests.support.cli.kubectl_comparison import both


@pytest.fixture(autouse=True)
def _own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))


async def test_saved_changes_are_applied(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(DEPLOYMENTS, web())
        await two.put(CONFIG_MAPS, config_map("c", a="1"))
        await two.put(CONFIG_MAPS, config_map("d", a="1"))

        async def edit(editor: str, *words: str, fails: bool = False) -> str:
            return await two("edit", *words, fails=fails, editor=editor)

        assert await edit("/bin/sed -i s/web:1/web:2/", "deploy/web") == "deployment.apps/web edited\n"
        assert await edit("/bin/sed -i s/web:2/web:3/", "deploy", "web", "-o", "json")
        assert await edit("/bin/true", "cm/c") == ""
        assert await edit("/bin/sed -i 's/ a:/ b:/'", "cm/c") == "configmap/c edited\n"
        assert await edit("/bin/sed -i 's/: .1.$/: 8:30/'", "cm/c", "cm/d")
        await edit("/bin/sed -i s/replicas:.*/replicas:\\ x/", "deploy/web", fails=True)
        await edit("/bin/sed -i s/name:.c/name:\\ e/", "cm/c", fails=True)
        await edit("/bin/sed -i s/data:/[/", "cm/c", fails=True)
        await edit("/bin/false", "cm/c", fails=True)


async def test_invalid_edit_reopens_with_the_error_and_is_kept(tmp_path: Path) -> None:
    """The scripted editor introduces an error, and fixes it once the file shows the error message."""
    editor = tmp_path / "editor"
    editor.write_text(
        '#!/bin/sh\ncp "$1" "$0.seen"\n'
        "if grep -q 'spec.replicas' \"$1\"; then sed -i 's/replicas: x/replicas: 7/' \"$1\"\n"
        "else sed -i 's/replicas: 2/replicas: x/' \"$1\"; fi\n"
    )
    editor.chmod(0o700)
    async with both(tmp_path) as two:
        await two.put(DEPLOYMENTS, web())
        result = await two.cli("edit", "deploy/web", editor=str(editor))
        assert (result.exit_code, result.stdout) == (0, "deployment.apps/web edited\n"), result.output
        assert (tmp_path / "editor.seen").read_text().startswith("# ")
        result = await two.cli("edit", "deploy/web", editor="/bin/sed -i s/replicas:.*/replicas:\\ y/")
        kept = Path(result.stderr.rpartition(" ")[2].strip())
        assert result.exit_code == 1 and "replicas: y" in kept.read_text() and kept.stat().st_mode & 0o777 == 0o600


async def test_concurrent_changes_are_not_overwritten(tmp_path: Path) -> None:
    async with both(tmp_path) as two:
        await two.put(CONFIG_MAPS, config_map("c", a="1", b="1"))
        kubectl = f"KUBECONFIG={two.kubeconfig} HOME={tmp_path} {Path(sys.executable).with_name('kubectl')}"
        editor = tmp_path / "editor"
        for key, code, data in (("b", 0, {"a": "2", "b": "x"}), ("a", 4, {"a": "x", "b": "x"})):
            meanwhile = f'{kubectl} patch cm c --type=merge -p \'{{"data":{{"{key}":"x"}}}}\' >&2'
            editor.write_text(f'#!/bin/sh\nsed -i \'s/a: .*/a: "2"/\' "$1"\n{meanwhile}\n')
            editor.chmod(0o700)
            result = await two.cli("edit", "cm/c", editor=str(editor))
            assert result.exit_code == code, result.output
            assert (await two.ours.request("GET", f"{CONFIG_MAPS}/c"))["data"] == data
            await two.patch(f"{CONFIG_MAPS}/c", {"data": {"a": "1"}})


def test_merge_patch_between_two_objects_turns_one_into_the_other() -> None:
    dice = random.Random(1)

    def value(depth: int) -> Any:
        sort = dice.randrange(5 if depth else 3)
        if sort < 3:
            return (dice.randrange(3), "text", [1, {"a": None}])[sort]
        return {key: value(depth - 1) for key in "abc" if dice.random() < 0.6}

    for _ in range(500):
        before, after = ({key: value(3) for key in "abcd" if dice.random() < 0.7} for _ in range(2))
        patch = merge_patch_between(before, after)
        assert merge_patch(before, patch) == after
        assert conflicting_field(patch, before, before) == ""
        assert bool(patch) == (before != after)
