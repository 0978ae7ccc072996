"""The command line without Linux and without a cluster. The GitHub workflow also runs this file on a Mac."""

from __future__ import annotations

import os
import ssl
import subprocess
import sys
from pathlib import Path

from orchestr8.client.access import Access, ssl_context
from tests.support.macos import AS_ON_MACOS

HOST_COMMANDS = (
    *("up", "master", "master init", "master recover", "worker", "worker stop", "join 127.0.0.1:1 --master"),
    *("leave", "install", "uninstall", "kubeconfig", "network open-ports", "token for-member m2"),
)
RUN_EACH = """
import sys
from click.testing import CliRunner
from orchestr8.cli.main import VERBS, main
def protect_this_machine(event, arguments):
    if event in ("os.mkdir", "os.remove", "os.rename", "os.kill", "os.exec", "subprocess.Popen"):
        raise PermissionError(event)
sys.addaudithook(protect_this_machine)
for verb in VERBS:
    assert main.get_command(None, verb)
for line in sys.argv[1:]:
    result = CliRunner().invoke(main, line, catch_exceptions=False)
    if not result.exit_code or "needs Linux" not in result.output:
        print(line, result.output)
"""


def test_every_command_loads_and_those_for_a_host_ask_for_linux(tmp_path):
    environment = os.environ | AS_ON_MACOS | {"HOME": str(tmp_path)}
    command = [sys.executable, "-c", RUN_EACH, *HOST_COMMANDS]
    assert subprocess.check_output(command, env=environment, cwd=tmp_path, text=True, timeout=240) == ""


def test_private_key_is_encrypted_in_its_temporary_file(tmp_path, monkeypatch):
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=user -keyout key -out certificate"
    subprocess.run(request.split(), cwd=tmp_path, check=True, capture_output=True)
    both = (tmp_path / "key").read_bytes() + (tmp_path / "certificate").read_bytes()
    files, load = {}, ssl.SSLContext.load_cert_chain

    def record(context, path, **options):
        files[Path(path)] = Path(path).read_text()
        load(context, path, **options)

    with monkeypatch.context() as patch:
        patch.setattr(ssl.SSLContext, "load_cert_chain", record)
        patch.setattr(sys, "platform", "darwin")
        ssl_context(Access(("https://127.0.0.1:1",), certificate_pem=both, key_pem=both, verify=False))
    ((path, text),) = files.items()
    assert text.count("PRIVATE KEY") == text.count("ENCRYPTED PRIVATE KEY") == 2 and not path.exists()
