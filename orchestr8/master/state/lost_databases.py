"""Remember how an application's databases were created, to say how to bring a deleted one back. Pure."""

from __future__ import annotations

from shlex import quote

from orchestr8.api.application import KnownDatabase
from orchestr8.api.encoding import codec
from orchestr8.applications.databases.engines import ENGINES
from orchestr8.applications.databases.objects import Database, postgres_version_of
from orchestr8.master.state.application_members import ApplicationMembers, all_applications, used_databases
from orchestr8.store.view import View


def known_databases(members: ApplicationMembers, earlier: tuple[KnownDatabase, ...]) -> tuple[KnownDatabase, ...]:
    """Return the databases that the workloads use. A deleted one keeps its ``earlier`` description."""
    found = {each.name: each for each in earlier}
    for each in filter(None, (Database.of(codec.to_builtins(server)) for server in members.databases)):
        version, image = postgres_version_of(each.claim), each.image.partition("@")[0]
        is_default = image == each.engine.image.format(version or each.engine.version)
        found[each.name] = KnownDatabase(each.name, each.engine_name, version, "" if is_default else image)
    used = used_databases(members.view, members.namespace, (each.spec.template.spec for each in members.workloads))
    return tuple(found[name] for name in used if name in found)


def find_known_database(view: View, namespace: str, name: str) -> KnownDatabase | None:
    neighbours = (each for each in all_applications(view) if each.obj.metadata.namespace == namespace)
    known = (each for app in neighbours for each in app.status.known_databases)
    return next((each for each in known if each.name == name and each.engine in ENGINES), None)


def recreation_command(view: View, namespace: str, name: str) -> str:
    """Return the command that creates a deleted database with its data. Only an unknown engine is left to the user."""
    known = find_known_database(view, namespace, name) or KnownDatabase(name, "ENGINE")
    command = f"orchestr8 database create {quote(known.engine)} {quote(name)} -n {namespace} --deleted-data restore"
    options = {"--version": known.version, "--image": known.image}
    return " ".join((command, *(f"{option} {quote(value)}" for option, value in options.items() if value)))
