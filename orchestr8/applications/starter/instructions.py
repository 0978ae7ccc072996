"""The parts of a Dockerfile that the languages share."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator

from orchestr8.applications.procfile import PROCFILE_LABEL, shell_script

NO_COMMAND = "its start command is unknown, so add a Procfile with the line `web: COMMAND`, listening on $PORT"


def debian_lines(packages: Iterable[str]) -> Iterator[str]:
    if names := " ".join(sorted(set(packages))):
        yield f"RUN apt-get update && apt-get install -y --no-install-recommends {names} && rm -rf /var/lib/apt/lists/*"


def argument_lines(names: Iterable[str]) -> Iterator[str]:
    """Make build arguments visible to the later steps of the stage."""
    yield from (f"ARG {each}" for each in sorted(set(names)) if re.fullmatch(r"[A-Za-z_][A-Za-z0-9_]*", each))


def install_lines(manifests: list[str], install: str) -> Iterator[str]:
    """Copying the manifests first keeps the dependencies cached when only the code changes."""
    source = "COPY --chown=1000:1000 . ."
    yield "WORKDIR /app"
    yield f"COPY {' '.join(manifests)} ./" if manifests else source
    yield f"RUN {install} && chown -R 1000:1000 ."
    yield from [source] if manifests else ()
    yield "USER 1000:1000\nENV HOME=/tmp"


def server_lines(command: str, port: int) -> Iterator[str]:
    yield f"# `orchestr8 deploy` runs the release command and the workers of a Procfile.\n{PROCFILE_LABEL}"
    yield f"ENV PORT={port}\nEXPOSE {port}\nCMD {json.dumps(['sh', '-c', shell_script(command)])}"
