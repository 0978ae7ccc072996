"""Tests that we read a kubeconfig that kubectl has rewritten as kubectl itself does."""

import json
import subprocess

import pytest

from orchestr8.client.access import load, read_kubeconfig
from orchestr8.pki import ca, certificates
from tests.cluster.cluster import KUBECTL
from tests.support.kubeconfigs import render_kubeconfig
from tests.support.pki.identities import NOW

SERVERS = ("https://a:1", "https://b:1")


@pytest.mark.parametrize("name", ["shop", "no", "010", "1e3", "8:30", "arn:aws:eks:eu-1:1/x", "Łódź #1", "long " * 30])
def test_kubeconfig_has_the_same_values_as_for_kubectl(tmp_path, name):
    file = tmp_path / "config"
    file.write_text(render_kubeconfig(ca.create(NOW), certificates.admin(), list(SERVERS), NOW))

    def config(*arguments):
        return subprocess.check_output([KUBECTL, f"--kubeconfig={file}", "config", *arguments])

    config("set-context", "--current", f"--namespace={name}")
    config("set-credentials", name, "--exec-command=login", "--exec-api-version=v1", f"--exec-arg={name}")
    assert read_kubeconfig(file) == json.loads(config("view", "--raw", "--output=json"))
    access = load([file])
    assert (access.servers, access.namespace) == (SERVERS, name)
