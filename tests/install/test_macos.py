"""An imitated Mac creates a cluster over SSH, and works with it."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.cluster import ORCHESTR8
from tests.cluster.images import archives
from tests.cluster.lab import images
from tests.install import dist, readme
from tests.support.macos import AS_ON_MACOS

pytestmark = pytest.mark.slow

DOCKERFILE = """\
FROM localhost/base:1
COPY index.html /www/
EXPOSE 8080
CMD trap exit TERM; httpd -f -p 8080 -h /www & wait
"""
SESSION = """
ip route add $HOST dev $(ip -o -4 address show scope global | cut -d' ' -f2)
orchestr8 cluster create --masters $HOST --workers $HOST --program $BINARY --ssh-config ssh_config
orchestr8 image load base.tar
orchestr8 deploy blog --host blog.test
test "$(curl -fsk --resolve blog.test:443:$HOST https://blog.test)" = hello
test "$(echo piped | orchestr8 exec -i app/blog -- cat)" = piped
pod=$(orchestr8 get pods -l orchestr8.io/application=blog -o 'jsonpath={.items[0].metadata.name}')
orchestr8 cp blog $pod:/tmp/copy
orchestr8 cp $pod:/tmp/copy back
diff -r blog back
orchestr8 deploy project
orchestr8 logs app/blog
orchestr8 why app/blog
orchestr8 rollback app/blog --dry-run
orchestr8 export all.yaml -n default
orchestr8 import all.yaml --dry-run
orchestr8 backup create
orchestr8 status
orchestr8 version
"""
# Only hosts run these, or the functions in them that need Linux.
LINUX_ONLY = re.compile(
    r"orchestr8/(worker|master|raft|rpc|backup|doctor|supervise|pki/tls_contexts|util/(clock|confinement|file_systems)"
    r"|cli/(hosts/(setup|daemons)|applications/compose/from_docker))\b"
)


def test_cluster_is_created_and_used(machine, tmp_path):
    files = {
        "key": machine.type("cat .ssh/id_ed25519") + "\n",
        "ssh_config": f"IdentityFile {tmp_path}/key\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n",
        "blog/Dockerfile": DOCKERFILE,
        "blog/.dockerignore": "*.log\n",
        "blog/index.html": "hello",
        "project/compose.yaml": "services: {web: {build: ../blog}}",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "key").chmod(0o600)
    archives.oci(tmp_path / "base.tar", images.busybox(), "localhost/base:1")
    machine.type("ip route add 10.77.0.1 dev eth0")
    variables = AS_ON_MACOS | {"HOME": tmp_path, "HOST": machine.address, "BINARY": dist.built()}
    variables["PATH"] = f"{Path(ORCHESTR8).parent}:{os.environ['PATH']}"
    command = ["env", "-C", str(tmp_path), *(f"{name}={value}" for name, value in variables.items())]
    assert "https://blog.test" in machine.lab.outside([*command, "bash", "-exc", SESSION], timeout_seconds=900)


def test_client_code_uses_only_what_macos_has():
    command = [sys.executable, "-m", "mypy", "--platform=darwin", "--cache-dir=.tmp/mypy-darwin"]
    printed = subprocess.run(command, cwd=readme.ROOT, capture_output=True, text=True, check=False).stdout
    errors = [line for line in printed.splitlines() if ": error: " in line]
    assert errors, "the code for hosts needs Linux"
    assert [line for line in errors if not LINUX_ONLY.match(line)] == []
