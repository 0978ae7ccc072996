"""Sample Compose projects, and helpers that write and convert small ones."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from orchestr8.compose.bind_sources import BindSources
from orchestr8.compose.convert import ConvertedProject, convert
from orchestr8.compose.files import Options
from orchestr8.compose.project import load, read_local
from tests import ROOT

PROJECTS = Path(__file__).resolve().parent / "projects"
EVERYTHING = PROJECTS / "everything"
EXAMPLES = ROOT / "docs" / "examples" / "migrate"
ENVIRON = {"FROM_SHELL": "shell", "FROM_SHELL_TOO": "too", "HOME": str(Path.home())}
SAMPLES = {
    "everything": Options(directory=str(EVERYTHING), profiles=["debug"], environ=ENVIRON),
    "compose": Options([str(EXAMPLES / "compose" / "compose.yaml")], environ=ENVIRON),
    "shared-pod": Options(directory=str(PROJECTS / "compose-refused"), environ=ENVIRON),
    "swarm": Options([str(EXAMPLES / "swarm" / "stack.yaml")], name="shop", environ=ENVIRON),
}


def write(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def one_service(keys: str, rest: str = "") -> str:
    return f"services:\n  web: {{image: app, {keys}}}\n{rest}"


def converted(options: Options | None = None, node: str = "") -> ConvertedProject:
    return convert(load(options or Options()), BindSources(node, read_local))


def find(conversion: ConvertedProject, kind: str, name: str) -> dict[str, Any]:
    (found,) = (each for each in conversion.objects if (each["kind"], each["metadata"]["name"]) == (kind, name))
    return found


def pod(conversion: ConvertedProject, service: str) -> dict[str, Any]:
    return conversion.services[service][-1]["spec"]["template"]["spec"]
