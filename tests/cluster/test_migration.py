"""Tests that the Compose, Swarm, k3s and Nomad examples work as the migration guides describe."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.space import Space, space

EXAMPLES = Path(__file__).resolve().parents[2] / "docs" / "examples" / "migrate"
LONG_SECONDS = 330  # longer than the commands' own timeouts, so that they can report what they waited for


@pytest.fixture
def notes(cluster: Cluster) -> Iterator[Space]:
    with space(cluster.api, "notes") as namespace:
        yield namespace


@pytest.fixture
def shop(cluster: Cluster) -> Iterator[Space]:
    with space(cluster.api, "shop") as namespace:
        yield namespace


def inside(cluster: Cluster, here: Space, deployment: str, line: str) -> str:
    return cluster.cli("exec", "-n", here.name, f"deploy/{deployment}", "--", "sh", "-c", f"{line} 2>&1; true")


def wait_for_output(cluster: Cluster, here: Space, deployment: str, line: str, *texts: str) -> str:
    """Run the command until it prints all ``texts``. DNS names and policies reach each node some time after the API."""
    run = partial(inside, cluster, here, deployment, line)
    return until(f"`{line}` prints {texts}", run, holds=lambda output: all(text in output for text in texts))


def wait_for_page(cluster: Cluster, place: str, page: Path) -> None:
    def fetch() -> str:
        return cluster.lab["m1"].run(["curl", "-s", "--max-time", "2", f"http://{place}/"], check=False).stdout

    until(f"{place} serves {page.name}", fetch, holds=lambda text: text == page.read_text())


@pytest.mark.slow
def test_a_compose_project_from_up_to_down(cluster: Cluster, notes: Space, tmp_path: Path) -> None:
    directory = shutil.copytree(EXAMPLES / "compose", tmp_path / "project")
    compose = partial(cluster.cli, "compose", "-f", str(directory / "compose.yaml"), timeout_seconds=LONG_SECONDS)
    output = compose("--profile", "debug", "up", "--bind-node", "none")
    assert output.index("job first-note is complete") < output.index("deployment.apps/note-store created")
    assert output.index("deployment note-store rolled out") < output.index("deployment.apps/site created")

    def rows() -> dict[str, list[str]]:
        return {line.split()[0]: line.split() for line in compose("ps").splitlines()[1:]}

    first = until("the site has an address", rows, holds=lambda found: "pending" not in found["site"][-1])
    assert (first["first_note"][2:4], first["note_store"][2:4]) == (["Exited", "(0)"], ["Running", "(healthy)"])
    assert first["site"][-1].endswith(":8088->8080/tcp")
    wait_for_page(cluster, first["site"][-1].partition("->")[0], directory / "index.html")

    note = wait_for_output(cluster, notes, "site", "wget -q -O- $STORE/note", "written at ")
    assert note.startswith("written at ") and note.split()[-1].isdecimal()  # by name, on an undeclared port
    assert inside(cluster, notes, "site", "cat /run/secrets/store_password") == "change me\n"
    assert inside(cluster, notes, "site", "/www/cgi-bin/who").startswith("Content-Type")  # copied from the image
    visit = "wget -q -O- http://site:8080/; timeout 2 wget -O- note_store:5000/note"
    seen = wait_for_output(cluster, notes, "visitor", visit, "<h1>Notes</h1>", "Connecting to note_store:5000 (")
    assert "written" not in seen
    assert f"[{first['note_store'][1]}/note-store] " in compose("logs", "note_store")

    (directory / "index.html").write_text("<h1>New</h1>\n")
    compose("up")
    now = until("the new site pod is listed", rows, holds=lambda found: found["site"][1] != first["site"][1])
    assert [name for name in first if now[name][1] != first[name][1]] == ["site"]
    wait_for_page(cluster, now["site"][-1].partition("->")[0], directory / "index.html")

    assert "volumes kept: notes, scripts" in compose("down")
    assert [each for kind in ("Pod", "Service", "Secret", "NetworkPolicy") for each in notes.objects(kind)] == []
    compose("up", "note_store")
    assert inside(cluster, notes, "note-store", "cat /data/note").splitlines(keepends=True)[:-1] == [note]
    compose("down", "-v")
    assert notes.objects("PersistentVolumeClaim") == []


def test_a_swarm_stack_is_converted_and_applied(cluster: Cluster, shop: Space, tmp_path: Path) -> None:
    cluster.cli("create", "secret", "generic", "api-key", "-n", shop.name, "--from-literal=api_key=s3cret")
    objects = tmp_path / "shop.yaml"
    objects.write_text(cluster.cli("compose", "-f", str(EXAMPLES / "swarm" / "stack.yaml"), "-p", "shop", "convert"))
    cluster.cli("apply", "-f", str(objects), "--wait", timeout_seconds=LONG_SECONDS)
    for worker in cluster.workers:
        wait_for_page(cluster, f"{worker.ip}:8089", EXAMPLES / "swarm" / "index.html")
    assert inside(cluster, shop, "web", "cat /run/secrets/api_key") == "s3cret"
    assert wait_for_output(cluster, shop, "web", "wget -q -O- http://tasks.agent:8080/healthz", "ok\n") == "ok\n"
    assert shop.get("DaemonSet", "agent")["status"]["numberReady"] == len(cluster.workers)


def test_k3s_and_nomad_examples_run(cluster: Cluster, shop: Space, tmp_path: Path) -> None:
    classes = str(EXAMPLES / "k3s" / "classes.yaml")
    files = (classes, EXAMPLES / "k3s" / "wiki.yaml", EXAMPLES / "nomad" / "api.yaml")
    try:
        cluster.cli("apply", "-n", shop.name, "--wait", *(f"-f{each}" for each in files), timeout_seconds=LONG_SECONDS)
    finally:
        cluster.cli("delete", "-f", classes)
    (tmp_path / "pages").mkdir()
    (tmp_path / "pages" / "start").write_text("from k3s\n")
    pod = shop.pods("wiki")[0]["metadata"]["name"]
    cluster.cli("cp", "-n", shop.name, str(tmp_path / "pages"), f"{pod}:/www")
    ask = partial(inside, cluster, shop, "wiki", "wget -q -O- http://wiki/pages/start http://api/")
    until("both Services respond by name", ask, holds=lambda text: text == "from k3s\n<h1>API</h1>\n")
