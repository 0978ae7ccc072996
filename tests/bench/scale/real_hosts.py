"""Three masters and many workers, each a booted Debian system with the binary, systemd and Podman.

Every step fails if a healthy node is reported down, or if a pod on one is replaced or restarted.
"""

from __future__ import annotations

import json
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from orchestr8.release import file
from orchestr8.release.versions import DIRECTORY, Versions
from tests.bench import machine
from tests.bench.figures import Figure
from tests.bench.objects import PODS
from tests.bench.scale import network_checks
from tests.bench.scale.simulated import readiness
from tests.cluster.api import NODES, Api, is_live, is_ready, until
from tests.cluster.dashboard.browser import Tab, chromium, new_profile
from tests.cluster.dashboard.people import login_link
from tests.cluster.images import archives
from tests.cluster.lab import images
from tests.cluster.lab.inside import Inside, entered
from tests.install import debian, dist
from tests.install.looks import allow_plain_text
from tests.install.machine import machines

_MASTERS = ("m1", "m2", "m3")
_AT_ONCE = 3  # installations, on two cores
_IDLE_SECONDS = 30
_WATCHED_SECONDS = 15  # after a fault, for a late verdict on a healthy node
_LONGEST_SECONDS = 1_800
_COMMANDS = ("status", "doctor --all", "top nodes", "top pods", "get pods -o wide")
_PAGES = ("problems", "nodes", "workloads")


@contextmanager
def booted(workers, screens):
    """Boot the hosts. The output of the commands and screenshots of the dashboard are saved in ``screens``."""
    names = [*_MASTERS, *(f"w{number + 1:02}" for number in range(workers))]
    addresses = {name: f"10.77.0.{number}" for number, name in enumerate(names, start=11)}
    screens.mkdir(parents=True, exist_ok=True)
    with machines(debian.root(debian.RELEASES[-1]), addresses) as hosts, Inside(hosts["m1"].lab.segment) as inside:
        yield RealHosts(hosts, inside, screens)


class RealHosts:
    def __init__(self, hosts, inside, screens):
        self._hosts, self._inside, self._screens = hosts, inside, screens
        self._m1 = hosts["m1"]
        self._workers = [name for name in hosts if name not in _MASTERS]
        self._fifth = -(-len(self._workers) // 5)  # ten of 47

    def steps(self):
        faults = [self.upgrade, self.drain, self.cut_power, self.restart_masters]
        return [self.install, self.start_pods, self.check_network, self.idle, self.look, *faults, self.check_network]

    def install(self):
        command, m1 = f"{DIRECTORY}/{dist.version()}/bin/orchestr8", self._m1
        with tempfile.TemporaryDirectory() as directory:  # unpack the binary once instead of on each host
            unpacked = Versions(Path(directory, "orchestr8"))
            unpacked.place(file.load(dist.built(), [dist.key().public_key()]))
            _each(lambda host: host.put(unpacked.directory, str(DIRECTORY)), self._hosts.values())

        def join(name):
            role, flags = ("master", ["--master"]) if name in _MASTERS else ("worker", [])
            token = m1.text("orchestr8", "token", "create", "--quiet", f"--role={role}")
            self._hosts[name].run(command, "join", *flags, f"{m1.address}:7443", input=token)

        started = time.monotonic()
        m1.run(command, "master", "init", "--no-tokens", f"--address={m1.address}")
        allow_plain_text(m1).wait()
        for name in _MASTERS[1:]:
            join(name)
        _each(join, self._workers)
        kubeconfig = m1.lab.directory / "admin.kubeconfig"
        kubeconfig.write_text(m1.text("orchestr8", "kubeconfig"))
        self._api = Api(self._inside, kubeconfig)
        self._wait_for_nodes()
        return [Figure("installation to all nodes ready", "s", [time.monotonic() - started])]

    def start_pods(self):
        path = self._m1.lab.directory / "image.tar"
        archives.oci(path, images.busybox(), network_checks.IMAGE)
        self._m1.put(path, "/root/image.tar")
        with self._undisturbed("image loaded and two pods a node ready") as figures:
            self._cli("image load /root/image.tar")
            manifests = {"apiVersion": "v1", "kind": "List", "items": network_checks.objects(self._workers)}
            self._m1.run("orchestr8", "apply", "-f", "-", input=json.dumps(manifests))
            network_checks.label_with_nodes(self._api, self._wait_for_pods("probe"))
            self._wait_for_pods("web")
        return figures

    def check_network(self):
        with self._undisturbed("check of every pair's network, Services, DNS and policies") as figures:
            faults = network_checks.find_faults(self._workers, self._wait_for_pods("probe"), self._run_in_pod)
            assert not faults, f"{len(faults)} requests had a wrong result: {faults[:10]}"
        return figures

    def idle(self):
        hosts = self._m1.lab.hosts
        before = list(map(machine.host_cpu_seconds, hosts))
        time.sleep(_IDLE_SECONDS)
        used = [
            100 * (machine.host_cpu_seconds(host) - at) / _IDLE_SECONDS for host, at in zip(hosts, before, strict=True)
        ]
        return [
            Figure("CPU of an idle master's host", "%", used[:3]),
            Figure("CPU of an idle worker's host", "%", used[3:]),
        ]

    def look(self, situation="healthy"):
        figures = []
        for command in _COMMANDS:
            started = time.monotonic()
            done = self._m1.run("orchestr8", *command.split(), check=False)
            seconds, text = time.monotonic() - started, done.stdout + done.stderr
            (self._screens / f"{situation} {command}.txt").write_text(text)
            assert done.returncode in (0, 1, 11) and done.stdout, text
            figures.append(Figure(f"`{command}`, {situation}", "s", [seconds], details={"lines": text.count("\n")}))
        with chromium(entered(self._m1.lab.segment), whole=False) as browser:
            for page in _PAGES:
                link, profile = login_link(self._api, f"https://{self._m1.address}:6443", page), new_profile(browser)
                started = time.monotonic()
                tab = Tab(profile, link)
                tab.wait_drawn()
                figures.append(Figure(f"dashboard's {page} page, {situation}", "s", [time.monotonic() - started]))
                tab.page.screenshot(path=self._screens / f"{situation} {page}.png", full_page=True)
                profile.close()
        return figures

    def upgrade(self):
        self._m1.put(dist.variant(), "/root/later")
        with self._undisturbed("upgrade of all hosts") as figures:
            self._cli("upgrade /root/later")
        versions = {node["status"]["nodeInfo"]["kubeletVersion"].removeprefix("v") for node in self._api.items(NODES)}
        assert versions == {dist.later()}, versions
        return figures

    def drain(self):
        names = self._workers[: self._fifth]
        with self._undisturbed(f"drain of {len(names)} nodes", drained=names) as figures:
            self._cli(f"drain --ignore-daemonsets {' '.join(names)}")
            self._wait_for_pods("web", avoiding=names)
        self._cli(f"uncordon {' '.join(names)}")
        return figures

    def cut_power(self):
        names = self._workers[-self._fifth :]
        with self._undisturbed(f"power cut of {len(names)} nodes to their pods replaced", lost=names) as figures:
            _each(lambda name: self._hosts[name].power_off(), names, len(names))
            self._wait_for_pods("web", avoiding=names)
        figures += self.look(f"{len(names)} nodes down")
        with self._undisturbed(f"power back to {len(names)} nodes and their pods ready", lost=names) as returned:
            _each(lambda name: self._hosts[name].boot(), names, len(names))
            self._wait_for_nodes()
            self._wait_for_pods("probe")
        return figures + returned

    def restart_masters(self):
        with self._undisturbed("restart of all masters to usage from every node") as figures:
            _each(lambda name: self._hosts[name].run("systemctl", "restart", "orchestr8-master"), _MASTERS)
            self._wait("every node has reported", lambda: self._api.items("/apis/metrics.k8s.io/v1beta1/nodes"))
        return figures

    @contextmanager
    def _undisturbed(self, name, lost=(), drained=()):
        """Time the block, and check the nodes and pods that it must not affect. Yield a list that gets the figure."""
        figures = []
        nodes, containers = readiness(self._api.items(NODES)), self._containers()
        started = time.monotonic()
        yield figures
        figures.append(Figure(name, "s", [time.monotonic() - started]))
        time.sleep(_WATCHED_SECONDS)
        changed = {node for node, _ in nodes.items() - readiness(self._api.items(NODES)).items()}
        assert changed == set(lost), f"{name}: the readiness of {sorted(changed)} has changed"
        replaced = [each for each in containers - self._containers() if each[0] not in (*lost, *drained)]
        assert not replaced, f"{name}: containers on healthy nodes were replaced: {replaced}"

    def _containers(self):
        return {
            (pod["spec"]["nodeName"], pod["metadata"]["name"], each["containerID"])
            for pod in self._api.items(PODS)
            if is_live(pod) and is_ready(pod)
            for each in pod["status"]["containerStatuses"]
        }

    def _cli(self, line):
        self._m1.run("orchestr8", *line.split(), timeout_seconds=_LONGEST_SECONDS)

    def _run_in_pod(self, name, script):
        return self._m1.text("orchestr8", "exec", name, "--", "sh", "-c", script)

    def _wait_for_nodes(self):
        self._wait("all nodes are ready", lambda: list(filter(is_ready, self._api.items(NODES))))

    def _wait_for_pods(self, app, avoiding=()):
        def ready():
            pods = self._api.items(f"{PODS}?labelSelector=app%3D{app}")
            return [
                each for each in pods if is_live(each) and is_ready(each) and each["spec"]["nodeName"] not in avoiding
            ]

        return self._wait(f"the pods of {app} are ready", ready)

    def _wait(self, what, poll):
        """Wait until ``poll`` returns one item for each worker."""
        return until(what, poll, holds=lambda items: len(items) == len(self._workers), seconds=400, step=1)


def _each(function, items, at_once=_AT_ONCE):
    with ThreadPoolExecutor(at_once) as pool:
        return list(pool.map(function, items))
