"""Tests of reading a repository with real git on both sides, and of validating a source before git runs."""

import random
import socket
import tempfile
import threading

import pytest
import trio

from orchestr8 import limits
from orchestr8.errors import BadRequest
from orchestr8.master.policy.address_guard import AddressGuard
from orchestr8.master.sources import git
from orchestr8.master.sources.record import SourceFailure
from orchestr8.master.sources.spec import SourceSpec, check_branch_pattern, checked_spec
from orchestr8.util import limited_programs
from tests.support.apiserver.samples import config_map
from tests.support.git_server import git_server
from tests.support.volumes.deep_trees import nest_directories


@pytest.fixture
def repository(tmp_path, monkeypatch):
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(scratch))
    with git_server(tmp_path) as served:
        yield served
    assert not list(scratch.iterdir())


async def failure_of(repository, data=None, **spec):
    with pytest.raises(SourceFailure) as caught:
        await git.read_commit(SourceSpec(url=repository.url, **spec), data or {}, None, None)
    return f"{caught.value.cause}. {caught.value.remedy}"


async def names_in(repository, **spec):
    commit = await git.read_commit(SourceSpec(url=repository.url, **spec), {}, None, None)
    return {each.where: each.name for each in commit.rendered.objects}


async def test_manifests_under_the_path_are_read_and_an_unchanged_branch_is_not_fetched(repository):
    wanted = {"k8s/a.yaml": "a", "k8s/deep/b ü.YML": "b", "k8s/c.json": "c"}
    others = {"k8s/README.md": "x", "k8s/.github/ci.yml": "x", "k8s2/d.yaml": "x", "*/e.yaml": "star"}
    commit = repository.commit({path: config_map(name) for path, name in (wanted | others).items()}, "Open the shop")
    repository.git("checkout", "-q", "-b", "next")
    repository.commit({"k8s/a.yaml": config_map("newer")})
    spec = SourceSpec(url=repository.url, branch="main", path="k8s")
    read = await git.read_commit(spec, {}, None, None)
    assert (read.id, read.subject) == (commit, "Open the shop")
    assert {each.where.removesuffix(":1"): each.name for each in read.rendered.objects} == wanted
    fetched, repository.requests = len(repository.requests), []
    assert await git.read_commit(spec, {}, read, None) is read
    assert len(repository.requests) < fetched
    for path, names in (("k8s/a.yaml", {"k8s/a.yaml:1": "newer"}), ("*", {"*/e.yaml:1": "star"}), ("--all", {})):
        assert await names_in(repository, path=path) == names
    assert "has no branch or tag nope" in await failure_of(repository, branch="nope")


async def test_tags_are_followed_by_name_and_by_pattern(repository):
    commits = {}
    for tag in ("v1.10.0", "v1.9.0", "v1.11.0-rc.1", "v2.0.0"):
        commits[tag] = repository.commit({})
        repository.git("tag", "-a", "-m", tag, tag)
    repository.git("tag", "main", commits["v1.9.0"])
    repository.git("tag", "light", commits["v1.9.0"])
    for how, tag in (
        ({"branch": "v1.9.0"}, "v1.9.0"),
        ({"branch": "light"}, "v1.9.0"),
        ({"branch": "main"}, "v2.0.0"),
        ({"tag": "v1.*"}, "v1.10.0"),
        ({"tag": "v1.11.0-rc.*"}, "v1.11.0-rc.1"),
    ):
        spec = SourceSpec(url=repository.url, **how)
        read = await git.read_commit(spec, {}, None, None)
        assert read.id == commits[tag] and await git.read_commit(spec, {}, read, None) is read
    assert "has no tag that matches v3.*" in await failure_of(repository, tag="v3.*")


@pytest.mark.parametrize("version", [0, 2])
async def test_endless_list_of_references_hits_the_memory_limit(repository, version):
    def packet(text):
        return b"%04x%s" % (len(text) + 4, text)

    def answer(request):
        is_advertisement = request.command == "GET"
        request.rfile.read(int(request.headers.get("content-length", 0)))
        request.send_response(200)
        kind = "advertisement" if is_advertisement else "result"
        request.send_header("content-type", f"application/x-git-upload-pack-{kind}")
        request.end_headers()
        if is_advertisement:
            request.wfile.write(packet(b"# service=git-upload-pack\n") + b"0000")
        if is_advertisement and version == 2:
            request.wfile.write(packet(b"version 2\n") + packet(b"ls-refs\n") + b"0000")
            return
        for _ in range(2 * git.MEMORY_BYTES // limits.MIB):
            request.wfile.write(packet(b"1" * 40 + b" refs/heads/" + b"x" * 1_000 + b"\n") * 1_000)

    repository.answer = answer
    assert "too large for git's memory limit" in await failure_of(repository)


@pytest.mark.parametrize("link", ["k8s", "k8s/more", "k8s/a.yaml"])
async def test_symlinks_are_not_followed(repository, tmp_path, link):
    (tmp_path / "outside.yaml").write_text("secret")
    (repository.directory / link).parent.mkdir(exist_ok=True)
    (repository.directory / link).symlink_to(tmp_path / "outside.yaml")
    repository.commit({})
    assert f"{link} is a symlink" in await failure_of(repository, path="k8s")


async def test_size_and_time_are_bounded(repository, monkeypatch):
    repository.commit({"k8s/a.yaml": b"#" * 2_000, "film": random.Random(1).randbytes(3 * limits.MIB)})
    monkeypatch.setattr(limits, "SOURCE_TEXT_BYTES", 1_000)
    assert "the manifests exceed" in await failure_of(repository)
    monkeypatch.setattr(limits, "SOURCE_FETCH_BYTES", 2 * limits.MIB)
    assert "too large: the limit is 2 MiB" in await failure_of(repository)
    hung_up = threading.Event()
    repository.answer = lambda request: (request.rfile.read(), hung_up.set())
    monkeypatch.setattr(limits, "SOURCE_FETCH_SECONDS", 1)
    repository.requests.clear()
    assert "timed out after 1 s" in await failure_of(repository)
    assert not repository.requests or hung_up.wait(30)  # the helper process that git started has exited too


@pytest.mark.parametrize(("status", "words"), [(302, "redirects, but not to a repository"), (500, "error: 500")])
async def test_redirects_to_pages_are_not_followed_and_error_pages_are_not_shown(repository, status, words):
    def answer(request):
        request.send_response(status)
        request.send_header("location", f"{repository.url}/elsewhere")
        request.send_header("content-type", "text/plain")
        request.end_headers()
        request.wfile.write(b"for masters only")

    repository.answer = answer
    failure = await failure_of(repository)
    assert words in failure and "masters only" not in failure and len(repository.requests) == 1


async def test_a_private_sha256_repository_is_read_after_a_redirect(tmp_path):
    with git_server(tmp_path, tls=True, object_format="sha256") as repository:
        repository.login, commit = "git:s3cret", repository.commit({"a.yaml": config_map("a")})
        repository.git("branch", "fix/a")
        secret = {"password": b"s3cret", "ca.crt": repository.authority_pem}
        spec = SourceSpec(url=repository.url.removesuffix(".git"), secret="s")
        read = await git.read_commit(spec, secret, None, None)
        assert (read.id, len(commit), [each.name for each in read.rendered.objects]) == (commit, 64, ["a"])
        assert await git.matching_branches(spec, secret, None, ["fix/*"]) == {"fix/a": commit}
        async with git.fetched_commit(spec, secret, None, commit) as (_, fetched, _):
            assert fetched == commit


@pytest.mark.parametrize(
    ("server", "words", "requests"),
    [
        ("http://127.0.0.2:{}", "use http://127.0.0.2:{}/new.git.", 1),
        ("https://127.0.0.1:{}", "use https://127.0.0.1:{}/new.git.", 1),
        ("http://127.0.0.1:1", "use http://127.0.0.1:1/new.git.", 1),
        ("http://127.0.0.1:99999", "not to a repository", 1),
        ("http://127.0.0.1:{}", "more than 3 times", 4),
    ],
)
async def test_redirects_stay_on_the_server_and_end(repository, server, words, requests):
    def answer(request):
        request.send_response(301)
        request.send_header("location", f"{server.format(port)}/new.git/info/refs?service=git-upload-pack")
        request.end_headers()

    repository.answer, port = answer, SourceSpec(url=repository.url).server[1]
    assert words.format(port) in await failure_of(repository)
    assert len(repository.requests) == requests


@pytest.mark.parametrize("prefix", ["refs/heads/", "origin/", "remotes/origin/", "refs/remotes/origin/"])
def test_a_preview_pattern_that_cannot_match_is_rejected(prefix):
    with pytest.raises(BadRequest, match=f"leave out {prefix}$"):
        check_branch_pattern(f"{prefix}feature/*")


async def test_private_repository_needs_the_right_password_and_ca(tmp_path):
    with git_server(tmp_path, tls=True) as repository:
        repository.login, commit = "ann:s3cret", repository.commit({"a.yaml": b"a"})
        secret = {"username": b"ann", "password": b"s3cret\n", "ca.crt": repository.authority_pem}
        assert (await git.read_commit(SourceSpec(url=repository.url, secret="s"), secret, None, None)).id == commit
        assert "denied access" in await failure_of(repository, secret | {"password": b"x"})
        assert "certificate" in await failure_of(repository, {"password": b"s3cret"})
        assert "Secret s has no password" in await failure_of(repository, {"token": b"x"}, secret="s")


@pytest.fixture
def only_we_know(monkeypatch):
    """Resolve every name to 127.0.0.2. git and ssh would resolve localhost to 127.0.0.1, where nothing listens."""

    async def getaddrinfo(host, port, **_):
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.2", port))]

    monkeypatch.setattr(trio.socket, "getaddrinfo", getaddrinfo)


async def test_git_connects_to_the_checked_address_without_resolving_again(tmp_path, only_we_know):
    with git_server(tmp_path, host="127.0.0.2") as repository:
        commit, url = repository.commit({"a.yaml": b"a"}), repository.url.replace("127.0.0.2", "LocalHost")
        assert (await git.read_commit(SourceSpec(url=url), {}, None, None)).id == commit


async def test_ssh_connects_to_the_checked_address(nursery, only_we_know):
    greetings = []

    async def hear(stream):
        greetings.append(await stream.receive_some(4))

    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.2")
    await nursery.start(trio.serve_listeners, hear, [listener])
    spec = SourceSpec(url=f"ssh://git@localhost:{listener.socket.getsockname()[1]}/r", secret="s")
    with pytest.raises(SourceFailure):
        await git.read_commit(spec, {"ssh-privatekey": b"x", "known_hosts": b"x"}, None, None)
    assert greetings == [b"SSH-"]


async def test_directory_is_removed_whatever_rendering_left_in_it(repository, monkeypatch, tmp_path):
    async def render(directory, *_):
        nest_directories(directory)  # a remote base has no depth limit
        (directory / "link").symlink_to(repository.directory)
        raise SourceFailure("rendering timed out", "")

    monkeypatch.setattr("orchestr8.master.sources.rendering.render", render)
    repository.commit({"a.yaml": config_map("a")})
    assert "rendering timed out" in await failure_of(repository)
    assert not list((tmp_path / "scratch").iterdir()) and (repository.directory / "a.yaml").exists()


async def test_a_missing_git_has_a_remedy(repository, monkeypatch, tmp_path):
    monkeypatch.setattr(limited_programs, "SEARCH_PATH", str(tmp_path))
    assert await failure_of(repository) == "git is not installed on the leader. apt install git  # on every master"


async def test_guarded_source_does_not_use_a_git_that_ignores_the_checked_addresses(repository, monkeypatch, tmp_path):
    (git_program := tmp_path / "old/git").parent.mkdir()
    git_program.write_text("#!/bin/sh\necho git version 2.34.1\n")
    git_program.chmod(0o755)
    monkeypatch.setattr(limited_programs, "SEARCH_PATH", str(git_program.parent))
    with pytest.raises(SourceFailure, match=r"git is older than 2\.37"):
        await git.read_commit(SourceSpec(url=repository.url), {}, None, AddressGuard())


@pytest.mark.parametrize(
    ("field", "text"),
    [
        *(("url", each) for each in ("ext::sh -c id", "file:///etc", "/etc", "--upload-pack=id", "fd::3", "git://h/r")),
        *(
            ("url", each)
            for each in ("ssh://-oProxyCommand=id/r", "-o@h:r", "git@h:-r", "https://h/r\n", "https://h/a b")
        ),
        *(("url", each) for each in ("https://ann:s3cret@h/r", "https://s3cret@h/r", "ssh://ann:s3cret@h/r")),
        *(("url", each) for each in ("https://h:0/r", "https://h:65536/r", "https://[:]/r")),
        *(("branch", each) for each in ("-x", "a..b", "a:b", "*", "a b", "a\n")),
        *(("path", each) for each in ("../x", "a/../..", "a\0")),
        ("secret", "../x"),
        *(("tag", each) for each in ("-x", "v*.*", "v1.[12]")),
        *(("values", (each,)) for each in ("../x", "a,b", "")),
    ],
)
def test_unsafe_url_branch_path_and_secret_are_rejected(field, text):
    with pytest.raises(BadRequest, match=f"^{field}") as caught:
        checked_spec("shop", SourceSpec(**{"url": "https://h/r", field: text}))
    assert "s3cret" not in caught.value.message


@pytest.mark.parametrize(
    ("url", "server"),
    [
        ("https://h:8443/a/b.git", ("h", 8443)),
        ("ssh://git@[::1]:22/~a/b", ("::1", 22)),
        ("git@h.example.com:a/b.git", ("h.example.com", 22)),
        ("git@[::1]://a@b/c", ("::1", 22)),
    ],
)
def test_common_url_formats_are_accepted(url, server):
    assert SourceSpec(url=url).server == server
    assert checked_spec("shop", SourceSpec(url=url, branch="release/1.2", path="./k8s/", secret="s")).path == "k8s"
