"""Choose the version of a base image from a project's files."""

from __future__ import annotations

import re
from collections.abc import Mapping

from orchestr8.applications.starter.project import SourceTree
from orchestr8.errors import BadRequest

# The digits in a name such as venv311, pypy3.10 or lts/-1 are not a version of the image.
_VERSION = re.compile(r"(?<![\w.-])(?:v|c?python-?)?([0-9]{1,4}(?:\.[0-9]{1,4}){0,2})")


def base_image(
    name: str, default: str, project: SourceTree, stated: Mapping[str, str], aliases: Mapping[str, str] | None = None
) -> str:
    """``stated`` maps files to the versions in them, in order of precedence. Raises BadRequest.

    A range gives its lower bound, unless it is open and includes the default. Of alternatives, the default or
    else the last one is chosen.
    """
    pinned = re.findall(rf"(?m)^{re.escape(name)}\w*[ \t](.*)", project.read(".tool-versions"))
    sources = {".tool-versions": next(iter(pinned), ""), **stated}
    texts = ((file, re.sub("#.*", "", text).strip()) for file, text in sources.items())
    file, text = next((each for each in texts if each[1]), ("", ""))
    text = (aliases or {}).get(text.lower(), text)
    if text in ("", "*"):
        return f"{name}:{default}-slim"
    if not (versions := [*filter(None, (_version(each.strip(), default) for each in text.split("||")))]):
        raise BadRequest(f"the {name} version {text[:40]!r} is unclear, so write a number such as {default} in {file}")
    return f"{name}:{default if default in versions else versions[-1]}-slim"


def _version(text: str, default: str) -> str:
    if not (found := _VERSION.search(re.sub(r"(<=?|!=) *[\d.*]+", "", text))):
        return ""
    parts = found[1].split(".")[: default.count(".") + 1 if re.search("[>^~]", text) else None]
    is_open = text.startswith(">") and "<" not in text and [*map(int, parts)] < [*map(int, default.split("."))]
    return default if is_open else ".".join(parts)
