"""Tests of run and attach with kubectl and our CLI: stdin handling and terminals."""

from __future__ import annotations

import json
import sys
from functools import partial

from tests.cluster.api import until
from tests.cluster.clients.objects import IMAGE
from tests.cluster.clients.programs import Program
from tests.cluster.cluster import Cluster
from tests.support.cluster.streams.attach import start

RESUME_AFTER_TWO_SIZES = """
import fcntl, glob, os, signal, sys, termios, time
signal.signal(signal.SIGALRM, signal.default_int_handler)
signal.alarm(60)
try:
    path = next(each for each in glob.glob(f"/proc/{sys.argv[1]}/fd/*") if os.readlink(each).endswith("/ctl"))
    pipe = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    while int.from_bytes(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)), sys.byteorder) < len("1 25 81 1 24 80 "):
        time.sleep(0.01)
finally:
    os.kill(int(sys.argv[1]), signal.SIGCONT)
"""


def test_run_pipes_stdin_and_shows_output(kubectl: Program, cli: Program) -> None:
    words = ("run", "-i", "--rm", "--quiet", "--restart=Never", f"--image={IMAGE}", "upper", "--", "tr", "a-z", "A-Z")
    for program in (kubectl, cli):
        assert program(*words, stdin="many words\n").stdout.startswith("MANY WORDS\n")
        program("wait", "--for=delete", "pod/upper")


def test_leave_stdin_open_detaches_at_end_of_input(kubectl: Program, cli: Program) -> None:
    for program, name in ((kubectl, "first"), (cli, "second")):
        words = ("run", "-i", "--attach", "--leave-stdin-open", "--restart=OnFailure", f"--image={IMAGE}", name)
        program(*words, "--", "sh", "-c", "cat; echo closed", stdin="word\n")
        until("the container has logged its input", partial(kubectl.out, "logs", name), holds=lambda log: log == "word")
        assert kubectl.out("get", "pod", name, "-o", "jsonpath={.status.phase}") == "Running"


def test_run_exits_with_the_container_exit_code(cli: Program) -> None:
    once = ("run", "--rm", "--restart=Never", f"--image={IMAGE}")
    script = "echo first; sleep 1; echo last; exit 3"
    done = cli(*once, "--attach", "--command", "sum", "--", "sh", "-c", script, code=3)
    assert done.stdout == f'first\nlast\npod "sum" deleted from {cli.namespace} namespace\n'
    with cli.at_terminal(*once, "-it", "shell", "--", "sh") as terminal:
        terminal.types_until("echo $((40 + 2)); stty size\r", "42\r\n24 80")  # the size may arrive after the keys
        terminal.type("exit 4\r")
        assert terminal.ends() == 4


def test_stdin_stays_open_between_clients(kubectl: Program, cli: Program) -> None:
    start(kubectl, "p", "while read line; do echo got $line; done; echo over", stdin=True)
    for program, word in ((kubectl, "one"), (cli, "two"), (kubectl, "three")):
        with program.running("attach", "-i", "p") as process:
            assert process.stdin is not None and process.stdout is not None
            process.stdin.write(f"{word}\n")
            process.stdin.flush()
            assert process.stdout.readline() == f"got {word}\n"
    assert kubectl.out("logs", "p") == "got one\ngot two\ngot three"


def test_attach_to_and_detach_from_a_terminal(kubectl: Program, cli: Program) -> None:
    script = 'stty -echo; while read line; do echo "<$line> $(stty size)"; [ $line = end ] && exit; done'
    start(kubectl, "p", script, stdin=True, tty=True)
    with kubectl.at_terminal("attach", "-it", "p") as terminal:
        terminal.shows("command prompt")
        terminal.types_until("word\r", "<word> 24 80")
    with cli.at_terminal("attach", "-it", "p") as terminal:
        terminal.shows("try pressing enter")
        terminal.types_until("more\r", "<more> 24 80")
        terminal.type("end\r")
        assert terminal.ends() == 0


def test_attach_ends_with_the_pod(kubectl: Program) -> None:
    start(kubectl, "p", "trap 'exit 0' TERM; while true; do echo tick; sleep 0.2; done")
    with kubectl.running("attach", "p") as process:
        assert process.stdout is not None
        assert "tick" in process.stdout.readline()
        kubectl("delete", "pod", "p", "--wait=false")
        process.stdout.read()
        assert process.wait(30) == 0


def test_terminal_gets_the_last_size_although_its_monitor_was_busy(cluster: Cluster, kubectl: Program) -> None:
    """kubectl first sends a larger size, to make the program redraw. The stopped conmon reads both sizes together."""
    start(kubectl, "p", "stty -echo; while read line; do stty size; done", stdin=True, tty=True)
    pod = json.loads(kubectl.out("get", "pod", "p", "-o", "json"))
    host = cluster.lab[pod["spec"]["nodeName"]]
    container = pod["status"]["containerStatuses"][0]["containerID"].partition("://")[2]
    monitor = host.run(["podman", "inspect", "--format={{.State.ConmonPid}}", container]).stdout.strip()
    host.run(["kill", "-STOP", monitor])
    resumer = host.popen([sys.executable, "-c", RESUME_AFTER_TWO_SIZES, monitor])
    with kubectl.at_terminal("attach", "-it", "p") as terminal:
        assert resumer.wait(90) == 0
        terminal.types_until("\r", "24 80")
