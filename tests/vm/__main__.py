"""Run the VM tests in two pytest processes, because an emulated VM keeps one core busy.

python -m tests.vm [PART,...]
"""

from __future__ import annotations

import signal
import subprocess
import sys
import threading

from tests.vm import parts


def _print_output(lane: int, process: subprocess.Popen[str]) -> None:
    for line in process.stdout or ():
        print(f"{lane}| {line}", end="", flush=True)


def main(only: str = "") -> int:
    chosen = parts.choose(only)
    pytest = [sys.executable, "-m", "pytest", "-v", "--no-header", "--show-capture=no", "--tb=short", "--durations=20"]
    processes = [
        subprocess.Popen([*pytest, "-pno:cacheprovider", *paths], stdout=subprocess.PIPE, text=True)
        for lane in (*parts.LANES, parts.VARIANTS, parts.ON_DEBIAN12, parts.REPLICATED)
        if (paths := [path for part in lane if part in chosen for path in parts.paths_of(part)])
    ]
    for lane, process in enumerate(processes, start=1):
        threading.Thread(target=_print_output, args=(lane, process)).start()
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # pytest gets it too, and reports while it removes the VMs
    exit_codes = [process.wait() for process in processes]
    return int(any(exit_codes))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
