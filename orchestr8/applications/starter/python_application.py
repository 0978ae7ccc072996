"""Find the web application in a Python project's source.

This uses regular expressions, because the project's syntax may be newer than that of our interpreter.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import NamedTuple

from orchestr8.applications.starter.project import SourceTree
from orchestr8.applications.starter.python_dependencies import PLAIN_PATH, pyproject_table
from orchestr8.applications.starter.python_frameworks import FRAMEWORKS, PythonFramework
from orchestr8.errors import BadRequest

_BY_CONSTRUCTOR = {name: framework for framework in FRAMEWORKS for name in framework.constructors}
_NOT_THE_APPLICATION = re.compile(
    r"^__main__|(?:^|/)(?:(?:tests?|docs?|examples?|scripts|migrations|benchmarks|build|dist|pages)/|test_|conftest|\w+_test\.py)"
)
_SERVER_FILES = ("wsgi.py", "asgi.py")
_ENTRY_FILES = (*_SERVER_FILES, "main.py", "app.py", "application.py", "server.py", "run.py", "streamlit_app.py")
_USUAL_NAMES = ("app", "application")
_ASSIGNED_CALL = re.compile(r"(?m)^(\w++)(?:, *\w+)*+(?:: *[\w.]+)?+ *= *([\w.]++)\((.*)")
_FUNCTION = re.compile(r"(?m)^def (\w++)\(((?:[^()]|\([^()]*+\))*+)\).*+((?:\n(?:[ \t#].*+)?+$)*+)")
_INNER_CALL = re.compile(r"(?:=|\breturn) *([\w.]++)\(")
_IMPORT = re.compile(r"(?m)^[ \t]*+(?:from ([\w.]++) )?import (\([^()]*+\)|.*)")
_STARTS_SERVER = re.compile(r"(?m)^(?:(?:app|application|uvicorn|socketio|bottle)\.run|run|web\.run_app)\(")


class PythonApplication(NamedTuple):
    """``name`` is a variable or a factory in the file ``path``, or "" for a script."""

    framework: PythonFramework
    path: str
    name: str
    is_factory: bool = False


def find_applications(project: SourceTree) -> list[PythonApplication]:
    """Return the equally likely candidates."""
    paths = [each for each in project.walk("", 5) if each.endswith(".py") and not _NOT_THE_APPLICATION.search(each)]
    texts = {each: project.read(each).replace("\r\n", "\n") for each in paths if PLAIN_PATH.fullmatch(each)}
    factories = {name: each for text in texts.values() for name, each, _ in _factories(text)}
    found = [each for path, text in texts.items() for each in _defined(path, text, _BY_CONSTRUCTOR | factories)]
    module, _, name = str(pyproject_table(project, "tool", "fastapi").get("entrypoint")).partition(":")
    if declared := [each for each in found if each.name == name and f"/{_dotted(each.path)}".endswith(module)]:
        return declared
    found += [each for path, text in texts.items() for each in _reexported(path, text, found)]
    found = [each for each in found if each.name] or found  # a script beside a server is only a tool
    # A file that imports another candidate mounts it, wraps it, or adds its routes.
    imports = {each.path: _imported_names(texts[each.path]) for each in found}
    outer = [each for each in found if not _is_imported(each.path, imports)] or found
    for names in (_SERVER_FILES, _ENTRY_FILES) if len({each.framework for each in outer}) == 1 else ():
        if usual := [each for each in outer if posixpath.basename(each.path) in names]:
            return usual
    return outer


def only_application(project: SourceTree, candidates: list[PythonApplication]) -> PythonApplication:
    """Raises BadRequest unless there is one candidate, and a server can import it."""
    first, *others = candidates
    if others:
        names = " or ".join(f"{each.name or 'the script'} in {each.path}" for each in candidates[:3])
        raise BadRequest(f"the application may be {names}, so add a Procfile with the line `web: COMMAND`")
    if first.name and _STARTS_SERVER.search(project.read(first.path)):
        raise BadRequest(
            f"{first.path} starts its own server when it is imported, "
            'so move that call below `if __name__ == "__main__":`'
        )
    return first


def import_root(project: SourceTree, path: str) -> str:
    """Return the directory from which the file expects to be imported."""
    root, text = posixpath.dirname(path), project.read(path)
    sources = {each[1] or each[2] for each in _IMPORT.finditer(text)}
    packages = {re.split(r"[\s.,]", each)[0] for each in sources}  # "" stands for a relative import
    siblings = {
        each.removesuffix("/").removesuffix(".py") for each in project.names(root) if each.endswith(("/", ".py"))
    }
    parents = root.split("/")
    if depth := next((index + 1 for index, each in enumerate(parents) if each in packages - siblings), 0):
        return "/".join(parents[: depth - 1])
    if "" in packages or path.endswith("/__main__.py"):
        root = posixpath.dirname(root)
    elif packages & siblings - set(parents) and not path.endswith("__init__.py"):
        return root
    while root and project.has(f"{root}/__init__.py"):
        root = posixpath.dirname(root)
    return root


def start_command(application: PythonApplication, root: str) -> str:
    """``root`` must be on PYTHONPATH."""
    server = application.framework.server
    module = _dotted(application.path.removeprefix(f"{root}/"))
    template = server.factory_command if application.is_factory else server.command
    return template.format(module=module, name=application.name, path=application.path)


def _dotted(path: str) -> str:
    return path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def _look_up(callee: str, frameworks: dict[str, PythonFramework]) -> PythonFramework | None:
    parts = callee.split(".")
    return frameworks.get(".".join(parts[-2:])) or frameworks.get(parts[-1])


def _factories(text: str) -> Iterator[tuple[str, PythonFramework, bool]]:
    """Yield each function that creates and returns an application, and whether it needs arguments."""
    for name, parameters, body in _FUNCTION.findall(text):
        framework = next(filter(None, (_look_up(each, _BY_CONSTRUCTOR) for each in _INNER_CALL.findall(body))), None)
        if framework and "return " in body:
            first = re.sub(r"\[[^\[\]]*+\]", "", parameters).partition(",")[0].strip()
            yield name, framework, bool(first) and "=" not in first and not first.startswith("*")


def _defined(path: str, text: str, frameworks: dict[str, PythonFramework]) -> list[PythonApplication]:
    found: dict[str, PythonApplication] = {}
    for name, callee, arguments in _ASSIGNED_CALL.findall(text):
        if framework := _look_up(callee, frameworks):
            found[name] = PythonApplication(framework, path, name)
        elif name in _USUAL_NAMES and (wrapped := found.keys() & re.findall(r"\w+", arguments)):
            found[name] = found[min(wrapped)]._replace(name=name)
    if found:
        return [found[each] for each in _USUAL_NAMES if each in found][-1:] or [*found.values()]
    factories = [
        PythonApplication(framework, path, name, is_factory=True)
        for name, framework, needs_arguments in _factories(text)
        if framework.server.factory_command and not needs_arguments
    ]
    scripts = (each for each in FRAMEWORKS if each.script_marker and each.script_marker in text)
    return factories or [PythonApplication(each, path, "") for each in scripts]


def _reexported(path: str, text: str, found: list[PythonApplication]) -> list[PythonApplication]:
    """An entry file may import the application together with the modules that add its routes."""
    if posixpath.basename(path) not in _ENTRY_FILES or any(each.path == path for each in found):
        return []
    imports = [each for each in _IMPORT.findall(text) if each[1].strip() not in ("os", "sys", "uvicorn")]
    if len(imports) == 1 and "," not in imports[0][1] and posixpath.basename(path) not in _SERVER_FILES:
        return []
    return [
        each._replace(path=path, name=words[-1])
        for source, names in imports
        for words in map(str.split, names.partition("#")[0].strip("()").split(","))
        for each in found
        if words[:1] == [each.name] and not each.is_factory and words[-1].isidentifier()
        if source.rpartition(".")[2] in ("", _dotted(each.path).rpartition(".")[2])
    ][:1]


def _imported_names(text: str) -> set[str]:
    return {word for each in _IMPORT.finditer(text) for word in re.findall(r"\w+", each[0])}


def _is_imported(path: str, imports: dict[str, set[str]]) -> bool:
    name = _dotted(path).rpartition(".")[2]
    return any(name in names for other, names in imports.items() if other != path)
