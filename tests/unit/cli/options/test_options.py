"""Tests of kubectl's `-o=VALUE` and `--flag=true` option syntax, and of repeated options."""

from __future__ import annotations

import click
import pytest
from click.testing import CliRunner

from orchestr8.cli.main import main
from orchestr8.cli.options.arguments import normalize_arguments, refuse_repeated_options
from tests.support.cli.command_tree import all_commands

FROM_KUBECTL = """
    annotate api-resources api-versions apply attach auth autoscale cert certificate cordon cp create debug delete
    describe diff drain edit events exec explain expose get label logs patch port-forward replace rollout run scale set
    taint top uncordon version wait
"""
OWN_SUBCOMMANDS = "acme oidc explain dns ingress-ca revoke rotate-ca cancel follow"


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


def is_refused(*words: str) -> bool:
    try:
        refuse_repeated_options(main, list(normalize_arguments(main, words)))
    except click.UsageError:
        return True
    return False


def test_every_option_with_one_value_refuses_a_second_unless_it_is_kubectls() -> None:
    refusals = 0
    for context in list(all_commands(click.Context(main, info_name="orchestr8")))[1:]:
        path = context.command_path.split()[1:]
        is_own = path[0] not in FROM_KUBECTL.split() or bool({*path[1:2]} & {*OWN_SUBCOMMANDS.split()})
        is_own |= " ".join(path) in ("set secret", "cert status", "certificate status")
        for option in context.command.params:
            if isinstance(option, click.Option) and not option.is_flag:
                flag = max(option.opts, key=len)
                is_strict = is_own or flag in ("--grep", "--level", "--to-point", "--address")
                expected = is_strict and not option.multiple and flag not in ("--timeout", "--log-level")
                assert is_refused(*path, option.opts[0], "a", f"{flag}=b") == expected, (path, flag)
                refusals += expected
    assert refusals > 400


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("deploy . --name a --name a", False),
        ("deploy . --host a --host b --previews a --previews b", False),
        ("deploy . --release-command --name --name a", False),
        ("-n a deploy . -n b", False),
        ("-n a -n b get pods", False),
        ("database shell db -- psql -n a -n b", False),
        ("backup restic ls -n a -n b", False),
        ("kubectl get pods -n a -n b", False),
        ("-n a -n b deploy .", True),
        ("deploy -na . --namespace b", True),
        ("compose -p a -p b up", True),
    ],
)
def test_repeated_options_in_other_notations(line: str, expected: bool) -> None:
    assert is_refused(*line.split()) == expected


def test_a_repeated_option_is_a_usage_error_that_shows_no_value() -> None:
    result = CliRunner().invoke(main, ["deploy", "--secret", "hunter1", "--secret", "hunter2"])
    assert result.exit_code == 2 and "--secret takes one value" in result.output and "hunter" not in result.output
