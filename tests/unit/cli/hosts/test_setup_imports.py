"""The commands that set up a host spend most of their time importing, so they must not load the kinds or Raft."""

import subprocess
import sys


def test_setup_does_not_import_the_kinds_or_raft() -> None:
    script = "import sys, orchestr8.cli.hosts.setup.init_new, orchestr8.pki.join; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert {"orchestr8.api.kinds", "pysyncobj"}.intersection(loaded) == set()
