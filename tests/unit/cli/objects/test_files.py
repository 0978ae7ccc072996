"""Tests of -f, -k and -n in the commands that read manifests."""

import pytest

MAP = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: default}\n"
PATH = "/api/v1/namespaces/default/configmaps/a"


@pytest.mark.parametrize("verb", ["apply", "delete"])
def test_namespace_that_conflicts_with_the_manifest_is_rejected(cli, api, verb):
    cli.ok("apply -f -", MAP)
    result = cli(f"{verb} -n t1 -f -", MAP)
    assert result.exit_code == 9
    assert "standard input:1: the object's namespace 'default' does not match -n t1" in result.stderr
    assert list(api.objects) == [PATH]


def test_namespace_that_matches_the_manifest_is_accepted(cli, api):
    cli.ok("apply -n default -f -", MAP)
    cli.ok("delete -n default -f -", MAP)
    assert not api.objects


def test_object_without_a_namespace_uses_the_namespace_flag(cli, api):
    cli.ok("apply -n t1 -f -", MAP.replace(", namespace: default", ""))
    cli.ok("apply -n t1 -f -", "apiVersion: v1\nkind: Namespace\nmetadata: {name: t2}\n")
    assert list(api.objects) == ["/api/v1/namespaces/t1/configmaps/a", "/api/v1/namespaces/t2"]


@pytest.mark.parametrize("verb", ["apply", "delete"])
def test_kustomize_flag_suggests_kubectl(cli, verb):
    result = cli(f"{verb} -k overlays/prod")
    assert result.exit_code == 2
    assert f"kubectl kustomize overlays/prod | orchestr8 {verb} -f -" in result.stderr
