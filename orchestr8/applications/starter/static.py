"""Serve files with nginx."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import NamedTuple

from orchestr8.applications.starter.project import SourceTree
from orchestr8.errors import BadRequest

PLAIN_PATH = re.compile(r"\.?[\w@][\w@.-]*+(?:/\.?[\w@][\w@.-]*+)*+", re.ASCII)  # needs no quotes, and has no `..`
_DIRECTORIES = ("", "public", "dist", "www", "site", "html")
_SERVER_CODE = (".py", ".php", ".rb", ".cgi", ".jsp", ".asp", ".aspx")
_PRIVATE_NAMES = (
    r"(^/(node_modules/|(Docker|Container|Proc|Static)file|package(-lock)?\.json$|(docker-)?compose\.ya?ml$)"
    r"|/id_(rsa|ecdsa|ed25519)$|\.(env|pem|key|sql|sqlite3?|db|php|py|rb)$)"
)


class StaticSite(NamedTuple):
    """A directory of the project, which is served below the path ``base``. Unknown paths get ``fallback``, if any."""

    directory: str
    fallback: str = ""
    base: str = ""
    is_source: bool = False  # it was not made by a build, so it may also hold private files


def plain_site(project: SourceTree) -> StaticSite | None:
    """Return the directory with the front page. A Staticfile can name it, as for Cloud Foundry."""
    settings = dict(re.findall(r"""(?m)^(\w++): *+["']?([^\s"']*)""", project.read("Staticfile")))
    root = posixpath.normpath(settings.get("root", "..")).strip("/")
    directories = (root,) if PLAIN_PATH.fullmatch(root) else _DIRECTORIES
    directory = next((each for each in directories if project.has(posixpath.join(each, "index.html"))), None)
    is_single_page = settings.get("index_fallback") == "true" or settings.get("pushstate") == "enabled"
    return None if directory is None else StaticSite(directory, "index.html" * is_single_page, is_source=True)


def check_site(project: SourceTree, site: StaticSite) -> None:
    """Raise BadRequest if the files are the source of something else, which nginx would serve unprocessed."""
    paths = (*project.names(), *project.walk(site.directory, 1))
    if code := next((each for each in paths if each.endswith(_SERVER_CODE)), ""):
        raise BadRequest(f"it has no requirements.txt or package.json, and with {code} it is not a static site")
    for name in filter(project.has, ("server.js", "app.js", "index.js")):
        if not site.directory and re.search(r"\.listen\(|createServer\(", project.read(name)):
            raise BadRequest(f"{name} is a server, so add a package.json with the start script `node {name}`")
    page = project.read(posixpath.join(site.directory, "index.html"))
    if re.search(r"""\A---\r?\n|%PUBLIC_URL%|<%=|\{% |src=["'][^"']{0,200}\.(?:tsx?|jsx)["']""", page):
        raise BadRequest(
            "its index.html needs a build that is unknown, so deploy the directory with the build's output"
        )


def static_lines(site: StaticSite, stage: str = "") -> Iterator[str]:
    """The files come from /app in ``stage``, or else from the project.

    The last step fails the build without a front page, because a release accepts the status 403 or 404.
    """
    source = f"--from={stage} {posixpath.join('/app', site.directory)}" if stage else site.directory or "."
    front = f"{site.base}/{site.fallback or 'index.html'}"
    yield "FROM nginxinc/nginx-unprivileged:stable-alpine\nCOPY <<'EOF' /etc/nginx/conf.d/default.conf"
    yield "types { text/javascript mjs; }\nserver {\n  listen 8080;\n  root /site;\n  absolute_redirect off;"
    yield f"  try_files $uri $uri.html $uri/ {front if site.fallback else '=404'};"
    if site.fallback not in ("", "index.html"):
        yield f"  index index.html {site.fallback};"
    if not site.fallback:
        yield f"  error_page 404 {site.base}/404.html;"
    if site.base:
        yield f"  location = / {{ return 302 {site.base}/; }}"
    yield "  location ~ /\\.(?!well-known/) { return 404; }"
    if site.is_source:
        yield f"  location ~* {_PRIVATE_NAMES} {{ return 404; }}"
    yield f"}}\nEOF\nCOPY --chown=101 {source} /site{site.base}\nUSER 101"
    missing = f"There is no front page: {posixpath.join(site.directory, site.fallback or 'index.html')} is missing."
    yield f'RUN test -f /site{front} -a -r /site{front} || {{ echo "{missing}"; exit 1; }}\nEXPOSE 8080'
