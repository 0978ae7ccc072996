"""Decorators that give a command the cluster that its options select."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from typing import Any

import click

from orchestr8.cli.options.arguments import CLUSTER_OPTIONS, F, option_value, with_cluster_options
from orchestr8.cli.output.failures import CHECK_FAILED, DENIED, Failure, reporting_errors
from orchestr8.cli.output.wrapping import echo
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.client import access
from orchestr8.errors import Unauthenticated


def with_cluster(command: F) -> F:
    """Add the cluster options to a command and pass an open Cluster as its first argument.

    API errors are printed and set the exit code.
    """

    @with_cluster_opener
    @functools.wraps(command)
    def run(open_cluster: Callable[[], Cluster], *args: Any, **options: Any) -> Any:
        with reporting_errors():
            cluster = open_cluster()
            try:
                result = command(cluster, *args, **options)
                print_page_address(cluster)
                return result
            except Unauthenticated as error:
                if cluster.login_hint:
                    raise Failure(error.message, cluster.login_hint, DENIED) from error
                raise
            except SystemExit as exit_request:
                if exit_request.code == CHECK_FAILED:  # a failed check is still a result that has a dashboard page
                    print_page_address(cluster)
                raise
            finally:
                cluster.close()

    return run  # type: ignore[return-value]


def print_page_address(cluster: Cluster) -> None:
    """Print the dashboard link for the current command, if it has one and stdout is a terminal."""
    if sys.stdout.isatty():
        from orchestr8.cli.output import dashboard_pages  # imported late: scripts never need it

        context = click.get_current_context()
        applied = [(each.resource, each.namespace, each.name) for each in cluster.applied]
        address = dashboard_pages.address_of(
            context, cluster.external_server(), cluster.namespace, cluster.find, applied
        )
        if address and dashboard_pages.is_human_readable(context):
            echo(f"\nIn the dashboard: {address}")


def with_cluster_opener(command: F) -> F:
    """Like ``with_cluster``, but pass a function that opens the Cluster, for commands that may not need one."""

    @with_cluster_options()
    @functools.wraps(command)
    def run(*args: Any, **options: Any) -> Any:
        return command(
            open_chosen_cluster,
            *args,
            **{name: value for name, value in options.items() if name not in CLUSTER_OPTIONS},
        )

    return run  # type: ignore[return-value]


def open_chosen_cluster() -> Cluster:
    """Open the cluster that the options select, whether they come before or after the command."""
    kubeconfig, context, namespace, user, groups = map(
        option_value, ("kubeconfig", "context", "namespace", "user", "groups")
    )
    return Cluster(access.kubeconfig_paths(kubeconfig), context, namespace, user, groups or ())


def with_stale_option(command: F) -> F:
    """Add --stale to a read-only command. Apply this decorator below ``with_cluster``."""

    @click.option(
        "--stale", is_flag=True, help="Read any master's local copy, which may be out of date, and print its age."
    )
    @functools.wraps(command)
    def run(cluster: Cluster, *args: Any, stale: bool, **options: Any) -> Any:
        if stale:
            cluster.read_stale()
        return command(cluster, *args, **options)

    return run  # type: ignore[return-value]
