"""Tests of the dashboard URL that commands print after their output on a terminal."""

from __future__ import annotations

import re

import click
import pytest
from click.testing import CliRunner

from orchestr8.cli.hosts.monitoring import status
from orchestr8.cli.main import main
from orchestr8.cli.output import dashboard_pages
from orchestr8.master.dashboard.files import STATIC_DIR
from tests.support.cli import api_server
from tests.support.cli.pages import CATALOGUE, page_of
from tests.support.cli.terminal import (
    hostile,  # noqa: F401 - a fixture
    typed,
)


@pytest.mark.parametrize(
    ("line", "page"),
    [
        ("get pods", "pod?namespace=default"),
        ("get pods -A", "pod"),
        ("get po a b -n shop", "pod?namespace=shop"),
        ("get deploy,svc", "workloads?namespace=default"),
        ("get nodes", "nodes"),
        ("get roles", "objects/roles.rbac.authorization.k8s.io?namespace=default"),
        ("get secrets -A", "objects/secrets"),
        ("describe cm -n shop", "objects/configmaps?namespace=shop"),
        ("get ns", "objects/namespaces"),
        ("diff deploy/web", "history/default/deployment/web"),
        ("diff -f web.yaml", "whatif"),
        ("export all.yaml", "objects"),
        ("export -", ""),
        ("import all.yaml", "objects"),
        ("create token pods", ""),
        ("describe deploy web -n shop", "workloads/shop/deployment/web"),
        ("describe svc/web", "network/default/web"),
        ("describe clusterrole a:b", "history/-/clusterrole/a%3Ab"),
        ("status", "problems"),
        ("doctor --all", "problems"),
        ("whatif lose node/w1 w2,m1", "whatif?lose=w1,w2,m1"),
        ("why web-1", "pod/default/web-1"),
        ("logs web-1 main", "logs/default/pod/web-1"),
        ("logs sts/db", "logs/default/statefulset/db"),
        ("logs -l app=web", "logs?namespace=default"),
        ("rollout restart ds/agent", "workloads/default/daemonset/agent"),
        ("rollback web", "workloads?namespace=default"),
        ("scale deploy/web --replicas 2", "workloads/default/deployment/web"),
        ("set image deploy/web web=registry/web:2", "workloads/default/deployment/web"),
        ("label node w1 disk=ssd old-", "nodes/w1"),
        ("top nodes", "nodes"),
        ("top pod web-1", "pod/default/web-1"),
        ("drain w1 w2", "nodes"),
        ("volume list", "storage?namespace=default"),
        ("exec web-1 -- true", ""),
    ],
)
def test_command_maps_to_its_dashboard_page(line, page):
    assert page_of(f"orchestr8 {line}") == page


@pytest.mark.parametrize(
    ("objects", "page"),
    [
        ("ns//shop svc/shop/web deploy/shop/web", "workloads/shop/deployment/web"),
        ("deploy/shop/web sts/shop/db cm/other/a", "workloads?namespace=shop"),
        ("deploy/shop/web deploy/other/web", "workloads"),
        ("svc/shop/web ingress/shop/web", "network?namespace=shop"),
        ("ns//shop cm/shop/a", "timeline?namespace=shop"),
        ("cm/shop/a cm/shop/b", "objects/configmaps?namespace=shop"),
        ("ns//shop", "history/-/namespace/shop"),
    ],
)
def test_apply_maps_to_the_page_of_the_applied_objects(objects, page):
    applied = [(CATALOGUE.find(kind), *rest) for kind, *rest in (each.split("/") for each in objects.split())]
    assert page_of("orchestr8 apply -f web.yaml", applied) == page


def test_the_table_names_only_verbs_and_pages_that_exist():
    for verbs, page in dashboard_pages._PAGES.items():
        command = main
        for verb in verbs.split():
            command = command.get_command(click.Context(command), verb)
            assert command is not None, verbs
        assert not page.name or (STATIC_DIR / "pages" / f"{page.name}.js").exists(), verbs


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")
def test_url_is_printed_only_on_a_terminal_and_not_after_json_or_errors(hostile, monkeypatch):  # noqa: F811
    assert re.search(r"\nIn the dashboard: https://\S+/ui/#/logs/default/pod/web\n$", typed("logs web", monkeypatch))
    assert "/ui/" not in typed("get pod web -o json", monkeypatch) + typed("get pod none", monkeypatch)
    piped = CliRunner().invoke(main, ["logs", "web"]).output
    assert "said" in piped and "/ui/" not in piped


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning", "ignore::ResourceWarning")
def test_write_commands_and_a_failed_status_check_print_their_url(hostile, tmp_path, monkeypatch):  # noqa: F811
    file = tmp_path / "pod.yaml"
    file.write_text(file.read_text().replace('"default"', '"shop"'))
    assert typed(f"apply -f {file}", monkeypatch).endswith("/ui/#/pod/shop/new\n")
    assert "/ui/#/history/shop/configmap/a" in typed("create configmap a -n shop", monkeypatch)
    assert typed("delete configmap a -n shop", monkeypatch).endswith("/ui/#/timeline/shop/configmap/a\n")
    assert typed(f"delete -f {file}", monkeypatch).endswith("/ui/#/timeline/shop/pod/new\n")
    assert "/ui/#/pod/shop/new" in typed(f"create -f {file}", monkeypatch)
    monkeypatch.setattr(status, "_show", lambda _: None)
    hostile.put("/orchestr8/v1/status", {"metadata": {"name": "status"}, "quorum": True, "warnings": ["w"]})
    assert typed("status --check", monkeypatch).endswith("/ui/#/problems\n")


def test_status_works_for_a_user_limited_to_one_namespace(cli):
    cli.api.canned[("GET", "/orchestr8/v1/status")] = (403, api_server.status(403, "Forbidden", "jo may not"))
    problem = {"reason": "Failed", "cause": "it has failed", "hurts": "pod shop/a", "remedy": "orchestr8 logs a"}
    cli.api.canned[("GET", "/orchestr8/v1/problems")] = (200, {"problems": [problem], "total": 1, "whole": False})
    result = cli("status --check")
    assert (result.exit_code, result.stderr) == (11, "warning: pod shop/a: it has failed. Next: orchestr8 logs a\n")
