"""Write a first Dockerfile, and read it back. The first byte of an input chooses the project's file that it fills."""

from __future__ import annotations

import json
import re

from orchestr8 import limits
from orchestr8.api.images.dockerfile.syntax import OPTIONS, split_instructions
from orchestr8.applications.names import object_name
from orchestr8.applications.procfile import read_procfile
from orchestr8.errors import BadRequest
from tests.fuzz.target import Target
from tests.support.starter import compose_dockerfile

_PYTHON = {"requirements.txt": "flask", "app.py": "app = Flask(__name__)"}
_NODE = {"package.json": "{}", "server.js": ""}
_VITE = {"package.json": '{"dependencies": {"vite": "7"}}', "index.html": ""}
_FILES = (
    (_PYTHON, "Procfile", "web: A=1 gunicorn 'a:b' \"$PORT\" 2>&1\n# note\nrelease: a && b\na-b: c\na_c: d"),
    (_PYTHON, "pyproject.toml", 'requires-python = "<3.12,>=3.10.2"'),
    (_PYTHON, ".python-version", "# pinned\n3.12.4"),
    (_PYTHON, "app.py", "api: FastAPI = fastapi.FastAPI()"),
    (_NODE, ".tool-versions", "ruby 3\nnodejs 22.1.0"),
    (_NODE, "package.json", '{"engines": {"node": "^20"}, "scripts": {"build": "vite build"}, "files": [[]]}'),
    (
        _NODE,
        "package.json",
        '{"scripts": {"start": "A=1 npm run a; cd b && yarn c", "a": "nodemon a", "c": "npm start"}}',
    ),
    (_NODE, "Procfile", "web: cross-env A='b c' npx a --port 80 | b # c"),
    (_NODE, "pnpm-workspace.yaml", "packages:\n  - 'apps/*'\n  - '!b'\nallowBuilds: {}"),
    (_VITE, "vite.config.js", "/* a */ {base: '/b/', build: {outDir: resolve(__dirname, 'c')}} // d"),
    (_VITE, ".env.production", "export VITE_A=1\nB=2"),
    ({"a/index.html": "", "index.html": ""}, "Staticfile", "root: a\nindex_fallback: true"),
)


def run(data: bytes) -> None:
    (project, name, _), text = _FILES[sum(data[:1]) % len(_FILES)], data[1:].decode(errors="replace")
    try:
        dockerfile = compose_dockerfile(project | {name: text})
    except BadRequest:
        return
    assert compose_dockerfile(project | {name: f"\n{text}\n\n"}) == dockerfile
    first, *others = split_instructions(dockerfile)
    assert re.fullmatch(r"FROM ((python|node):[0-9.]+-slim( AS build)?|nginxinc/\S+)", first.text)
    assert all(each.keyword in OPTIONS for each in others)
    commands = read_procfile(text) if name == "Procfile" else {}
    assert len({object_name("shop", each) for each in commands} - {"shop"}) == len(commands)
    assert all(process.isascii() and "\0" not in command for process, command in commands.items())
    if "web" in commands:
        assert json.loads(others[-1].rest)[:2] == ["sh", "-c"]


TARGET = Target(
    run,
    seeds=lambda: (bytes([index]) + text.encode() for index, (_, _, text) in enumerate(_FILES)),
    max_bytes=limits.DOCKERFILE_BYTES,
    budget_seconds=1.0,
    words=(b"\nweb: ", b"exec ", b'\\"', b">=", b"lts/*", b'"start": "a",', "ä".encode(), "\u2028".encode()),
)
