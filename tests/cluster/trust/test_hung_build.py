"""An editor's build that never ends must not stop a neighbour's builds on the same node."""

from __future__ import annotations

import itertools
import subprocess

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.images.editor import Editor, editor_of
from tests.cluster.images.helpers import builder_of, finish
from tests.cluster.lab.registry import WEB

# The build continues when the test ends its sleep, and then needs its cache and its workspace.
_HUNG = f"FROM {WEB}\nRUN echo started; sleep 86421 || true\nCOPY Dockerfile /\n"
_RESUME = "kill $(grep -ls '^sleep.8642[1]' -a /proc/*/cmdline | cut -d/ -f3)"


def start_build(editor: Editor, dockerfile: str) -> subprocess.Popen[str]:
    (editor.source / "Dockerfile").write_text(dockerfile)
    return editor.start("image", "build", str(editor.source), "--name=web")


@pytest.mark.slow
@pytest.mark.cannot("block another namespace's builds with a build that hangs")
def test_neighbour_builds_beside_a_hung_build(cluster: Cluster) -> None:
    with editor_of(cluster, "hung-owner") as owner, editor_of(cluster, "hung-neighbour") as neighbour:
        hung = start_build(owner, _HUNG)
        assert hung.stdout is not None
        node = builder_of("".join(itertools.takewhile(lambda line: line != "started\n", hung.stdout)))

        # Unlike the neighbour's wait, the wait of the owner's next build lasts however slow this test is.
        queued = start_build(owner, f"FROM {WEB}\nRUN echo next >/word\n")
        status = until(
            "status shows the wait", lambda: owner.cli("status"), holds=lambda text: "waiting" in text, seconds=120
        )
        assert "this namespace's build in pod" in " ".join(status.split())
        assert owner.space.name not in neighbour.cli("status")

        (neighbour.source / "Dockerfile").write_text(f"FROM {WEB}\nRUN echo neighbour >/word\n")
        output = neighbour.cli("deploy", str(neighbour.source))
        assert builder_of(output) == node and neighbour.images() and owner.space.name not in output
        assert hung.poll() is None and queued.poll() is None

        cluster.lab[node].run(["sh", "-c", _RESUME])
        assert "Built" in finish(hung, 0)
        assert "Waiting for this namespace's build in pod" in finish(queued, 0)
