"""Tests of kubectl's `-o=VALUE` and `--flag=true` option syntax."""

from __future__ import annotations

import pytest

from orchestr8.cli.main import main
from orchestr8.cli.options import normalize_arguments


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("get pods -o=json -n=shop", "get pods -o json -n shop"),
        ("-n=shop get pods --all-namespaces=true", "-n shop get pods --all-namespaces"),
        ("delete pod a --wait=false --force=true", "delete pod a --no-wait --force"),
        ("delete pod a --wait=true --force=false", "delete pod a --wait"),
        ("get pods -l=app=web -A=true", "get pods -l app=web -A"),
        ("rollout status deploy/web --watch=false", "rollout status deploy/web --no-watch"),
        ("exec a -i=true -- sh -n=x --wait=false", "exec a -i -- sh -n=x --wait=false"),
        ("patch cm a -p -o=json", "patch cm a -p -o=json"),
        ("create cm a --from-literal=x=true --dry-run=client", "create cm a --from-literal=x=true --dry-run=client"),
        ("nope -o=json", "nope -o=json"),
        ("get pods --watch=perhaps --nope=true -x=1", "get pods --watch=perhaps --nope=true -x=1"),
    ],
)
def test_kubectl_style_options_are_normalized(written: str, meant: str) -> None:
    assert list(normalize_arguments(main, written.split())) == meant.split()
