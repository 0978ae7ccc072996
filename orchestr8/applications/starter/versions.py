"""Choose the version of a base image from a project's files."""

from __future__ import annotations

import re
from collections.abc import Mapping

from orchestr8.applications.starter.project import Project
from orchestr8.errors import BadRequest

# The digits in a name such as venv311, pypy3.10 or lts/-1 are not a version of the image.
_VERSION = re.compile(r"(?<![\w.-])(?:v|c?python-?)?([0-9]{1,4}(?:\.[0-9]{1,4}){0,2})")


def base_image(name: str, default: str, project: Project, stated: Mapping[str, str]) -> str:
    """``stated`` maps files to the versions in them, in order of precedence. Raises BadRequest.

    A range gives its lower bound, unless it is open and includes the default.
    """
    pinned = re.findall(rf"(?m)^{re.escape(name)}\w*[ \t](.*)", project.read(".tool-versions"))
    sources = {".tool-versions": next(iter(pinned), ""), **stated}
    texts = ((file, re.sub("#.*", "", text).strip()) for file, text in sources.items())
    file, text = next((each for each in texts if each[1]), ("", ""))
    if text in ("", "*", "node", "lts/*"):
        return f"{name}:{default}-slim"
    if not (found := _VERSION.search(re.sub(r"(<=?|!=) *[\d.*]+", "", text))):
        raise BadRequest(f"the {name} version {text[:40]!r} is unclear, so write a number such as {default} in {file}")
    parts = found[1].split(".")[: default.count(".") + 1 if re.search("[>^~]", text) else None]
    is_open = text.startswith(">") and "<" not in text and [*map(int, parts)] < [*map(int, default.split("."))]
    return f"{name}:{default if is_open else '.'.join(parts)}-slim"
