"""Read a Dockerfile and rewrite it for Podman. Each step must remain one instruction, whatever its text."""

from __future__ import annotations

import json
import re
import tarfile
from collections.abc import Iterator

import msgspec

from orchestr8 import limits
from orchestr8.api.images.dockerfile import Dockerfile
from orchestr8.api.images.dockerfile.build_log import logged_steps
from orchestr8.api.images.dockerfile.context_files import ContextFiles
from orchestr8.api.images.dockerfile.plan import local_name
from orchestr8.api.images.dockerfile.syntax import OPTIONS, split_instructions
from orchestr8.errors import BadRequest
from orchestr8.util import text_files
from tests.fuzz.target import Target
from tests.support.dockerfiles import CASES, FILES

_BASE = json.dumps({"architecture": "amd64", "config": {"Env": ["V=1.2"], "Volumes": {"/v": {}}}}).encode()
_SEEDS = (
    "ARG A=a.b B\nENV C=${A%.*} D=${A//./-} E=${B:-'x y'}\nRUN a",
    "MAINTAINER a\nSTOPSIGNAL 9\nUSER 1\nWORKDIR $V",
    "ONBUILD RUN a\nONBUILD COPY --from=0 a b",
    "FROM b\nCOPY --chmod=${V:+7}x --from=base a b",
    "HEALTHCHECK --retries=3 --timeout=1s CMD a",
)


def run(data: bytes) -> None:
    try:
        text = text_files.decode(data)
    except ValueError:
        return
    try:
        dockerfile = Dockerfile(text, {"LINES": "a\nRUN b"}, "", "amd64", ["token"])
        msgspec.msgpack.encode(dockerfile.details())
        plan = dockerfile.rewrite(_CONTEXT, dict.fromkeys(map(local_name, dockerfile.base_images()), _BASE), "4.3.1")
    except BadRequest as error:
        assert re.match(r"Dockerfile line \d+: |the Dockerfile has no FROM", error.message), error.message
        return
    msgspec.msgpack.encode(logged_steps(plan))
    for step in (step.text for stage in plan.stages for step in stage.steps):
        assert "\n" not in step and not step.rstrip(" \t").endswith("\\"), step
    for name in plan.files:
        assert "\0" not in name and not {"", ".", ".."}.intersection(name.split("/")), name


def _entries() -> Iterator[tarfile.TarInfo]:
    yield from map(tarfile.TarInfo, (*FILES, "busybox"))
    for name, link in {"src": "", "src/a": "", "src/b": "", "link": "/../src", "loop": "loop"}.items():
        entry = tarfile.TarInfo(name)
        entry.type, entry.linkname = tarfile.SYMTYPE if link else tarfile.DIRTYPE, link
        yield entry


def _seeds() -> Iterator[bytes]:
    yield from (f"FROM a AS base\n{each}\n".encode() for each in _SEEDS)
    yield b"# escape=`\nFROM a\nENV A=c:\\ `\n B=1\nONBUILD WORKDIR c:\\a\nMAINTAINER a\\\n"
    # One instruction for each seed, because short inputs run faster.
    for each in (each for text, *_ in CASES.values() for each in split_instructions(text)):
        heredocs = "".join(f"{heredoc.content}{heredoc.name}\n" for heredoc in each.heredocs)
        yield f"FROM a AS base\nFROM base\n{each.text}\n{heredocs}".encode()


_CONTEXT = ContextFiles(_entries())
# Daemons read a Dockerfile only in a child process with a CPU limit.
TARGET = Target(
    run,
    _seeds,
    max_bytes=limits.DOCKERFILE_BYTES,
    budget_seconds=3.0,
    words=(
        *(f"\n{keyword} ".encode() for keyword in OPTIONS),
        *(f" --{name}=".encode() for names in OPTIONS.values() for name in names),
        *(b"\\\n", b"\\\\", b"<<E", b"\nE\n", b"${V", b"\nARG LINES\n", b"$LINES", b"\\ud800", b"/./", b"**", b"loop"),
    ),
)
