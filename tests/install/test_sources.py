"""Test that the release renders git sources under the master's systemd unit, with its own kubectl and Helm."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cluster.lab.inside import Inside
from tests.install.conftest import ADDRESS, FILE
from tests.install.machine import Machine
from tests.support.apiserver.samples import config_map
from tests.support.git_server import git_server
from tests.support.sources import chart, encrypted, new_age_key

pytestmark = pytest.mark.slow

DROP_INS = "/etc/systemd/system/orchestr8-master.service.d"
SECRET = b"{apiVersion: v1, kind: Secret, metadata: {name: keys}, stringData: {password: hunter2}}"


def remove_landlock(machine: Machine) -> None:
    """Make the kernel look like Raspberry Pi's to the installation and to the master, and install again."""
    machine.type("mount -t tmpfs none /sys/kernel/security; printf capability >/sys/kernel/security/lsm")
    machine.run("orchestr8", "install", "--role=master")
    machine.write(f"{DROP_INS}/test.conf", "[Service]\nSystemCallFilter=~landlock_create_ruleset:ENOSYS\n")
    machine.type("systemctl daemon-reload; systemctl restart orchestr8-master")


def test_master_renders_and_decrypts_in_its_sandbox(machine: Machine, tmp_path: Path) -> None:
    machine.run(FILE, "install")
    machine.run("orchestr8", "master", "init", "--name", "m1", "--address", ADDRESS)
    key = new_age_key()
    machine.run("orchestr8", "create", "secret", "generic", "age", f"--from-literal=age.agekey={key}")
    with Inside(machine.netns) as inside, git_server(tmp_path, inside=inside) as repository:
        overlay = {
            "resources": ["keys.yaml", f"{repository.url}//base?submodules=false"],
            "helmCharts": [{"name": "inner", "releaseName": "inner"}],
        }
        repository.commit(
            {
                "base/kustomization.yaml": {"resources": ["map.yaml"]},
                "base/map.yaml": config_map("remote"),
                "apps/one/kustomization.yaml": overlay,
                "apps/one/keys.yaml": encrypted(key, SECRET),
                **chart("apps/one/charts/inner"),
                **chart("apps/two"),
            }
        )
        add = ("orchestr8", "source", "add", repository.url, "--path", "apps", "--decryption-secret", "age")
        assert machine.text(*add).endswith(": 4 objects")
        assert machine.text("orchestr8", "get", "secret", "keys", "-o", "jsonpath={.data.password}") == "aHVudGVyMg=="
        stolen = {"configMapGenerator": [{"name": "stolen", "files": ["/etc/orchestr8/master.toml"]}]}
        repository.commit({"apps/one/kustomization.yaml": stolen})
        assert "permission denied" in machine.run("orchestr8", "source", "sync", "shop", check=False).stderr

        assert machine.run("test", "-e", DROP_INS, check=False).returncode == 1
        remove_landlock(machine)
        assert "no such file" in machine.run("orchestr8", "source", "sync", "shop", check=False).stderr
        repository.commit({"apps/one/kustomization.yaml": overlay})
        assert machine.text("orchestr8", "source", "sync", "shop").endswith(": 4 objects")
    assert machine.shown("orchestr8-master", "NRestarts") == {"NRestarts": "0"}

    # The dashboard converts Compose files in a child process under the same unit.
    project = {"name": "shop", "text": "services: {web: {image: web}}"}
    form = json.dumps({"application": {"name": "", "image": ""}, "project": project})
    route = "/orchestr8/v1/deploy-plan/default/release"
    plan = json.loads(machine.text("sh", "-c", f"echo '{form}' | orchestr8 kubectl create --raw {route} -f -"))
    assert "Deployment" in {step["object"]["kind"] for step in plan["steps"]}
