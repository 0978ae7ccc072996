"""Tests that an editor's Dockerfile cannot stop the node that builds it."""

from __future__ import annotations

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.images.editor import editor_of
from tests.cluster.images.helpers import finish
from tests.cluster.lab import Host
from tests.cluster.lab.registry import WEB
from tests.cluster.space import Space


def interpreters(node: Host) -> list[int]:
    """Return the whole seconds of CPU time that each of the node's Dockerfile interpreters has used."""
    lines = node.run(["ps", "-eww", "-o", "times=,args="]).stdout.splitlines()
    return [int(line.split()[0]) for line in lines if line.endswith("dockerfile_child")]


@pytest.mark.cannot("stop a node or its DNS with a Dockerfile")
def test_node_answers_dns_queries_while_it_interprets_an_expensive_dockerfile(cluster: Cluster, here: Space) -> None:
    with editor_of(cluster, "build-patterns") as editor:
        for number in range(300):
            (editor.source / f"{'a' * 40}{number}").touch()
        # PATH comes from the base image, so the command's own check does not see the patterns.
        patterns = f"ARG P=${{PATH:+{'*a' * 20}*b}}\n" + f"COPY {'$P ' * 1_000}/x/\n" * 30
        (editor.source / "Dockerfile").write_text(f"FROM {WEB}\n{patterns}")
        build = editor.start("image", "build", str(editor.source), "--name=web")
        try:
            (node,) = until(
                "a child process is busy with the patterns",
                lambda: [each for each in cluster.workers if any(seconds >= 2 for seconds in interpreters(each))],
                holds=bool,
                seconds=300,
            )
            query = ("nslookup", "-type=a", "kubernetes.default.svc.cluster.local")
            assert "10.96.0.1\n" in cluster.kubectl("exec", "-n", here.name, f"on-{node.name}", "--", *query)
        finally:
            build.kill()
        finish(build, -9)
        until("the interpreter has ended with its build", lambda: interpreters(node), holds=[].__eq__)

        sources = " ".join(f"${{PATH:+{'*a' * 20}*{end}}}" for end in ("b", "99"))
        assert "STEP 2 (line 2): COPY" in editor.build(f"FROM {WEB}\nCOPY {sources} /x/\n")
