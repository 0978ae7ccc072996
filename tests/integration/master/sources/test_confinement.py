"""Tests of what Kustomize and Helm may read, download and consume. Every server is the test's own, on loopback.

The tests that use the fixture ``denial`` run with Landlock, and with the namespaces that replace it. To save time,
the latter get only some of a test's cases.
"""

import os
import re
import socket
import subprocess
import sys
import tempfile
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
import trio

from orchestr8 import limits
from orchestr8.manifests import yaml_values
from orchestr8.master.policy.address_guard import AddressGuard
from orchestr8.master.sources.git import read_commit
from orchestr8.master.sources.record import SourceFailure
from orchestr8.master.sources.render import sandbox
from orchestr8.master.sources.render.messages import DownloadProxy, RenderContext, RenderError, RenderRequest
from orchestr8.master.sources.render.programs import Programs
from orchestr8.master.sources.spec import SourceSpec
from orchestr8.util import limited_programs
from tests.support.apiserver.samples import config_map
from tests.support.git_server import git_server
from tests.support.sources import bundled_programs, chart
from tests.support.units.restrictions import MASTER_UNIT, as_private_user, restricted, without_system_call

pytestmark = pytest.mark.usefixtures("programs")
ADDRESSES = {"allowed.test": "127.0.0.2", "internal.test": "127.0.0.3"}

GENERATED = {
    "app/kustomization.yaml": {"configMapGenerator": [{"name": "made", "options": {"disableNameSuffixHash": True}}]}
}


class AllowsOneAddress(AddressGuard, frozen=True):
    def refusal(self, address):
        return "" if str(address) == ADDRESSES["allowed.test"] else super().refusal(address)


GUARD = AllowsOneAddress()


def render_under(unit, monkeypatch, *prefix):
    run_limited = limited_programs.run_limited

    async def run(command, *arguments):
        if command[0] == sys.executable:
            command = (*as_private_user(), *prefix, *restricted(unit), *command)
        return await run_limited(command, *arguments)

    monkeypatch.setattr(limited_programs, "run_limited", run)


@pytest.fixture(scope="module")
def unit_with_drop_in(tmp_path_factory):
    drop_in = MASTER_UNIT.with_suffix(".service.d") / "no-landlock.conf"
    (unit := tmp_path_factory.mktemp("unit") / MASTER_UNIT.name).write_text(
        MASTER_UNIT.read_text() + drop_in.read_text()
    )
    return unit


@pytest.fixture(params=["landlock", "namespaces"])
def denial(request, monkeypatch, unit_with_drop_in):
    """Choose the kind of sandbox. Return the error for a file outside it."""
    if request.param == "landlock":
        return "permission denied"
    monkeypatch.setattr(sandbox, "landlock_abi", lambda: 0)
    render_under(unit_with_drop_in, monkeypatch, *without_system_call("landlock_create_ruleset"))
    return "no such file or directory"


def with_sandboxes(names, landlock_only, both):
    cases = [(*case, "landlock") for case in (*landlock_only, *both)] + [(*case, "namespaces") for case in both]
    return pytest.mark.parametrize((*names, "denial"), cases, indirect=["denial"])


@pytest.fixture
def repository(tmp_path, monkeypatch):
    async def getaddrinfo(host, port, **_):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (ADDRESSES.get(host, host), port))]

    monkeypatch.setattr(trio.socket, "getaddrinfo", getaddrinfo)
    (scratch := tmp_path / "scratch").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(scratch))
    with git_server(tmp_path, tls=True, host=ADDRESSES["allowed.test"], name="allowed.test") as served:
        yield served
    assert not list(scratch.iterdir())


@pytest.fixture
def web(tmp_path):
    """Serve a manifest and a chart repository on both addresses. Yield the URLs and the addresses that were asked."""
    root, asked, helm = tmp_path / "web", [], bundled_programs() / "helm"
    for name, content in {**chart("sub"), "map.yaml": config_map("remote")}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(content if isinstance(content, bytes) else yaml_values.dump(content).encode())
    for arguments in (("package", "sub"), ("repo", "index", ".")):
        subprocess.run([helm, *arguments], cwd=root, env={"HOME": str(tmp_path)}, check=True, capture_output=True)

    class Handler(SimpleHTTPRequestHandler):
        def do_GET(self):
            asked.append(self.server.server_address[0])
            if not self.path.startswith("/redirect"):
                return super().do_GET()
            self.send_response(302)
            self.send_header("location", urls["internal.test"] + self.path.removeprefix("/redirect"))
            return self.end_headers()

        def log_message(self, *_):
            pass

    servers = {name: ThreadingHTTPServer((at, 0), partial(Handler, directory=root)) for name, at in ADDRESSES.items()}
    urls = {name: f"http://{name}:{server.server_port}" for name, server in servers.items()}
    for server in servers.values():
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
    yield urls, asked
    for server in servers.values():
        server.shutdown()
        server.server_close()


async def outcome(repository, files, guard=GUARD):
    """Commit the files, and return the names of the objects in the directory app, or the error."""
    if files:
        repository.commit(files)
    spec, secret = SourceSpec(url=repository.url, path="app"), {"ca.crt": repository.authority_pem}
    try:
        commit = await read_commit(spec, secret, None, guard)
    except SourceFailure as failure:
        return failure.cause
    return sorted(each.name for each in commit.rendered.objects)


def downloading(how, url):
    if how == "file":
        return {"app/kustomization.yaml": {"resources": [f"{url}/map.yaml"]}}
    if how == "helmCharts":
        wanted = {"name": "sub", "repo": url, "version": "1.0.0", "releaseName": "remote"}
        return {"app/kustomization.yaml": {"helmCharts": [wanted]}}
    files = chart("app", dependencies=[{"name": "sub", "version": "1.0.0", "repository": url}])
    return files | {"app/templates/map.yaml": None, "app/values.yaml": {"sub": {"suffix": "-remote"}}}


@with_sandboxes(["how"], [["file"], ["dependency"]], both=[["helmCharts"]])
async def test_downloads_reach_only_the_addresses_that_the_source_may_reach(repository, web, how, denial):
    urls, asked = web
    (name,) = await outcome(repository, downloading(how, urls["allowed.test"]))
    assert name.endswith("remote")
    for url in (urls["internal.test"], f"{urls['allowed.test']}/redirect"):
        assert "internal.test points to a loopback" in await outcome(repository, downloading(how, url))
    # Go programs bypass their proxy for loopback addresses, so only the sandbox stops this one.
    direct = downloading(how, urls["internal.test"].replace("internal.test", ADDRESSES["internal.test"]))
    assert isinstance(await outcome(repository, direct), str)
    assert set(asked) == {ADDRESSES["allowed.test"]}
    assert await outcome(repository, direct, guard=None) == [name]


async def test_remote_base_is_cloned_through_the_guard(repository, denial):
    repository.commit({"base/kustomization.yaml": {"resources": ["map.yaml"]}, "base/map.yaml": config_map("base")})
    base = f"{repository.url}//base?ref=main"
    assert await outcome(repository, {"app/kustomization.yaml": {"resources": [base]}}) == ["base"]
    internal = {"app/kustomization.yaml": {"resources": [base.replace("allowed.test", "internal.test")]}}
    assert "internal.test points to a loopback" in await outcome(repository, internal)


@with_sandboxes(["guard"], [[GUARD]], both=[[None]])
async def test_files_outside_the_commit_cannot_be_read(repository, tmp_path, guard, denial):
    (private := tmp_path / "private").write_text("for masters only")
    for path in (str(private), "../../../ca.crt"):  # the second is one of the source's own credentials
        files = {"app/kustomization.yaml": {"configMapGenerator": [{"name": "x", "files": [path]}]}}
        assert denial in await outcome(repository, files, guard)
    files = {"app/kustomization.yaml": {"resources": [f"file://{repository.directory}//app"]}}
    assert "transport 'file' not allowed" in await outcome(repository, files, guard)
    (repository.directory / "app/outside").symlink_to(private)
    (repository.directory / "app/inside").symlink_to("../shared")
    template = b'{{ fail (print "read " (.Files.Get "outside") (.Files.Get "inside") ".") }}'
    files = {"app/kustomization.yaml": None, "shared": b"shared", **chart("app"), "app/templates/map.yaml": template}
    assert "read shared." in await outcome(repository, files, guard)


def commit_deep_file(repository, depth):
    """Commit a file below nested directories without creating them, because pytest could not remove them."""
    blob = repository.git("rev-parse", "HEAD:app/kustomization.yaml")
    repository.git("update-index", "--add", "--cacheinfo", f"100644,{blob},{'d/' * depth}file")
    repository.git("commit", "-q", "-m", "Nest")


async def test_depth_of_a_checkout_is_limited(repository):
    repository.commit(GENERATED)
    commit_deep_file(repository, 100)
    assert await outcome(repository, {}) == ["made"]
    for depth in (101, 1_100):
        commit_deep_file(repository, depth)
        assert "nested too deeply: the limit for Kustomize and Helm is 100 levels" in await outcome(repository, {})


async def test_long_chain_of_symlinks_is_left_out(repository):
    for number in range(1_100):
        (repository.directory / f"link{number}").symlink_to(f"link{number + 1}")
    assert await outcome(repository, GENERATED) == ["made"]


async def test_checkout_cannot_reach_other_files(repository, tmp_path, monkeypatch, denial):
    """A git that strays while it writes the checkout stands in for one that follows a symlink."""
    (private := tmp_path / "p").write_text("for masters only")
    (git := tmp_path / "bin/git").parent.mkdir()
    stray = f"cat {private} >&2; echo changed >{private}; exit 1"
    git.write_text(f'#!/bin/sh\ncase "$*" in *read-tree*) {stray};; esac\nexec /usr/bin/git "$@"\n')
    git.chmod(0o755)
    monkeypatch.setenv("PATH", f"{git.parent}:{os.environ['PATH']}")
    errors = (await outcome(repository, GENERATED)).lower()
    assert f"{private}: {denial}" in errors
    assert re.search(f"create {private}: (permission denied|read-only file system)", errors)
    assert private.read_text() == "for masters only"


@with_sandboxes(
    ("template", "words"),
    [
        ('{{ $l := list }}{{ range until 30 }}{{ $l = append $l (repeat 50000000 "x") }}{{ end }}', "memory limit"),
        ('a: {{ repeat 13000000 "x" }}', "exceed the limit of 1000 objects or 4 MiB"),
    ],
    both=[
        ('{{ repeat 1500000000 "x" | len }}', "exceeded the memory limit"),
        ("{{ range until 99999 }}{{ range until 99999 }}{{ end }}{{ end }}", "rendering timed out after 3 s"),
    ],
)
async def test_memory_output_and_time_are_bounded(repository, monkeypatch, template, words, denial):
    if "timed out" in words:
        monkeypatch.setattr(limits, "SOURCE_RENDER_SECONDS", 3)
    assert words in await outcome(repository, chart("app") | {"app/templates/map.yaml": template.encode()})


def programs_with_landlock(abi, work, monkeypatch):
    """Return the programs as a guarded source gets them on an older kernel."""
    monkeypatch.setattr(sandbox, "landlock_abi", lambda: abi)
    request = RenderRequest(
        repository="",
        commit="",
        path="",
        values=(),
        context=RenderContext(),
        network=DownloadProxy(proxy_url="socks5h://127.0.0.1:1", is_guarded=True),
        programs={"kubectl": str(bundled_programs() / "kubectl"), "git": "/usr/bin/git"},
        max_objects=10,
        max_bytes=10_000,
    )
    return Programs(request, work, str)


@pytest.mark.parametrize("abi", [1, 2, 3])
def test_without_tcp_rules_only_downloads_fail(tmp_path, monkeypatch, web, abi):
    urls, asked = web
    programs = programs_with_landlock(abi, tmp_path / "work", monkeypatch)
    programs.checkout.mkdir()
    (programs.checkout / "kustomization.yaml").write_text("configMapGenerator: [{name: local}]")
    assert b"name: local" in programs.kustomize("")
    server = urls["internal.test"].replace("internal.test", ADDRESSES["internal.test"])
    for remote in (f"{server}/map.yaml", f"{server}/shop.git//base"):
        (programs.checkout / "kustomization.yaml").write_text(f"resources: [{remote}]")
        with pytest.raises(RenderError, match="needs a download, which the leader's kernel cannot restrict"):
            programs.kustomize("")
    assert not asked


async def test_without_landlock_and_namespaces_nothing_is_rendered(repository, monkeypatch):
    render_under(MASTER_UNIT, monkeypatch, *without_system_call("landlock_create_ruleset"))
    assert "has neither Landlock nor the use of user namespaces (unshare: " in await outcome(repository, GENERATED)


def errors_in_sandbox(directory, *statements):
    """Run Python statements in the sandbox of a guarded source, and return the name of each one's errno or ""."""
    script = """if True:
        import ctypes, errno, os, socket, sys
        libc = ctypes.CDLL(None, use_errno=True)
        def call(result):
            if result < 0:
                raise OSError(ctypes.get_errno(), "")
        for statement in sys.argv[1:]:
            try:
                print(exec(statement) or "")
            except OSError as error:
                print(errno.errorcode[error.errno])
    """
    with sandbox.ProgramSandbox(directory, [], 1).prepared() as confine:
        command = ["/usr/bin/python3", "-IS", "-c", script, *statements]
        return subprocess.check_output(command, preexec_fn=confine, cwd=directory, text=True).splitlines()


def test_sandbox_allows_no_socket_but_tcp(tmp_path, denial):
    kinds = ((2, 1, 0), (2, 2, 0), (1, 1, 0), (2, 1, 262), (16, 3, 0))  # TCP, UDP, Unix, MPTCP, netlink
    statements = [*(f"socket.socket{each}" for each in kinds), "socket.socketpair(type=socket.SOCK_DGRAM)"]
    assert errors_in_sandbox(tmp_path, *statements) == ["", *["EACCES"] * 5]


def test_program_writes_only_in_its_directory_and_runs_nothing_from_it(tmp_path, denial):
    (work := tmp_path / "work").mkdir()
    write = "os.write(file := os.open('own', os.O_CREAT | os.O_WRONLY, 0o755), b'#!/bin/sh'); os.close(file)"
    attempts = ["os.execv('own', ['own'])", "open('../beside', 'w')", "call(libc.unshare(0x10000000))"]
    allowed, *errors = errors_in_sandbox(work, write, *attempts)
    assert (allowed, errors) == ("", ["EACCES", "EACCES" if "denied" in denial else "EROFS", "EACCES"])
    assert [each.name for each in (*tmp_path.iterdir(), *work.iterdir())] == ["work", "own"]


def test_namespaces_hide_other_processes_and_leave_no_capability(tmp_path, monkeypatch):
    monkeypatch.setattr(sandbox, "landlock_abi", lambda: 0)
    statements = ["os.kill(os.getpid(), 0)", f"os.kill({os.getpid()}, 0)", "os.chroot('.')", "os.listdir('/proc')"]
    statements.append("assert os.statvfs('/usr/lib').f_flag & os.ST_RDONLY")
    assert errors_in_sandbox(tmp_path, *statements) == ["", "ESRCH", "EPERM", "ENOENT", ""]
