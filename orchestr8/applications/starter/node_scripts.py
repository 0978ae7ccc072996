"""Follow the scripts of package.json to the programs that they run.

A package manager does not pass SIGTERM on to its script, and its name hides whether a development server starts.
"""

from __future__ import annotations

import re
import shlex
from typing import NamedTuple

from orchestr8.applications.starter.node_package import Package

_STEPS_MAX = 50
_SCRIPT_CHARACTERS = 4000
_QUOTED = r"""\\.|"(?:\\.|[^"\\])*+"?|'[^']*+'?"""
_SEPARATOR = re.compile(rf"{_QUOTED}|\([^()]*+\)|(&&|;)")
_PREFIX = re.compile(rf"""(?:cross-env +|env +)?((?:\w++=(?:{_QUOTED}|[^\s"'\\])*+ ++)*+)""")
_MANAGERS = ("npm", "pnpm", "yarn", "bun", "turbo")
_SELECTORS = ("-w", "--workspace", "workspace", "-F", "--filter", "--prefix", "-C", "--dir", "--cwd")
_WATCHERS = (  # each restarts a server that is otherwise the real one
    (re.compile(r"^nodemon(?= +[\w./-]++$)(?! +(?:-|\S+\.ts$))"), "node"),
    (re.compile(r"^(node|bun|bun run|tsx)(?: +(?:--watch|--hot|watch))+(?= )"), r"\1"),
)


class ScriptStep(NamedTuple):
    """A command, with its variable assignments, and the package in whose directory it runs."""

    package: Package
    assignments: str
    command: str


def resolve(root: Package, package: Package, script: str) -> list[ScriptStep]:
    """Return the commands that run one after another. A call of another script is replaced with its text."""
    steps: list[ScriptStep] = []
    pending = _split(package, "", script)
    for _ in range(_STEPS_MAX):
        if not pending:
            break
        step = pending.pop(0)
        if called := _called_steps(root, step):
            pending[:0] = called
        else:
            steps.append(step)
    return steps + pending


def reachable_text(package: Package, name: str) -> str:
    """Return a script with all those that it mentions, however they are called: `run-p build:*`, for example."""
    texts: list[str] = []
    names, unvisited = [name], dict(package.scripts)
    while names and len(texts) < _STEPS_MAX:
        texts.append(text := unvisited.pop(names.pop(), "")[:_SCRIPT_CHARACTERS])
        for call in re.findall(r"\b(?:run-[ps]|npm-run-all|concurrently|p?npm|yarn|bun) ([^&;|]*)", text):
            words = set(re.findall(r"[\w:*-]+", call.replace("npm:", "")))
            prefixes = tuple(each.rstrip("*") for each in words if each.endswith("*"))
            names += [each for each in unvisited if each in words or each.startswith(prefixes)]
    return "\n".join(texts)


def shell_text(steps: list[ScriptStep]) -> str:
    """Return one command line that starts in /app, and whose last program replaces the shell."""
    parts, directory = [], ""
    for index, (package, assignments, command) in enumerate(steps, 1):
        if package.directory != directory:
            directory = package.directory
            parts.append(f"cd {shlex.quote(f'/app/{directory}')} && PATH=$PWD/node_modules/.bin:$PATH")
        is_program = not re.search(r"[;&|()\n]|^exec ", re.sub(rf"{_QUOTED}|[<>]&|\$\([^()]*+\)", "", command))
        parts.append(f"{assignments}{'exec ' * (is_program and index == len(steps))}{command}")
    return " && ".join(parts)


def _split(package: Package, inherited: str, script: str) -> list[ScriptStep]:
    if len(script) > _SCRIPT_CHARACTERS or re.search(r"(?:^|; *)(?:if|for|while|case) |\{ ", script):
        return [ScriptStep(package, inherited, f"sh -c {shlex.quote(script)}")]
    commands, start = [], 0
    for found in _SEPARATOR.finditer(script):
        if found[1]:
            command = script[start : found.start()].strip()
            commands.append(f"{{ {command} || true; }}" if found[1] == ";" and command else command)
            start = found.end()
    steps = []
    for text in filter(None, (*commands, script[start:].strip())):
        if (entered := re.fullmatch(r"cd ([\w./@-]+)", text)) and package.has(f"{entered[1]}/package.json"):
            package = Package(package.project, package.path(entered[1]))
            continue
        prefix = _PREFIX.match(text)
        assert prefix  # every part is optional
        assignments, command = (prefix[1], text[prefix.end() :]) if prefix.end() < len(text) else ("", text)
        if command.startswith("-"):  # an option of env
            assignments, command = "", text
        if (program := re.match(r"npx +(\S+)", command)) and program[1] in package.dependencies:
            command = command[program.start(1) :]
        for pattern, replacement in _WATCHERS:
            command = pattern.sub(replacement, command)
        steps.append(ScriptStep(package, inherited + assignments, command))
    return steps


def _called_steps(root: Package, step: ScriptStep) -> list[ScriptStep]:
    """Return the steps of the script that a command such as `pnpm --filter web start` runs, or none."""
    call, _, arguments = step.command.partition(" -- ")
    words = re.sub(r"(--\w+)=", r"\1 ", call.replace("node --run ", "npm ")).split()
    if not words or words.pop(0) not in _MANAGERS:
        return []
    package: Package | None = step.package
    words = [each for each in words if each not in ("run", "run-script", "--silent", "-s")]
    if len(words) == 1 and "#" in words[0]:
        words = ["--filter", *words[0].split("#", 1)]
    if (selector := next((each for each in words[:-1] if each in _SELECTORS), None)) is not None:
        index = words.index(selector)
        package = _select(root, step.package, words[index + 1].strip("\"'"))
        del words[index : index + 2]
    elif call.startswith("turbo"):
        runners = [each for each in root.members() if words and words[0] in each.scripts]
        package = runners[0] if len(runners) == 1 else None
    if package is None or len(words) != 1 or not (script := package.scripts.get(words[0])):
        return []
    before = _split(package, step.assignments, package.scripts.get(f"pre{words[0]}", ""))
    return before + _split(package, step.assignments, f"{script} {arguments}")


def _select(root: Package, current: Package, name: str) -> Package | None:
    for each in root.members():
        if name in (each.manifest.name, each.manifest.name.rpartition("/")[2]):
            return each
    return Package(root.project, current.path(name)) if current.has(f"{name}/package.json") else None
