"""Run the commands and the kubeconfig of docs/guide/ci.md, with a real OpenID provider in place of GitHub."""

from __future__ import annotations

import json
import re

import pytest
import yaml

from tests import ROOT
from tests.cluster.api import until
from tests.support.cluster.one_host import Shell, one_host
from tests.support.identity_provider.provider import client, identity_provider

pytestmark = pytest.mark.slow

GUIDE = (ROOT / "docs/guide/ci.md").read_text()
SET_UP, KUBECONFIG, JOB, CREATE_TOKEN, UNDO = re.findall(r"(?s)```\w+\n(.*?)```", GUIDE)
CREATE_NAMESPACE, TRUST_CI = SET_UP.split("\n", 1)
MAIN = {"sub": "job", "repository_id": "123456", "ref": "refs/heads/main", "event_name": "push"}
OTHERS = {"repository_id": "7", "ref": "refs/heads/idea", "event_name": "pull_request_target"}
READ = "orchestr8 exec -n shop deploy/shop -- cat"


@pytest.fixture(scope="module")
def lab(session_lab_of):
    with one_host(session_lab_of) as lab:
        yield lab


@pytest.fixture(scope="module")
def shell(lab):
    (shell := Shell(lab, "shop")).write_application("v1")
    shell(f"{CREATE_NAMESPACE}\norchestr8 deploy . -n shop --host shop.example.org --volume /data")
    return shell


def write_kubeconfig(shell, name, user=None):
    config = yaml.safe_load(KUBECONFIG)
    config["clusters"][0]["cluster"] = yaml.safe_load(shell("orchestr8 kubeconfig"))["clusters"][0]["cluster"]
    config["users"][0]["user"] = user or config["users"][0]["user"]
    (shell.directory / name).write_text(json.dumps(config))


def test_only_pushes_to_one_branch_of_one_repository_deploy(lab, shell):
    runner = Shell(lab, "checkout")
    runner.write_application("v2")
    write_kubeconfig(runner, "ci.kubeconfig")
    audience = client("cluster.example.org", "https://unused.test")
    with identity_provider(shell.directory.parent / "provider", [audience], "10.77.0.1") as provider:
        provider.configure(accounts={"main": MAIN} | {key: MAIN | {key: value} for key, value in OTHERS.items()})
        shell("orchestr8 auth oidc set https://127.0.0.1:1 --client-id people --skip-check")
        shell(re.sub(r"https://\S+", f"{provider.issuer} --ca-file {provider.ca_file}", TRUST_CI))
        login = "orchestr8 get clustersettings cluster -o jsonpath={.spec.authentication.login.issuer}"
        assert shell(login).strip() == "https://127.0.0.1:1"

        job = f"CURL_CA_BUNDLE={provider.ca_file} ACTIONS_ID_TOKEN_REQUEST_URL='{provider.issuer}/ci-token?v=2'"
        job, deploy = f"{job} ACTIONS_ID_TOKEN_REQUEST_TOKEN", yaml.safe_load(JOB)["deploy"]["steps"][-1]["run"]
        for other in OTHERS:
            assert f"the claim {other!r} must be" in runner.run(f"{job}={other} {deploy}").stderr
        assert "v1" in shell(f"{READ} /serve")
        runner(f"{job}=main {deploy}")
        assert "v2" in shell(f"{READ} /serve")
        assert "forbidden" in runner.run(f"{job}=main orchestr8 get pods -n default --kubeconfig ci.kubeconfig").stderr


def test_an_agent_stays_in_its_namespace_and_its_deletions_are_rewound(shell):
    shell(f"{CREATE_TOKEN}orchestr8 exec -n shop deploy/shop -- sh -c 'echo order > /data/orders'")
    shell.write_application("v3")
    shell("orchestr8 deploy . -n shop --name shop")  # takes a snapshot, without a wait of five minutes
    write_kubeconfig(shell, "agent.kubeconfig", {"tokenFile": "agent.token"})
    agent, now = "orchestr8 --kubeconfig agent.kubeconfig", "date -u +%FT%TZ"
    before = until("the next second begins", lambda: shell(now), holds=shell(now).__ne__).strip()
    for command in ("get secrets -n kube-system", "label namespace shop a=b", "run root --image a --privileged"):
        assert "forbidden" in shell.run(f"{agent} {command}").stderr
    shell(f"{agent} delete app shop; {agent} delete pvc --all")
    shell(UNDO.replace("TIME", f"{before} --yes"))
    assert shell(f"{READ} /data/orders") == "order\n"
    assert "Unauthorized" in shell.run(f"{agent} get pods").stderr
