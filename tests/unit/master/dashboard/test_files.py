"""Tests of the dashboard's static files: anonymous access, size and Content Security Policy."""

import gzip
import re

from orchestr8.master.dashboard.files import STATIC_DIR
from tests.support.dashboard.masters import masters

FIRST_PAGE_BYTES = 120_000
_CHECKER_SUFFIXES = (".json", ".ts")  # configuration and types for `make check`, which are not served
OWN_FILES = [
    file for file in STATIC_DIR.rglob("*.*") if "vendor" not in file.parts and file.suffix not in _CHECKER_SUFFIXES
]


def imported(file, found):
    """Add the module ``file`` and its transitive imports to ``found``."""
    found.add(file.relative_to(STATIC_DIR).as_posix())
    for name in re.findall(r'from "(\.[^"]+)";', file.read_text() if file.exists() else ""):
        if (other := (file.parent / name).resolve()).relative_to(STATIC_DIR).as_posix() not in found:
            imported(other, found)
    return found


async def test_files_support_gzip_and_etags():
    m1, _ = masters()
    plain = await m1.call("GET", "/ui/", who=None)
    small = await m1.call("GET", "/ui/", who=None, accept_encoding="gzip, br")
    again = await m1.call("GET", "/ui/", who=None, if_none_match=plain.headers["etag"])
    assert gzip.decompress(small.body) == plain.body == (STATIC_DIR / "index.html").read_bytes()
    assert (again.status, again.body) == (304, b"")
    assert (await m1.call("GET", "/ui", who=None)).headers["location"] == "/ui/"


async def test_anonymous_users_get_only_the_dashboard_files():
    m1, _ = masters()
    for path in ("../files.py", "lib/../../files.py", "/etc/passwd", "lib", "\0", "../../api/v1/pods", "login"):
        assert (await m1.call("GET", f"/ui/{path}", who=None)).status == 404, path
    for path in ("biome.json", "types.d.ts"):
        assert (await m1.call("GET", f"/ui/{path}", who=None)).status == 404, path
    assert (await m1.call("PUT", "/ui/main.js", who=None)).status == 405
    assert (await m1.call("GET", "/uix", who=None)).status == 401
    assert (await m1.call("GET", "/ui/", who=None, authorization="Bearer wrong")).status == 401


async def test_csp_forbids_inline_scripts_and_allows_inline_styles_only_in_the_terminal():
    m1, _ = masters()
    for file in OWN_FILES:
        answer = await m1.call("GET", f"/ui/{file.relative_to(STATIC_DIR)}", who=None)
        policy = answer.headers["content-security-policy"]
        assert "default-src 'none'; script-src 'self';" in policy
        assert ("unsafe" in policy) == (file.name == "terminal.html"), file


async def test_first_page_preloads_its_modules_and_is_small():
    m1, _ = masters()
    index = (STATIC_DIR / "index.html").read_text()
    needed = imported(STATIC_DIR / "pages/apps.js", imported(STATIC_DIR / "main.js", set()))
    assert set(re.findall(r'rel="modulepreload" href="(.*)"', index)) == needed - {"main.js"}
    names = ("", "style.css", "forms.css", "frame.css", "icon.svg", *needed)
    answers = [await m1.call("GET", f"/ui/{name}", who=None, accept_encoding="gzip") for name in names]
    assert {each.status for each in answers} == {200}
    assert sum(len(each.body) for each in answers) <= FIRST_PAGE_BYTES
