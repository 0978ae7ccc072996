"""Runs every operation on a volume while pods keep swapping its directories with links to a directory of the node.

The lab and the VM tests share these steps. An operation may fail during the attack, but must never leave the volume.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from orchestr8.api.storage.backup_status import BACKUP_STATUS
from tests.cluster.manifests import pod
from tests.support.volumes.searches import SKIP_EMPTY_SPACE

MARKER = "only-root-may-read-this"
_OUTSIDE = "/run/outside-the-volume"
_NAMES = "first second $(seq 100)"
_SEED = f"""cd /data; mkdir leased swapped; for each in {_NAMES}; do echo own >swapped/$each; done
cp swapped/first swapped/second leased"""
# Where the worker writes or deletes files that no real pod can reach, below a directory of volumes.
_OFFLINE = ("*/incoming-*/swapped", "*/incoming-*/mnt/data/files/swapped", ".restic/trial/files/swapped")
_OFFLINE += ("*/.orchestr8-incoming/swapped", ".trash/*/purging-*/swapped")


@dataclass
class SwapAttack:
    """An attack on the claim ``victim``, whose pods run on ``node``.

    ``cli`` and ``kubectl`` take words, ``on_node`` takes a script, and all three raise ``failure``. ``volumes`` is the
    directory on the node that contains the volume. ``scratch`` is a directory in which ``cli`` can write.
    """

    cli: Callable[..., str]
    kubectl: Callable[..., str]
    on_node: Callable[[str], str]
    wait: Callable[..., object]
    failure: type[BaseException]
    image: str
    node: str
    volumes: str
    local_directory: Path
    scratch: str
    has_leases: bool = True

    def begin(self, claim, *, depth=1):
        """Fill the claim, and back it up while the trial restore is under attack. restic is slow at a great depth."""
        program = self.local_directory / "swapper"
        source = Path(__file__).with_name("swapper.c")
        subprocess.run(["gcc", "-static", "-Os", "-s", "-Wall", "-Werror", "-o", program, source], check=True)
        self.kubectl("create", "configmap", "swapper", f"--from-file={program}")
        self.on_node(f"mkdir -m700 {_OUTSIDE} && cd {_OUTSIDE} && for n in {_NAMES}; do echo {MARKER} >$n; done")
        self._outside = self._describe_outside()
        self._claim = claim
        self._create(claim)
        self._deepest = "/data" + "/d" * depth
        self._run(f"{_SEED}; mkdir -p {self._deepest}")
        self._start_intruder()
        self.cli("volume", "backup", "victim")
        name = self.kubectl("get", "pvc", "victim", "-o", "jsonpath={.spec.volumeName}").strip()
        self.wait("the trial restore has ended", lambda: "verified" in self._backup_status(name))

    def read_live_files(self, *, with_copies=True):
        """Attack everything that reads or changes a volume while its own pod runs."""
        if with_copies:
            self.cli("volume", "backup", "victim", "-o", f"{self.scratch}/quiet.tar")
        self._start_swapper("owner", {"persistentVolumeClaim": {"claimName": "victim"}}, ["/data/swapped"])
        with self._springing_the_lease():
            self._attempt("volume", "backup", "victim")
        if with_copies:
            with self._springing_the_lease():
                is_written = self._attempt("volume", "backup", "victim", "-o", f"{self.scratch}/live.tar")
            if is_written:
                assert self.on_node(f"grep -c {MARKER} {self.scratch}/live.tar || true").strip() == "0"
        self.cli("volume", "list")
        self._mount_with_fs_group_and_sub_path()

    def _mount_with_fs_group_and_sub_path(self):
        """Whether the subPath is a link at that moment is a matter of chance, so the pod may be rejected."""

        def outcome():
            status = self.kubectl("get", "pod", "script", "-o", "jsonpath={.status}")
            return next((each for each in ("Succeeded", "resolves outside its volume") if each in status), "")

        mounts = [{"name": "data", "mountPath": "/data", "subPath": "swapped"}]
        context = {"fsGroup": 4242}
        self._create(self._pod("script", "cat /data/second", _claim_source("victim"), mounts, securityContext=context))
        if self.wait("the pod has run or was rejected", outcome) == "Succeeded":
            assert self.kubectl("logs", "script").strip() == "own"
        self.kubectl("delete", "pod", "script")

    def clone_live_files(self):
        source = {"kind": "PersistentVolumeClaim", "name": "victim"}
        clone = self._claim | {"metadata": {"name": "clone"}, "spec": self._claim["spec"] | {"dataSource": source}}
        self.kubectl("delete", "pod", "intruder")  # it would make even an unconfined copy fail
        with self._springing_the_lease():
            self._create(clone, self._pod("cloned", "cat /data/leased*/second; true", _claim_source("clone")))
        self.kubectl("delete", "pod", "owner")
        assert self._output("cloned") == "own"
        self._start_intruder()

    def replace_files(self, *, with_copies=True):
        """Attack everything that writes or deletes a volume's files."""
        self.kubectl("delete", "pod", "owner", "--ignore-not-found")
        self._attempt("volume", "restore", "victim", "--from", "latest", "--yes")
        if with_copies:
            self._attempt("volume", "restore", "victim", f"{self.scratch}/quiet.tar", "--yes")

    def move(self):
        self._attempt("volume", "move", "victim", "--class", "disk")

    def end(self, *, with_trash=True):
        """Check that nothing outside was read or changed, and that the volume still works."""
        self.kubectl("delete", "pod", "intruder")
        self.cli("volume", "restore", "victim", "--from", "latest", "--yes")
        script = f"cat /data/leased/second /data/swapped*/second 2>/dev/null; ls -d {self._deepest} | wc -l"
        assert set(self._run(script).split()) == {"own", "1"}
        assert self.on_node(f"grep -rlI {' '.join(SKIP_EMPTY_SPACE)} {MARKER} {self.volumes} || true") == ""
        if with_trash:
            self._start_intruder()
            for each in json.loads(self.cli("volume", "list", "--deleted", "-o", "json"))["items"]:
                if each["entry"]["origin"].get("claim") == "victim":
                    self._attempt("volume", "purge", each["entry"]["id"], "--yes")
            self.kubectl("delete", "pod", "intruder")
        assert self._describe_outside() == self._outside
        self.on_node(f"rm -r {_OUTSIDE}")
        self.kubectl("delete", "configmap", "swapper")

    def _describe_outside(self):
        return self.on_node(f"cd {_OUTSIDE} && find . -printf '%p %U %G %m %s %T@\\n' | sort")

    def _backup_status(self, volume):
        annotations = json.loads(self.kubectl("get", "pv", volume, "-o", "json"))["metadata"]["annotations"]
        return json.loads(annotations.get(BACKUP_STATUS, "{}"))

    def _attempt(self, *words):
        try:
            self.cli(*words)
        except self.failure as error:
            assert "was lost" not in str(error), "the worker has crashed, or the user is not told the reason"
            return False
        return True

    @contextlib.contextmanager
    def _springing_the_lease(self):
        """Prove that a program opened a leased file during the block, and so met the swap at its worst moment."""

        def events():
            return self.kubectl("logs", "owner").replace("started", "").split()

        if self.has_leases:
            self.wait("the lease is armed", lambda: events()[-1:] == ["armed"])
        before = events().count("sprung")
        yield
        if self.has_leases:
            self.wait("the lease has sprung", lambda: events().count("sprung") > before)

    def _start_intruder(self):
        patterns = [f"/data/{each}" for each in _OFFLINE]
        self._start_swapper("intruder", {"hostPath": {"path": self.volumes}}, patterns, "HostToContainer")

    def _start_swapper(self, name, source, patterns, propagation="None"):
        mounts = [{"name": "data", "mountPath": "/data", "mountPropagation": propagation}]
        manifest = self._pod(name, "", source, [*mounts, {"name": "program", "mountPath": "/program"}])
        manifest["spec"]["containers"][0]["command"] = ["/program/swapper", _OUTSIDE, *patterns]
        manifest["spec"]["volumes"].append({"name": "program", "configMap": {"name": "swapper", "defaultMode": 0o755}})
        self._create(manifest)
        self._wait_for_phase(name, "Running")
        self.wait(f"{name} is swapping", lambda: "started" in self.kubectl("logs", name))

    def _pod(self, name, script, source, mounts=({"name": "data", "mountPath": "/data"},), **spec):
        main = {"name": "main", "image": self.image, "command": ["sh", "-c", script], "volumeMounts": list(mounts)}
        spec |= {"nodeSelector": {"kubernetes.io/hostname": self.node}, "restartPolicy": "Never"}
        return pod(name, main, volumes=[{"name": "data", **source}], **spec)

    def _run(self, script):
        self._create(self._pod("script", script, _claim_source("victim")))
        return self._output("script")

    def _output(self, name):
        self._wait_for_phase(name, "Succeeded")
        output = self.kubectl("logs", name).strip()
        self.kubectl("delete", "pod", name)
        return output

    def _wait_for_phase(self, name, phase):
        query = ("get", "pod", name, "-o", "jsonpath={.status.phase}")
        self.wait(f"pod {name} is {phase}", lambda: self.kubectl(*query).strip() == phase)

    def _create(self, *objects):
        file = self.local_directory / "objects.json"
        file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
        self.kubectl("create", "--validate=false", "-f", str(file))


def _claim_source(name):
    return {"persistentVolumeClaim": {"claimName": name}}
