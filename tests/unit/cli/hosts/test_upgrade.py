"""Tests of the release sources, output and exit codes of `orchestr8 upgrade`."""

import functools
import http.server
import threading

import pytest

from orchestr8.cli.hosts.upgrade import command as upgrade
from orchestr8.cli.hosts.upgrade.release_source import release_file
from orchestr8.cli.output.failures import Failure
from orchestr8.release.file import read_manifest
from orchestr8.release.manifest import BadRelease
from tests.fakes.releases import small_release
from tests.support import ports

PATH = upgrade.PATH


def answer(state, **more):
    steps = [
        {"role": "master", "name": "m1", "state": "Done" if state == "Done" else "Waiting"},
        {"role": "worker", "name": "w1", "state": "Away"},
    ]
    record = {"version": "2.0", "fromVersion": "1.0", "rollback": False, "backup": "b.o8b", "line": "to 2.0: running"}
    record |= {"state": state, "steps": steps, "message": "m1 is ill", "workersAtOnce": 3, "pauseAfter": ""}
    return 200, {"upgrade": record, "obstacles": [], "byHand": [], "leader": "m1", **more}


def failure(hurts):
    return 200, {"problems": [{"reason": "R", "cause": "ill", "hurts": hurts, "remedy": "x", "severity": "failure"}]}


@pytest.fixture
def release(api, tmp_path, monkeypatch):
    monkeypatch.setattr(upgrade, "_POLL_SECONDS", 0)
    api.canned["GET", f"{PATH}/hosts"] = (200, {"obstacles": [], "byHand": []})
    api.canned["PUT", f"{PATH}/file"] = api.canned["DELETE", f"{PATH}/file"] = (200, {})
    api.canned["POST", f"{PATH}/start"] = answer("Running")
    # w1 is offline, so its failure does not block the upgrade
    api.canned["POST", "/orchestr8/v1/doctor"] = failure("node w1")
    return small_release(tmp_path / "orchestr8", "2.0")


@pytest.mark.parametrize(
    ("state", "exit_code", "words"),
    [
        ("Done", 0, "m1 runs 2.0\ndone: every host runs 2.0 except w1, which will be upgraded when it returns\n"),
        ("Paused", 0, "paused; next: orchestr8 upgrade --resume, or --rollback\n"),
        ("Stopped", 1, "the upgrade from 1.0 to 2.0 has stopped: m1 is ill\n"),
    ],
)
def test_upgrade_waits_for_the_final_state(cli, api, release, state, exit_code, words):
    api.canned["GET", PATH] = answer(state)
    result = cli(f"upgrade {release}")
    assert result.exit_code == exit_code
    assert words in result.stdout + result.stderr


def test_an_interrupted_command_says_that_the_upgrade_continues(cli, api, release, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(upgrade, "_watch", interrupt)
    result = cli(f"upgrade {release}")
    assert result.exit_code != 0 and "The upgrade continues in the cluster" in result.stderr


def test_doctor_failure_blocks_the_upgrade_unless_skipped(cli, api, release):
    api.canned["POST", "/orchestr8/v1/doctor"] = failure("master m1")
    api.canned["GET", PATH] = answer("Done")
    refused = cli(f"upgrade {release}")
    assert (refused.exit_code, "master m1: ill" in refused.stderr) == (11, True)
    assert cli(f"upgrade {release} --skip-doctor").exit_code == 0


def test_obstacles_abort_the_upgrade(cli, api, release):
    api.canned["POST", f"{PATH}/start"] = answer("Running", obstacles=["m1: too old", "w1: too full"])
    result = cli(f"upgrade {release}")
    assert (result.exit_code, result.stderr) == (4, "error: nothing was changed:\n  m1: too old\n  w1: too full\n")


@pytest.mark.parametrize(
    "words", ["f --rollback", "--resume --pause", "--dry-run", "--pause --dry-run", "f --timeout 5s", "f --timeout x"]
)
def test_incompatible_options_are_rejected(cli, words):
    assert cli(f"upgrade {words}").exit_code == 2


@pytest.fixture
def releases(tmp_path):
    """Serve a release directory over HTTP. Its 3.0 subdirectory contains the wrong version."""
    for directory, version in (("2.0+g1", "2.0+g1"), ("2.0", "2.0+g1"), ("latest", "2.0+g1"), ("3.0", "2.0+g1")):
        (tmp_path / directory).mkdir()
        small_release(tmp_path / directory / "orchestr8", version)
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    with http.server.HTTPServer(("127.0.0.1", ports.free_port()), handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


@pytest.mark.parametrize("source", ["2.0+g1", "v2.0", "latest", "{url}/2.0/orchestr8"])
def test_a_url_or_a_version_is_downloaded_and_removed_afterwards(releases, source):
    with release_file(source.format(url=releases), lambda: f"{releases}/", lambda: "linux/amd64") as path:
        assert read_manifest(path).version == "2.0+g1"
    assert not path.exists()


@pytest.mark.parametrize(("source", "directory"), [("2.1", "download/v2.1"), ("latest", "latest/download")])
@pytest.mark.parametrize(("platform", "machine"), [("linux/amd64", "x86_64"), ("linux/arm64", "aarch64")])
def test_release_on_github_is_downloaded_for_the_clusters_architecture(
    cli, api, release, releases, tmp_path, source, directory, platform, machine
):
    (published := tmp_path / "releases" / directory).mkdir(parents=True)
    small_release(published / f"orchestr8-{machine}", "2.1")
    settings = {"spec": {"releases": {"url": f"{releases}/releases"}}}
    api.canned["GET", "/apis/orchestr8.io/v1/clustersettings/cluster"] = (200, settings)
    api.canned["GET", "/version"] = (200, {"platform": platform})
    api.canned["GET", PATH] = answer("Done")
    result = cli(f"upgrade {source}")
    assert result.exit_code == 0, result.stderr


def test_download_errors_name_the_cause(releases):
    for source, place, error, words in (
        ("3.0", releases, BadRelease, r"is version 2\.0\+g1, not 3\.0"),
        ("4.0", releases, Failure, r"/4\.0/orchestr8: 404 .*/download/v4\.0/orchestr8-x86_64: 404"),
        ("4.0", "", Failure, "have no download URL"),
        (f"{releases}/3.0/", "", BadRelease, r"^http://\S+/3\.0/ is not an orchestr8 binary"),
        ("file:///nowhere/orchestr8", "", Failure, "cannot download"),
        (
            releases.replace("//", "//anna:secret@"),
            "",
            Failure,
            "^URLs with a user name or password are not supported$",
        ),
    ):
        with pytest.raises(error, match=words), release_file(source, lambda place=place: place, lambda: "linux/amd64"):
            pass
