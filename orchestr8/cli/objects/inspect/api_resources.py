"""The `api-resources`, `api-versions` and `explain` commands."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from typing import Any

import click

from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.output import printing
from orchestr8.cli.transport.cluster import Cluster
from orchestr8.errors import BadRequest

Schema = dict[str, Any]
_WIDTH = 76


@click.command(
    "api-resources",
    epilog="""\b
Examples:
  orchestr8 api-resources
  orchestr8 api-resources --api-group=apps -o wide
  orchestr8 api-resources --verbs=list --namespaced=true -o name
""",
)
@click.option("--api-group", metavar="GROUP", help='Show only resources in this API group. Use "" for the core group.')
@click.option(
    "--namespaced",
    type=click.BOOL,
    metavar="true|false",
    help="Show only namespaced (true) or cluster-scoped (false) resources.",
)
@click.option("--verbs", multiple=True, metavar="VERBS", help="Show only resources that support all of these verbs.")
@click.option("--sort-by", type=click.Choice(("name", "kind")), help="Sort by name or kind; default: by group.")
@click.option("-o", "--output", "output_format", type=click.Choice(("wide", "name")), help="Output format.")
@click.option("--no-headers", is_flag=True, help="Do not print column headers.")
@with_cluster
def api_resources(
    cluster: Cluster,
    api_group: str | None,
    namespaced: bool | None,
    verbs: tuple[str, ...],
    sort_by: str | None,
    output_format: str | None,
    no_headers: bool,
) -> None:
    """List the API resources that the cluster supports."""
    required_verbs = {verb for verb in ",".join(verbs).split(",") if verb}
    preferred = {(each.group, each.plural): each for each in reversed(cluster.catalogue(fresh=True).resources)}
    resources = [
        each
        for _, each in sorted(preferred.items())
        if api_group in (None, each.group) and namespaced in (None, each.namespaced) and required_verbs <= {*each.verbs}
    ]
    if sort_by:
        resources.sort(key=lambda each: each.plural if sort_by == "name" else each.kind)
    if output_format == "name":
        click.echo("".join(f"{each.plural}{'.' if each.group else ''}{each.group}\n" for each in resources), nl=False)
        return
    columns = [
        "Name",
        "Shortnames",
        "APIVersion",
        "Namespaced",
        "Kind",
        *(["Verbs", "Categories"] if output_format else []),
    ]
    rows = []
    for each in resources:
        row = [each.plural, ",".join(each.short_names), each.api_version, str(each.namespaced).lower(), each.kind]
        rows.append([*row, ",".join(sorted(each.verbs)), ",".join(each.categories)] if output_format else row)
    printing.TextTable(columns, header=not no_headers, fit=False).show(rows)


@click.command(
    "api-versions",
    epilog="""\b
Examples:
  orchestr8 api-versions
""",
)
@with_cluster
def api_versions(cluster: Cluster) -> None:
    """List the API versions that the cluster supports."""
    for version in sorted({each.api_version for each in cluster.catalogue(fresh=True).resources}):
        click.echo(version)


class Schemas:
    """The OpenAPI schemas of one group and version. ``components`` maps names to schemas."""

    def __init__(self, components: dict[str, Schema]) -> None:
        self._components = components

    def root(self, group: str, version: str, kind: str) -> Schema:
        """Return the schema of a kind. Raises BadRequest."""
        identity = {"group": group, "version": version, "kind": kind}
        for schema in self._components.values():
            if identity in schema.get("x-kubernetes-group-version-kind", ()):
                return schema
        raise BadRequest(f"the cluster does not publish a schema for {kind}")

    def field(self, schema: Schema, path: list[str]) -> Schema:
        """Return the schema of the field at ``path``. Raises BadRequest if the field does not exist."""
        for name in path:
            fields = self._fields(schema)
            if name not in fields:
                available = ", ".join(sorted(fields)) or "none"
                raise BadRequest(f'field "{name}" does not exist; available fields: {available}')
            schema = fields[name]
        return schema

    def type_of(self, schema: Schema) -> str:
        if "items" in schema:
            return "[]" + self.type_of(schema["items"])
        if isinstance(schema.get("additionalProperties"), dict):
            return "map[string]" + self.type_of(schema["additionalProperties"])
        if "properties" not in schema and schema.get("allOf"):
            return self.type_of(schema["allOf"][0])
        if "$ref" in schema:
            return str(schema["$ref"]).rpartition(".")[2]
        type_name = schema.get("type", "Object")
        return "Object" if type_name == "object" else str(type_name)

    def describe(self, schema: Schema, *, recursive: bool) -> Iterator[str]:
        """Yield the lines that describe a schema and its fields."""
        texts = [each["description"] for each in self._unwrap(schema) if each.get("description")]
        yield "DESCRIPTION:"
        yield from _wrapped("\n".join(texts), 4) if texts else ["    <empty>"]
        if texts:
            yield ""
        if self._fields(schema):
            yield "FIELDS:"
            yield from self._field_lines(schema, 2, recursive, ())
        yield ""

    def _field_lines(self, schema: Schema, indent: int, recursive: bool, outer_types: tuple[str, ...]) -> Iterator[str]:
        """Yield a line for each field. ``outer_types`` are the enclosing types, which stop recursive types."""
        required = {name for each in self._unwrap(schema) for name in each.get("required") or ()}
        pad = " " * indent
        for name, field in sorted(self._fields(schema).items()):
            kind = self.type_of(field)
            yield f"{pad}{name}\t<{kind}>" + (" -required-" if name in required else "")
            if values := enum_values(field):
                yield f"{pad}enum: {', '.join(values)}"
            if not recursive:
                yield from _wrapped(field.get("description") or "<no description>", indent + 2)
                yield ""
            elif kind not in outer_types:
                yield from self._field_lines(field, indent + 2, True, (*outer_types, kind))

    def _fields(self, schema: Schema) -> dict[str, Schema]:
        return next((each["properties"] for each in self._unwrap(schema) if each.get("properties")), {})

    def _unwrap(self, schema: Schema) -> Iterator[Schema]:
        """Yield the schema and those that it wraps: list items, map values and references."""
        yield schema
        for nested in (schema.get("items"), schema.get("additionalProperties"), *(schema.get("allOf") or ())):
            if isinstance(nested, dict):
                yield from self._unwrap(nested)
        if "$ref" in schema:
            yield from self._unwrap(self._components.get(str(schema["$ref"]).rpartition("/")[2], {}))


def enum_values(schema: Schema) -> list[str]:
    """Return the allowed values of a field, or [] if it is not an enum."""
    return [str(value) if value != "" else '""' for value in schema.get("enum") or ()]


def _wrapped(text: str, indent: int) -> Iterator[str]:
    for line in text.split("\n"):
        for part in textwrap.wrap(line, _WIDTH, break_long_words=False, break_on_hyphens=False) or [""]:
            yield " " * indent + part


@click.command(
    epilog="""\b
Examples:
  orchestr8 explain pods
  orchestr8 explain deploy.spec.strategy
  orchestr8 explain clustersettings.spec --recursive
"""
)
@click.argument("what", metavar="KIND[.FIELD...]", shell_complete=complete_names())
@click.option("--recursive", is_flag=True, help="List the names of all nested fields.")
@click.option(
    "--api-version", metavar="GROUP/VERSION", help="API version of the resource; default: the preferred version."
)
@click.option("-o", "--output", type=click.Choice(("plaintext",)), expose_value=False, hidden=True)
@with_cluster
def explain(cluster: Cluster, what: str, recursive: bool, api_version: str | None) -> None:
    """Show the documentation of a resource and its fields."""
    name, *path = what.strip("./").split(".")
    resource = cluster.find(name)
    if api_version:
        versioned = cluster.by_kind(api_version, resource.kind)
        if versioned is None:
            raise BadRequest(f"the cluster does not serve {resource.kind} in {api_version}")
        resource = versioned
    api_path = f"apis/{resource.group}" if resource.group else "api"
    document = cluster.api.get(f"/openapi/v3/{api_path}/{resource.version}")
    schemas = Schemas(document["components"]["schemas"])
    schema = schemas.field(schemas.root(resource.group, resource.version, resource.kind), path)
    if resource.group:
        click.echo(f"GROUP:      {resource.group}")
    click.echo(f"KIND:       {resource.kind}\nVERSION:    {resource.version}\n")
    if path:
        click.echo(f"FIELD: {path[-1]} <{schemas.type_of(schema)}>")
        if values := enum_values(schema):
            click.echo("ENUM:" + "".join(f"\n    {value}" for value in values) + "\n")
        else:
            click.echo("\n")
    click.echo("\n".join(schemas.describe(schema, recursive=recursive)))
