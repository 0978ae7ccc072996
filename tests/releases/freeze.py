"""Freeze what the tests so far had the programs of 0.1 produce: run pytest on this file once, as root."""

import datetime as dt
import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from orchestr8.pki import bearer_tokens, ca
from orchestr8.worker.agent.host.volumes.disks.disk import unmount_below
from tests.cluster.faults import previous
from tests.integration.cli.verbs.test_import_released import export_with
from tests.support.compose.samples import ENVIRON, EVERYTHING
from tests.support.disks import ReleasedWorker
from tests.unit.master.apiserver import test_ratcheting as ratcheting
from tests.unit.pki import test_released_tokens as tokens

HERE = Path(__file__).parent


def save(name, value):
    (HERE / name).parent.mkdir(exist_ok=True)
    (HERE / name).write_text(json.dumps(value, indent=1) + "\n")


@pytest.mark.parametrize("release", ["175e209e", "961f5a10"])
async def test_exports(releases, stored, release, tmp_path):
    (HERE / release).mkdir(exist_ok=True)
    shutil.copyfile(await export_with(releases[release], stored, tmp_path), HERE / release / "newer-rules.yaml")


def test_ratcheting(releases):
    manifests = json.dumps(
        {case: (ratcheting.CASES[case][0], ratcheting.manifest_of(case)) for case in ratcheting.CASES}
    )
    printed = subprocess.check_output(
        [sys.executable, "-c", ratcheting._ADMIT_WITH_RELEASE], input=manifests.encode(), cwd=releases["40eb196"]
    )
    save("40eb196/newer-rules.json", {case: json.loads(text) for case, text in json.loads(printed).items()})


@pytest.mark.parametrize(("release", "module"), [("40eb196", "bearer"), ("175e209e", "bearer_tokens")])
def test_tokens(releases, release, module):
    authority, now = tokens.AUTHORITY, tokens.NOW
    ours = [bearer_tokens.sign(authority, each, now, dt.timedelta(hours=1)) for each in tokens.IDENTITIES]
    given = [module, authority.certificate_pem.decode(), ca.key_to_pem(authority.key).decode(), now.isoformat(), ours]
    theirs = subprocess.check_output(
        [sys.executable, "-c", tokens._REISSUE], input=json.dumps(given), cwd=releases[release], text=True
    )
    save(f"{release}/tokens.json", {"authority": given[1], "issued": given[3], "tokens": theirs.split()})


def test_compose(tmp_path):
    words = ("compose", "--project-directory", EVERYTHING, "--profile", "debug", "convert", "-o", "json")
    done = subprocess.run(
        [*previous.unpacked_latest(tmp_path), *words], env=ENVIRON, cwd="/", capture_output=True, check=True
    )
    items = json.loads(done.stdout.decode().replace(str(EVERYTHING), "/PROJECT"))["items"]
    save("175e209e/compose-workloads.json", [each for each in items if "template" in each.get("spec", {})])


@pytest.mark.parametrize("fs_type", ["btrfs", "ext4"])
def test_disks(tmp_path, fs_type):
    steps = (
        "import subprocess; subprocess.run(['btrfs', '-q', 'subvolume', 'create', files / 'lib'], check=True); "
        "trio.run(volumes.disks.create_snapshot, SnapshotRequest(volume='pv', id='old')); (files / 'lib').rmdir()"
    )
    root = tmp_path / "root"
    root.mkdir()
    try:
        ReleasedWorker(tmp_path / "release").open_volume(
            root, *((16 << 20, fs_type, steps) if fs_type == "btrfs" else (1 << 20, fs_type))
        )
    finally:
        unmount_below(root)
    subprocess.run(
        ["tar", "--sparse", "--numeric-owner", "-cJf", HERE / f"961f5a10/{fs_type}-volume.tar.xz", "state"],
        cwd=root,
        check=True,
    )
