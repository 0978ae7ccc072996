"""Tests of ``kubectl auth`` and the kubectl commands that create roles, against the real API handler."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from orchestr8.pki import certificates
from tests.support.apiserver.kubectl import Kubectl, kubectl_for
from tests.support.apiserver.local_api import Api

VERA = certificates.person("vera", ("people", "crew"))


@pytest.fixture
async def kubectl(api: Api, tmp_path: Path) -> AsyncIterator[Kubectl]:
    async with kubectl_for(api, tmp_path) as kubectl:
        yield kubectl


async def make(kubectl: Kubectl, *words: str) -> str:
    """Send what ``kubectl create`` would send, as YAML."""
    manifest = (await kubectl("create", *words, "--dry-run=client", "-o", "yaml")).stdout
    await kubectl("apply", "-f", "-", stdin=manifest)
    return manifest


async def test_create_bind_describe_and_check_roles(kubectl: Kubectl) -> None:
    result = await kubectl("auth", "can-i", "list", "pods", who=VERA, code=1)
    assert result.stdout.startswith('no - pods is forbidden: User "vera" cannot list resource "pods"')
    await make(kubectl, "role", "reader", "--verb=get,list", "--resource=pods,deployments.apps")
    await make(kubectl, "clusterrole", "scraper", "--verb=get", "--non-resource-url=/metrics")
    bound = await make(
        kubectl, "rolebinding", "readers", "--role=reader", "--user=vera", "--serviceaccount=default:web"
    )
    await make(kubectl, "clusterrolebinding", "scrapers", "--clusterrole=scraper", "--group=people")

    assert (await kubectl("auth", "can-i", "list", "pods", who=VERA)).stdout == "yes\n"
    assert (await kubectl("auth", "can-i", "get", "/metrics", who=VERA)).stdout == "yes\n"
    listed = (await kubectl("auth", "can-i", "--list", who=VERA)).stdout
    assert "deployments.apps" in listed and "[/metrics]" in listed and "[get list]" in listed
    assert "Role/reader" in (await kubectl("get", "rolebindings", "-o", "wide")).stdout
    assert "[get list]" in (await kubectl("describe", "role", "reader")).stdout

    more = bound.replace("name: vera", "name: tom").replace("name: readers", "name: readers\n  namespace: default")
    result = await kubectl("auth", "reconcile", "--dry-run=client", "-f", "-", stdin=more)
    assert "reconciliation required update" in result.stderr and "Name:tom" in result.stderr


async def test_whoami_and_impersonation(kubectl: Kubectl) -> None:
    assert "kubernetes-admin" in (await kubectl("auth", "whoami")).stdout
    assert "[people crew system:authenticated]" in (await kubectl("auth", "whoami", who=VERA)).stdout
    someone = ("--as=tom", "--as-group=cn=dev, ou=people", "--as-group=ops", "--as-uid=7")
    assert "[cn=dev, ou=people ops system:authenticated]" in (await kubectl("auth", "whoami", *someone)).stdout
    assert (await kubectl("auth", "can-i", "list", "pods", *someone, code=1)).stdout.startswith("no")
    result = await kubectl("get", "pods", *someone, who=VERA, code=1)
    assert 'User "vera" cannot impersonate resource "users"' in result.stderr
