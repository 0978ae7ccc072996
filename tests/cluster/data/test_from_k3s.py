"""The script that moves a namespace from k3s. kube-apiserver has the objects, and a second cluster has the data."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from tests import ROOT
from tests.cluster.cluster import ORCHESTR8, Cluster
from tests.cluster.lab import registry
from tests.cluster.lab.inside import entered
from tests.cluster.lab.lab import REGISTRY
from tests.kubernetes.server import Server
from tests.support.sources import bundled_programs

EXAMPLE = ROOT / "docs/examples/migrate/k3s"
# kube-apiserver runs no pod, so the script's kubectl talks to the second cluster, and stops the workloads in both.
KUBECTL = """#!/bin/sh -e
case "$5" in scale|patch) {program} "$@";; exec) [ -z "$INTERRUPT" ];; esac
shift 2
exec {program} --context data "$@"
"""
WRITE = "cd /www/pages; echo from k3s > start; chown 70:71 start; chmod 640 start; ln -s start link"


def merge_kubeconfigs(target, **files):
    merged = {"apiVersion": "v1", "kind": "Config", "current-context": "new"}
    for name, file in files.items():
        config = yaml.safe_load(file.read_text()) | {"contexts": [{"context": {"cluster": name, "user": name}}]}
        for key in ("clusters", "users", "contexts"):
            merged.setdefault(key, []).append(config[key][0] | {"name": name})
    target.touch(0o600)
    target.write_text(json.dumps(merged))


@pytest.mark.slow
def test_a_helm_release_moves_with_its_data_although_the_script_is_interrupted(lab_of, tmp_path):
    def shell(script, code=0):
        path = f"{bundled_programs()}:{Path(ORCHESTR8).parent}:{os.environ['PATH']}"
        env = {"PATH": path, "HOME": tmp_path, "KUBECONFIG": tmp_path / "config", "IMAGE": f"{REGISTRY}/busybox:1"}
        done = subprocess.run(
            ["sh", "-ec", script], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=400, check=False
        )
        assert done.returncode == code, done.stdout + done.stderr
        return done.stderr if code else done.stdout

    (tmp_path / "wiki/templates").mkdir(parents=True)
    (tmp_path / "wiki/Chart.yaml").write_text("{apiVersion: v2, name: wiki, version: 1.0.0}")
    manifest = Path(shutil.copy(EXAMPLE / "wiki.yaml", tmp_path / "wiki/templates"))
    (tmp_path / "kubectl").touch(0o755)
    (tmp_path / "kubectl").write_text(KUBECTL.format(program=bundled_programs() / "kubectl"))
    move = f"PATH=$PWD:$PATH sh {EXAMPLE}/move.sh shop k3s new"
    with (
        lab_of("old", "new", registry=True) as lab,
        Cluster(lab, ["old"], ["old"]) as old,
        Cluster(lab, ["new"], ["new"]) as new,
        entered(lab.segment),
        Server(tmp_path / "k3s", "10.77.0.1") as k3s,
    ):
        registry.start(lab)
        old.kubeconfig = lab.directory / "old.kubeconfig"
        for cluster in (old, new):
            cluster.start_masters()
            cluster.start_workers()
        merge_kubeconfigs(tmp_path / "config", k3s=k3s.kubeconfig, data=old.kubeconfig, new=new.kubeconfig)
        old.cli("apply", "-f", str(EXAMPLE / "classes.yaml"))
        for options in ("--kube-context k3s", "--kube-context data --wait"):
            shell(f"helm install wiki ./wiki -n shop --create-namespace {options}")
        old.cli("exec", "-n", "shop", "deploy/wiki", "--", "sh", "-c", WRITE)

        assert "enable Ingress" in shell(move, code=1)
        new.cli("patch", "clustersettings", "cluster", "--type=merge", "-p", '{"spec":{"ingress":{"enabled":true}}}')
        shell(f"INTERRUPT=1 {move}", code=1)
        assert shell("kubectl get pods -n shop -o name") == ""
        shell(f"{move}; orchestr8 rollout status deploy/wiki -n shop")
        assert "already moved" in shell(move, code=1)

        manifest.write_text(manifest.read_text().replace("web:1", "web:2"))
        assert "REVISION: 2" in shell("helm upgrade wiki ./wiki -n shop --wait")
        read = "cd /www; cat index.html pages/link; stat -c %u:%g:%a pages/start"
        assert shell(f"orchestr8 exec -n shop deploy/wiki -- sh -c '{read}'") == "web:2\nfrom k3s\n70:71:640\n"
        shell("orchestr8 import move-shop/running.yaml --context k3s")
        assert shell("kubectl --context k3s get deploy/wiki -n shop -o jsonpath={.spec.replicas}") == "1"
