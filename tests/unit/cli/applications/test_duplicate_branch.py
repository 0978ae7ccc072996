from __future__ import annotations

from types import SimpleNamespace

import pytest

from orchestr8.cli.applications.deploy.branch import check_not_duplicate
from orchestr8.cli.output.failures import Failure

URL = "https://git.example.org/shop.git"


def _check(**sources):
    apps = [{"metadata": {"name": name, "namespace": "a"}, "spec": {"source": each}} for name, each in sources.items()]
    check_not_duplicate(SimpleNamespace(namespace="a", list=lambda *_: apps), URL, "shop")


def test_name_is_required_only_if_the_application_would_be_duplicated():
    same = {"git": {"url": URL}}
    _check(notes=same, shop=same)
    _check(api={"git": {"url": URL, "path": "api"}}, jobs=same | {"build": {"target": "jobs"}}, db={"image": "db"})
    with pytest.raises(Failure, match="app/notes already follows this repository"):
        _check(notes=same)
