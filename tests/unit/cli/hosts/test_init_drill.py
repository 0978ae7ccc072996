"""Tests of `orchestr8 master init --drill` that need no running master."""

from __future__ import annotations

import datetime as dt
from pathlib import Path
from types import SimpleNamespace

import click
import msgspec
import pytest
from click.testing import CliRunner

from orchestr8 import config
from orchestr8.cli.hosts.remote.command import create
from orchestr8.cli.hosts.setup import drill_hosts, drill_report, init_drill
from orchestr8.cli.hosts.setup.init import init
from orchestr8.cli.hosts.setup.restored_cluster import Recovery
from orchestr8.cli.output.failures import CHECK_FAILED, Failure
from orchestr8.outbound.drill import DRILL_FILE, DrillHost
from tests.support.ports import free_port

URL, NOW = "s3://bucket?endpoint=https://s3.example.org:9000", dt.datetime.now(dt.UTC)
LISTS = dict.fromkeys(("own_networks", "production", "target_addresses", "target_ports", "open_ports"), ())
DRILL = DrillHost(source=URL, started_at=NOW, state_at=NOW, **LISTS)


@pytest.mark.parametrize(
    ("command", "words", "advice"),
    [
        (init, [], "needs --restore URL"),
        (init, [f"--restore={__file__}"], "needs --restore URL"),
        (init, [f"--restore={URL}", "--force"], "cannot be combined"),
        (create, [f"--restore={URL}", "--masters=a"], "master init --restore URL --drill"),
    ],
)
def test_unusable_options_are_refused(command, words, advice):
    refused = CliRunner().invoke(command, [*words, "--drill"])
    assert refused.exit_code == 2 and advice in " ".join(refused.output.split())


@pytest.mark.parametrize(
    ("file", "text"), [("master/raft/log", ""), ("worker.toml", '[worker]\nmasters = ["m1:7443"]')]
)
def test_a_host_of_a_cluster_is_refused(tmp_path, monkeypatch, file, text):
    monkeypatch.setattr(config, "CONFIG_DIR", tmp_path)
    (tmp_path / "worker.d").mkdir()
    (tmp_path / "worker.d" / "place.toml").write_text(f'[worker]\ndata_dir = "{tmp_path}/worker"')
    assert not init_drill._check_host(tmp_path / "master", URL)
    (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / file).write_text(text)
    with pytest.raises(Failure, match="belongs to a cluster"):
        init_drill._check_host(tmp_path / "master", URL)


def test_a_drill_never_reverts_the_bucket():
    with pytest.raises(click.UsageError, match="--at"):
        init_drill.run_drill(None, SimpleNamespace(at=NOW))


def test_a_drills_host_takes_no_real_cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(config, "CONFIG_DIR", tmp_path)
    (tmp_path / DRILL_FILE).write_bytes(msgspec.json.encode(DRILL))
    refused = CliRunner().invoke(init, [f"--restore={URL}", "--force", f"--data-dir={tmp_path}/master"])
    assert refused.exit_code == 4 and "runs a drill" in refused.output


@pytest.mark.parametrize(
    ("obstacles", "cause"), [([], "shop.test:.* does not respond"), (["a claim is lost"], "a claim")]
)
def test_a_drill_fails_unless_everything_is_back(monkeypatch, obstacles, cause):
    objects = {
        "clustersettings": [{"spec": {"ingress": {"httpPort": free_port()}}}],
        "ingresses": [{"metadata": {"namespace": "shop"}, "spec": {"rules": [{"host": "shop.test"}]}}],
    }
    cluster = SimpleNamespace(
        find=str,
        by_kind=lambda version, kind: None,
        list=lambda plural, namespace, **query: objects.get(plural, ()),
        api=SimpleNamespace(get=lambda path: {"problems": {"shop": []}}),
    )
    monkeypatch.setattr(drill_report, "_WARM_UP_SECONDS", 0)
    monkeypatch.setattr(drill_report, "wait_for_recovery", lambda *_, **__: Recovery(obstacles, {"shop"}, {}, {}, []))
    with pytest.raises(Failure, match=f"the drill failed after .*{cause}") as failed:
        drill_report.report_drill(cluster, DRILL, "127.0.0.1")
    assert failed.value.exit_code == CHECK_FAILED


def test_the_target_and_the_registries_stay_reachable(monkeypatch):
    monkeypatch.setattr(config, "proxy_environment", lambda: config.ProxyEnvironment(https_proxy="http://a:b@c:3128/"))
    assert drill_hosts.open_ports(URL, ["docker.io", "git.lan:5050"]) == (53, 80, 443, 3128, 5050, 9000)
    assert drill_hosts.target_server("sftp://me@store.lan/backups") == ("store.lan", (22,))
    mounts = "/dev/vda / ext4 rw 0 0\nnas:/b /mnt/b nfs4 rw,clientaddr=10.0.0.5,addr=10.0.0.7 0 0\n"
    assert [drill_hosts.share_server(Path(each), mounts) for each in ("/mnt/b/shop", "/mnt/bb")] == ["10.0.0.7", ""]
