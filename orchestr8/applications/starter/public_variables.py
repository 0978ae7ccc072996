"""Give a front end's build the variables that its framework shows to browsers, and no others."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from itertools import islice
from shlex import quote

from orchestr8.applications.starter.instructions import argument_lines
from orchestr8.applications.starter.node_package import Package

_MARKER = "# `orchestr8 deploy` fills these arguments from -e and --env-file, if they start with: "
_SOURCE_SUFFIXES = (".js", ".mjs", ".jsx", ".ts", ".mts", ".tsx", ".vue", ".svelte", ".astro", ".html")
_SOURCE_FILES = 3000
_SOURCE_CHARACTERS = 32 << 20
_NAMES_MAX = 200
_LOOKS_SECRET = re.compile("SECRET|PASSWORD|PRIVATE|SERVICE_ROLE")


def variable_lines(package: Package, prefixes: tuple[str, ...]) -> Iterator[str]:
    """Declare the public variables that the code uses, so that a later deploy can set them."""
    project = package.project
    if prefixes:
        names = {each for each in (*project.variables, *_used_names(package)) if each.startswith(prefixes)}
        yield _MARKER + " ".join(prefixes)
        yield from argument_lines(sorted(names - {*project.build_args})[:_NAMES_MAX])


def admit_env_files(package: Package, prefixes: tuple[str, ...], *, is_kept: bool) -> None:
    """Upload the files that a local build reads, unless an image that ``is_kept`` would then hold secrets."""
    for name in filter(package.has, (".env", ".env.production")):
        path = package.path(name)
        names = re.findall(r"(?m)^[ \t]*+(?:export )?(\w++) *=", package.read(name))
        public = [each for each in names if each.startswith(prefixes)]
        is_public = len(public) == len(names)
        # Secrets are often added to .env later, and by convention not to .env.production.
        if prefixes and (is_public and not is_kept if name == ".env" else is_public or not is_kept):
            package.project.ignore_rules += [f"!{path}"] if names else []
        elif (public or name != ".env") and not {*names} <= {*package.project.variables}:
            package.project.warnings.append(
                f"{path} is left out, because it may hold secrets. With `--env-file {quote(path)}`, the application "
                "gets its variables, and the build gets only the public ones"
            )


def public_arguments(
    dockerfile: str, variables: Mapping[str, str], build_args: Mapping[str, str]
) -> tuple[dict[str, str], list[str]]:
    """Return all build arguments for a written Dockerfile, and warnings about the values that it cannot get."""
    prefixes = public_prefixes(dockerfile)
    public = {name: text for name, text in variables.items() if name.startswith(prefixes) and name not in build_args}
    secret = sorted(filter(_LOOKS_SECRET.search, public))
    warnings = [f"the build does not get {each}, which looks secret. To publish it, use --build-arg" for each in secret]
    arguments = {name: text for name, text in public.items() if name not in secret} | dict(build_args)
    declared = {*re.findall(r"\w+", " ".join(re.findall(r"(?mi)^ARG (.*)", dockerfile)))}
    for name in sorted(arguments.keys() - declared):
        warnings.append(f"the build does not get {name}: add `ARG {name}` to the Dockerfile, before the build script")
    return arguments, warnings


def public_prefixes(dockerfile: str) -> tuple[str, ...]:
    lines = (each for each in dockerfile.splitlines() if each.startswith(_MARKER))
    return tuple(prefix for each in lines for prefix in each.removeprefix(_MARKER).split())


def _used_names(package: Package) -> Iterator[str]:
    paths = (each for each in package.project.walk(package.directory, 8) if each.endswith(_SOURCE_SUFFIXES))
    sources = (each for each in paths if not re.search(r"(?:^|/)(?:dist|build|out|public|static|vendor)/", each))
    remaining = _SOURCE_CHARACTERS
    for path in islice(sources, _SOURCE_FILES):
        text = package.project.read(path)
        yield from re.findall(r"\b[A-Z]{1,9}_[A-Z0-9_]{0,80}[A-Z0-9]\b", text)
        if (remaining := remaining - len(text)) < 0:
            return
