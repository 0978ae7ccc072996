"""Find databases."""

from __future__ import annotations

from collections.abc import Sequence
from shlex import quote

import click

from orchestr8.api.validation import syntax
from orchestr8.applications.databases.objects import Database
from orchestr8.cli.objects.writing import read_objects
from orchestr8.cli.output.failures import NOT_FOUND, Failure
from orchestr8.cli.transport.cluster import Cluster

DATABASES_PATH = "/orchestr8/v1/databases"


def check_name(name: str) -> str:
    """Return the name. Raises Failure if it would change the meaning of a path or selector."""
    if problem := syntax.label_1035(name):
        raise Failure(f"{name!r} is not the name of a database: it {problem}", exit_code=2)
    return name


def find_database(cluster: Cluster, name: str) -> Database:
    """Raises Failure if there is no such database."""
    deployment = read_objects(cluster, {"Deployment": check_name(name)}).get("Deployment")
    if deployment is None or (found := Database.of(deployment)) is None:
        create = f"orchestr8 database create postgres {quote(name)} -n {cluster.namespace}"
        message = f"there is no database {name} in namespace {cluster.namespace}"
        raise Failure(message, f"see `orchestr8 database list -A`, or create it: {create}", NOT_FOUND)
    return found


def database_variables(cluster: Cluster, options: Sequence[str]) -> dict[str, str]:
    """Return the database for each variable, given the values of --database, which are [VARIABLE=]NAME."""
    variables: dict[str, str] = {}
    for variable, _, name in (each.rpartition("=") for each in options):
        default = find_database(cluster, name).engine.variable
        if (other := variables.setdefault(variable or default, name)) != name:
            raise click.UsageError(
                f"--database: {other} and {name} would both set {variable or default}. Choose another variable, as in "
                f"--database OTHER_URL={name}"
            )
    return variables
