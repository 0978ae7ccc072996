"""Choose a project's language, and compose its Dockerfile and .dockerignore."""

from __future__ import annotations

from typing import NamedTuple

from orchestr8.applications.procfile import read_procfile
from orchestr8.applications.starter.node import node_lines
from orchestr8.applications.starter.project import SourceTree
from orchestr8.applications.starter.python import is_python, python_lines
from orchestr8.applications.starter.static import check_site, plain_site, static_lines
from orchestr8.errors import BadRequest

_OTHER_TOOLS = ("Gemfile", "composer.json", "index.php", "go.mod", "Cargo.toml", "pom.xml", "mix.exs", "deno.json")
_IGNORED = (
    *(".git", "**/.env", "**/.env.*", ".venv", "venv", "**/__pycache__", "**/node_modules", "*.sqlite3"),
    *("Dockerfile", ".dockerignore"),
)


class Starter(NamedTuple):
    dockerfile: str
    dockerignore: str
    warnings: list[str]


def compose_starter(project: SourceTree) -> Starter:
    """Raises BadRequest, whose message continues the sentence "The Dockerfile does not exist, and"."""
    web = read_procfile(project.read("Procfile")).get("web", "")
    if other := project.first(*_OTHER_TOOLS):
        raise BadRequest(f"projects with {other} are not supported")
    if is_python(project):
        lines = python_lines(project, web)
    elif project.has("package.json"):
        lines = node_lines(project, web)
    elif other := project.first("package.json5", "package.yaml"):
        raise BadRequest(f"{other} is not supported, so convert it to package.json")
    elif site := plain_site(project):
        check_site(project, site)
        lines = static_lines(site)
    else:
        raise BadRequest("it has no requirements.txt, pyproject.toml or package.json, and is not a static site")
    dockerfile = "\n".join(lines) + "\n"
    own = project.first("Dockerfile.dockerignore", ".containerignore", ".dockerignore")
    if own and (missing := [each for each in project.ignore_rules if each not in project.read(own).split()]):
        project.warnings.append(f"the build may need files that are left out, so add to {own}: {' '.join(missing)}")
    return Starter(dockerfile, "\n".join((*_IGNORED, *project.ignore_rules)) + "\n", project.warnings)
