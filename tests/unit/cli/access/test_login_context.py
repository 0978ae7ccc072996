import pytest
import yaml

from orchestr8.cli.access.login.login_context import LoginContexts
from orchestr8.cli.output.failures import Failure
from orchestr8.cli.transport.token_cache import TokenCache
from orchestr8.client.access import Access, context_names, load
from orchestr8.errors import ConfigError

SERVER = "https://k.example:6443"


def log_in(*paths, user="alice", context=None, namespace=None, ca_pem=b"CA"):
    contexts = LoginContexts(paths)
    name = contexts.choose_name(SERVER, context, user)
    contexts.write(name, Access((SERVER,), ca_pem=ca_pem), TokenCache(SERVER, user), namespace)
    return name


@pytest.mark.parametrize("entry_type", ["cluster", "user", "context"])
@pytest.mark.parametrize("file", ["first", "second"])
def test_name_of_another_entry_is_never_reused(tmp_path, entry_type, file):
    paths, entry = (tmp_path / "first", tmp_path / "second"), {"name": "k.example", entry_type: {"server": SERVER}}
    paths[0].touch()
    (tmp_path / file).write_text(yaml.safe_dump({f"{entry_type}s": [entry]}))
    with pytest.raises(Failure, match="already uses the name"):
        log_in(*paths, context="k.example")
    assert log_in(*paths) == load(paths).context == "k.example-2"
    assert entry in yaml.safe_load((tmp_path / file).read_text())[f"{entry_type}s"]


def test_second_login_updates_its_own_context_and_another_user_gets_a_new_one(tmp_path):
    path = tmp_path / "config"
    log_in(path, context="work", namespace="shop")
    assert log_in(path, user="bob") == "k.example"
    assert log_in(path, ca_pem=b"rotated") == "work"
    assert context_names([path]) == ["k.example", "work"]
    assert (load([path]).namespace, load([path]).ca_pem) == ("shop", b"rotated")


@pytest.mark.parametrize(
    "text",
    [
        "\ufeffkind: Config\r\ncontexts:\r\n- name: old\r\n  context: {}\r\n",
        '{"contexts": [{"name": "old", "context": {}}]}',
        "clusters: null\nusers: []\ncontexts: [{name: old}]\ncurrent-context: ''",
    ],
)
def test_existing_file_keeps_its_entries_mode_and_symlink(tmp_path, text):
    (target := tmp_path / "target").write_bytes(text.encode())
    target.chmod(0o640)
    (link := tmp_path / "config").symlink_to(target)
    log_in(link)
    assert context_names([target]) == ["k.example", "old"]
    assert link.is_symlink() and target.stat().st_mode & 0o777 == 0o640


@pytest.mark.parametrize("text", ["notes", "kind: Pod", "users: 3", "users: [a]", "a: ["])
def test_other_files_are_not_changed(tmp_path, text):
    (path := tmp_path / "config").write_text(text)
    with pytest.raises(ConfigError):
        log_in(path)
    assert path.read_text() == text
