"""Tests that, outside the release binary, `orchestr8 kubectl` executes the kubectl on PATH."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path


def run(path: Path, *words: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "orchestr8", *words]
    return subprocess.run(command, env={"PATH": str(path), "KUBECONFIG": "/k"}, capture_output=True, text=True)


def test_arguments_and_exit_code_are_passed_through(tmp_path):
    (tmp_path / "kubectl").write_text("#!/bin/sh\nprintf '%s\\n' \"$@\"\nexit 42\n")
    (tmp_path / "kubectl").chmod(0o755)
    words = ["exec", "-o=json", "--help", "a b", "--", "sh", "--", "-n"]
    done = run(tmp_path, "-n", "shop", "kubectl", *words)
    assert (done.returncode, done.stdout.splitlines()) == (42, ["--namespace=shop", *words])


def test_missing_kubectl_error_says_where_to_get_it(tmp_path):
    done = run(tmp_path, "kubectl", "get", "pods")
    assert done.returncode == 3 and "not on the PATH" in done.stderr and "orchestr8's binary" in done.stderr
