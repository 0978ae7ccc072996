"""Access from this machine to the cluster that ``--keep`` leaves running."""

from __future__ import annotations

import socket
import sys
from pathlib import Path

import yaml

from tests.cluster.cluster import API_PORT, Cluster

_FORWARD = Path(__file__).resolve().parent / "forward.py"
ROOT = _FORWARD.parents[2]


def listen() -> socket.socket:
    """Open the port for the user's kubectl. Call this before the lab takes the process off the user's network."""
    return socket.create_server(("127.0.0.1", 0))


def explain(cluster: Cluster, listener: socket.socket) -> None:
    """Start the port forwarder, write a kubeconfig for it, and print usage instructions."""
    master = cluster.masters[0]
    with listener:
        port = listener.getsockname()[1]
        program = [sys.executable, str(_FORWARD), str(listener.fileno()), master.ip, str(API_PORT)]
        cluster.lab.popen_outside(program, pass_fds=[listener.fileno()])
    kubeconfig = cluster.lab.directory / "kubeconfig"
    kubeconfig.write_text(_through(cluster.kubeconfig.read_text(), port, master.name))
    kubeconfig.chmod(0o600)
    bin_directory = Path(sys.executable).parent
    enter = f"{sys.executable} -m tests.cluster.lab enter {cluster.lab.id}"
    print(
        f"\nThe cluster is still running. To use it from this machine:\n\n"
        f"    export KUBECONFIG={kubeconfig}\n"
        f"    {bin_directory}/kubectl get pods -o wide\n\n"
        f"To run a command on one of its hosts (from {ROOT}):\n\n"
        f"    {enter} {cluster.workers[0].name} podman ps\n"
        f"    {enter} {master.name} env KUBECONFIG={cluster.kubeconfig} {bin_directory}/orchestr8 status\n\n"
        f"Run `make demo-down` to remove the cluster."
    )


def _through(text: str, port: int, master: str) -> str:
    """Point the kubeconfig at the forwarded port, keeping its credentials and verifying the master's certificate."""
    document = yaml.safe_load(text)
    for entry in document["clusters"]:
        entry["cluster"] = {
            "server": f"https://127.0.0.1:{port}",
            "tls-server-name": master,
            "certificate-authority-data": entry["cluster"]["certificate-authority-data"],
        }
    return str(yaml.safe_dump(document))
