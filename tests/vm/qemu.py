"""Virtual machines in qemu, attached to a bridge in a network namespace that has no uplink."""

from __future__ import annotations

import contextlib
import functools
import os
import platform
import signal
import subprocess
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TypeVar

from bundle.build_support import run
from tests.support.isolation import isolate
from tests.vm.images import Image

T = TypeVar("T")

GATEWAY = "192.0.2.1"
# Emulation is twenty to fifty times slower than hardware, so timeouts only catch hangs.
TIMEOUT_SECONDS = 900

_POLL_SECONDS = 2.0
_KVM_PROBE_SECONDS = 10
# Emulated vector instructions are slower than the scalar code that libraries fall back to.
_MACHINES = {
    "x86_64": ("q35", "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt,+cx16", "console=ttyS0 tsc=reliable no_timer_check"),
    "aarch64": ("virt", "cortex-a72", "console=ttyAMA0"),
}
# norandmaps: with randomised addresses, qemu translates every shared library again for each process.
_KERNEL_OPTIONS = "quiet mitigations=off norandmaps cryptomgr.notests systemd.ssh_auto=no systemd.firstboot=0"
# Each switch between processes empties qemu's caches. Long time slices make a busy emulated VM twice as fast.
_LONG_TIME_SLICES = (
    'init=/bin/sh -- -c "mount -t debugfs debugfs /mnt; cd /mnt/sched;'
    " for file in base_slice_ns latency_ns min_granularity_ns wakeup_granularity_ns;"
    ' do test -e $file && echo 40000000 >$file; done; cd /; umount /mnt; exec /sbin/init"'
)
# Without ssse3, the kernel uses its scalar code for WireGuard's cipher. With cx16, a guest of qemu 7.2 panicked with
# corrupt CPU flags in the slab allocator's cmpxchg16b loop.
_WHEN_EMULATED = f"clearcpuid=ssse3,cx16 {_LONG_TIME_SLICES}"
# Another architecture is slower still, and a master that is merely busy misses its watchdog.
_WHEN_FOREIGN = "systemd.service_watchdogs=no"
_SSH_OPTIONS = (
    *("BatchMode=yes", "StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null", "LogLevel=error"),
    *("ConnectTimeout=60", "ServerAliveInterval=20", "ServerAliveCountMax=15", "ControlMaster=no"),
)


def until(what: str, check: Callable[[], T], seconds: float = TIMEOUT_SECONDS) -> T:
    """Poll until ``check`` returns a true value, and return that value."""
    deadline = time.monotonic() + seconds
    while not (result := check()):
        assert time.monotonic() < deadline, f"timed out after {seconds} s waiting until {what}"
        time.sleep(_POLL_SECONDS)
    return result


class Network:
    """A network namespace with a bridge for the VMs, and a directory for their disks."""

    def __init__(self, name: str, directory: Path, mtu: int = 1500) -> None:
        self.name = name
        self.mtu = mtu
        self.directory = directory

    def command(self, *argv: str | Path) -> list[str]:
        return ["ip", "netns", "exec", self.name, *map(str, argv)]

    def run(self, *argv: str | Path, check: bool = True, input: str = "") -> subprocess.CompletedProcess[str]:
        """Run a program of this machine inside the namespace."""
        done = subprocess.run(
            self.command(*argv), input=input, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False
        )
        assert not check or done.returncode == 0, (
            f"{argv[-6:]} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        )
        return done


@contextlib.contextmanager
def network() -> Iterator[Network]:
    isolate()
    name = f"o8vm-{uuid.uuid4().hex[:8]}"
    with tempfile.TemporaryDirectory(prefix=f"{name}-", dir="/var/tmp") as directory:  # /tmp may be in memory
        run("ip", "netns", "add", name)
        try:
            net = Network(name, Path(directory))
            setup = f"link set lo up\nlink add br0 up type bridge\naddress add {GATEWAY}/24 dev br0\n"
            net.run("ip", "-batch", "-", input=setup)
            yield net
        finally:
            run("ip", "netns", "delete", name)


@contextlib.contextmanager
def booted(net: Network, image: Image, number: int = 1) -> Iterator[Vm]:
    """Boot VM 1, 2 or 3 of a network with a new disk, and power it off at the end."""
    with created(net, image, number) as vm:
        vm.power_on()
        yield vm


@contextlib.contextmanager
def created(net: Network, image: Image, number: int) -> Iterator[Vm]:
    """Create a VM that is still off, and power it off at the end."""
    vm = Vm(net, image, number)
    run("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", image.directory / "disk", vm.disk)
    tap = f"tuntap add {vm.name} mode tap\nlink set {vm.name} mtu {net.mtu} master br0 up\n"
    net.run("ip", "-batch", "-", input=tap)
    try:
        yield vm
    finally:
        vm.power_off()


def power_on(*vms: Vm) -> None:
    """Boot several VMs at the same time."""
    for vm in vms:
        vm.start()
    for vm in vms:
        vm.connect()


class Vm:
    """A virtual machine, on which commands run as root over ssh."""

    def __init__(self, net: Network, image: Image, number: int) -> None:
        self.network = net
        self.name = f"vm{number}"
        self.address = f"192.0.2.1{number}"
        self.disk = net.directory / f"{self.name}.qcow2"
        self.is_paused = False
        self.kernel_options = image.kernel_options  # for the next boot
        self._console = net.directory / f"{self.name}.console"
        self._ssh_socket = net.directory / f"{self.name}.ssh"
        self._image = image
        self._number = number
        self._qemu: subprocess.Popen[bytes] | None = None
        self._ssh_master: subprocess.Popen[bytes] | None = None

    @property
    def is_emulated(self) -> bool:
        return not _kvm_works(self._image)

    def attempt(self, line: str, input: str = "") -> subprocess.CompletedProcess[str]:
        """Run a shell command, and return its result even if it fails."""
        return self.network.run(*self._ssh(), line, check=False, input=input)

    def run(self, line: str, input: str = "") -> str:
        """Run a shell command that must succeed, and return its standard output."""
        return self.network.run(*self._ssh(), line, input=input).stdout.strip()

    def copy(self, source: Path, target: str) -> None:
        """Copy a file with its mode to the VM. HTTP takes a fraction of the time of ssh under emulation."""
        server = ["busybox", "httpd", "-f", "-p", f"{GATEWAY}:800{self._number}", "-h", source.parent]
        download = f"curl -fsS --retry 5 --retry-connrefused -o {target} {GATEWAY}:800{self._number}/{source.name}"
        with subprocess.Popen(self.network.command(*server)) as process:
            try:
                self.run(f"{download} && chmod {source.stat().st_mode & 0o777:o} {target}")
            finally:
                process.kill()

    def power_on(self) -> None:
        """Start the VM, and wait until it accepts ssh connections."""
        power_on(self)

    def start(self) -> None:
        """Start qemu. Call this from the main thread, because qemu is killed when the calling thread exits."""
        mac = f"52:54:00:00:00:0{self._number}"
        kvm = _kvm_works(self._image)
        options = f"root=/dev/nvme0n1 rootwait rw panic=-1 systemd.hostname={self.name} {self.kernel_options}"
        if self._image.architecture != platform.machine():
            options += f" {_WHEN_FOREIGN}"
        command = _qemu(self._image, kvm=kvm, kernel_options=options if kvm else f"{options} {_WHEN_EMULATED}")
        command += ["-chardev", f"file,id=console,path={self._console},append=on", "-serial", "chardev:console"]
        # cache=unsafe only ignores flushes to this machine's disk. A power cut still loses the guest's page cache.
        command += ["-drive", f"id=disk,file={self.disk},if=none,cache=unsafe", "-device", "nvme,drive=disk,serial=1"]
        command += ["-netdev", f"tap,id=net,ifname={self.name},script=no,downscript=no"]
        command += ["-device", f"virtio-net-pci,netdev=net,mac={mac},host_mtu={self.network.mtu},romfile="]
        command += ["-device", "virtio-rng-pci"]
        # The kernel kills qemu if the test process dies before its cleanup.
        guarded = self.network.command("setpriv", "--pdeathsig=KILL", *command)
        self._qemu = subprocess.Popen(guarded, stdin=subprocess.DEVNULL)

    @contextlib.contextmanager
    def container(self, number: int) -> Iterator[Vm]:
        """Connect to a system container in this VM, which has the name and address of VM ``number``."""
        guest = Vm(self.network, self._image, number)
        guest._qemu, guest._console = self._qemu, self._console
        try:
            guest.connect()
            yield guest
        finally:
            _kill(guest._ssh_master)

    @property
    def is_on(self) -> bool:
        return self._qemu is not None and self._qemu.poll() is None

    def pause(self) -> None:
        """Freeze the whole VM, as a hypervisor does."""
        assert self._qemu is not None
        self._qemu.send_signal(signal.SIGSTOP)
        self.is_paused = True

    def resume(self) -> None:
        assert self._qemu is not None
        self._qemu.send_signal(signal.SIGCONT)
        self.is_paused = False
        self.connect()

    def power_off(self) -> None:
        """Cut the power."""
        _kill(self._qemu)
        _kill(self._ssh_master)
        self.is_paused = False

    def reboot(self) -> None:
        """Shut down cleanly with `systemctl reboot`, and boot again."""
        assert self._qemu is not None
        self.attempt("systemctl reboot")  # the connection may close before the exit code arrives
        self._qemu.wait(TIMEOUT_SECONDS)
        self.power_off()
        self.power_on()

    def diagnostics(self) -> str:
        """Return the end of the console's output, of orchestr8's journal, and of the kernel's log."""
        journal = self.attempt("journalctl --no-pager --lines=40 --unit='orchestr8-*'; dmesg | tail").stdout
        return f"{self._console.read_text(errors='replace')[-2000:]}\n{journal}"

    def connect(self) -> None:
        """Open the connection that all commands share, because a login takes seconds under emulation."""
        _kill(self._ssh_master)
        self._ssh_socket.unlink(missing_ok=True)

        def is_connected() -> bool:
            assert self._qemu is not None
            assert self._qemu.poll() is None, f"qemu exited:\n{self._console.read_text(errors='replace')[-3000:]}"
            if self._ssh_master is None or self._ssh_master.poll() is not None:
                command = self.network.command(*self._ssh("-N", "-oControlMaster=yes"))
                self._ssh_master = subprocess.Popen(command, stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            return self._ssh_socket.exists()

        until(f"{self.name} accepts ssh connections", is_connected)

    def _ssh(self, *first: str) -> list[str]:
        options = [f"-o{option}" for option in (*_SSH_OPTIONS, f"ControlPath={self._ssh_socket}")]
        return ["ssh", *first, "-F", "none", "-i", str(self._image.directory / "key"), *options, f"root@{self.address}"]


def _qemu(image: Image, *, kvm: bool, kernel_options: str) -> list[str]:
    machine, cpu, console = _MACHINES[image.architecture]
    accelerator: Sequence[str] = ("kvm", "-cpu", "host") if kvm else ("tcg,tb-size=1024", "-cpu", cpu)
    return [
        *(f"qemu-system-{image.architecture}", "-M", machine, "-accel", *accelerator, "-m", "2048", "-nodefaults"),
        *("-display", "none", "-no-reboot", "-kernel", str(image.directory / "kernel")),
        *("-append", f"{_KERNEL_OPTIONS} {console} {kernel_options}"),
    ]


@functools.cache
def _kvm_works(image: Image) -> bool:
    """Probe KVM by booting the kernel until it panics. On nested hosts, /dev/kvm may exist but not work."""
    if image.architecture != platform.machine() or not os.access("/dev/kvm", os.W_OK):
        return False
    command = [*_qemu(image, kvm=True, kernel_options="panic=-1"), "-serial", "stdio"]
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=_KVM_PROBE_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        return False
    return b"Unable to mount root fs" in done.stdout


def _kill(process: subprocess.Popen[bytes] | None) -> None:
    if process is not None:
        process.kill()
        process.wait()
