"""The `port-forward` command. Each forwarded connection uses its own WebSocket."""

from __future__ import annotations

import select
import socket
import threading
from collections.abc import Callable, Sequence

import click

from orchestr8.cli.objects.workloads.pods import Pod, find_pod, port_number, with_pod_timeout_option
from orchestr8.cli.options.cluster import with_cluster
from orchestr8.cli.options.completion import complete_names
from orchestr8.cli.transport.cluster import Cluster, ResourceRef
from orchestr8.cli.transport.http import ApiClient
from orchestr8.cli.transport.websocket import Channels
from orchestr8.client.resources import with_query
from orchestr8.errors import BadRequest, Orchestr8Error, Unavailable

_DATA, _ERROR = 0, 1
_MAX_CONNECTIONS = 64
_READ_BYTES = 32 * 1024
_OpenApi = Callable[[int], tuple[ApiClient, str]]


@click.command(
    "port-forward",
    epilog="""\b
Examples:
  orchestr8 port-forward web-7d9f 8080:80   # Forward localhost:8080 to port 80 of the pod
  orchestr8 port-forward svc/web 8080:http  # Use a pod of a Service, and a named port
  orchestr8 port-forward deploy/web :80     # Use any free local port
""",
)
@click.argument("what", metavar="POD | KIND/NAME", shell_complete=complete_names("pods"))
@click.argument("ports", nargs=-1, required=True, metavar="[LOCAL:]PORT...")
@click.option(
    "--address", default="127.0.0.1", metavar="ADDRESS", help="Local address to listen on; default: 127.0.0.1."
)
@with_pod_timeout_option
@with_cluster
def port_forward(cluster: Cluster, what: str, ports: tuple[str, ...], address: str, pod_timeout: str) -> None:
    """Forward local ports to a pod until you press Ctrl-C."""
    pod, named = find_pod(cluster, what, pod_timeout)
    pairs = [_parse_ports(pod, named, text) for text in ports]
    name = pod["metadata"]["name"]
    path = cluster.path(ResourceRef(cluster.find("pods"), name), "portforward")
    listeners: dict[socket.socket, int] = {}
    try:
        for local, remote in pairs:
            listener = _listen(address, local)
            listeners[listener] = remote
            host, port = listener.getsockname()[:2]
            printed_host = f"[{host}]" if ":" in host else host
            click.echo(f"Forwarding from {printed_host}:{port} -> {remote}")
        _serve(listeners, lambda remote: (cluster.new_api_client(), with_query(path, {"ports": remote})))
    finally:
        for listener in listeners:
            listener.close()


def _parse_ports(pod: Pod, named: Pod, text: str) -> tuple[int, int]:
    """Return the local port and the pod's port. For a Service, the given remote port is a Service port."""
    local, colon, remote = text.rpartition(":")
    local_port = local if colon else remote
    if local_port and not (local_port.isdecimal() and int(local_port) < 65536) and colon:
        raise BadRequest(f"{text}: expected [LOCAL:]PORT, such as 8080:80")
    if named.get("kind") == "Service":
        spec = named["spec"]
        for service_port in spec.get("ports") or ():
            if remote in (str(service_port["port"]), service_port.get("name")):
                remote = str(service_port.get("targetPort", service_port["port"]))
                local_port = local_port if colon else str(service_port["port"])
                break
        else:
            raise BadRequest(f"service {named['metadata']['name']} has no port {remote}")
    number = port_number(pod, remote)
    if not 0 < number < 65536:
        raise BadRequest(f"{text}: the port must be between 1 and 65535")
    if not local_port and colon:
        return 0, number
    return (int(local_port) if local_port.isdecimal() else number), number


def _listen(address: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        return socket.create_server((address, port), family=family)
    except OSError as error:
        raise BadRequest(f"cannot listen on {address}:{port}: {error.strerror}") from error


def _serve(listeners: dict[socket.socket, int], open_api: _OpenApi) -> None:
    """Accept connections until interrupted. Connections beyond the limit wait for a free slot."""
    slots = threading.Semaphore(_MAX_CONNECTIONS)
    while True:
        ready, _, _ = select.select(list(listeners), [], [])
        for listener in ready:
            slots.acquire()
            client, _ = listener.accept()
            threading.Thread(target=_connect, args=(client, listeners[listener], open_api, slots), daemon=True).start()


def _connect(client: socket.socket, remote: int, open_api: _OpenApi, slots: threading.Semaphore) -> None:
    try:
        with client:
            api, path = open_api(remote)
            _relay(client, Channels(api, path))
    except Orchestr8Error as error:
        click.echo(f"port {remote}: {error.message}", err=True)
    finally:
        slots.release()


def _relay(client: socket.socket, channels: Channels) -> None:
    """Relay data until either side closes. The first message on each channel only repeats the port number."""
    opened: set[int] = set()
    reading: Sequence[Channels | socket.socket] = [channels, client]
    with channels:
        while channels.open:
            ready, _, _ = select.select(reading, [], [], 0 if channels.waiting else None)
            if client in ready:
                try:
                    data = client.recv(_READ_BYTES)
                except OSError:
                    return
                if not _send(channels, data):
                    reading = [channels]
            if channels in ready or channels.waiting:
                for channel, data in channels.received():
                    if channel not in opened:
                        opened.add(channel)
                    elif channel == _ERROR:
                        click.echo(data.decode(errors="replace"), err=True)
                    elif channel == _DATA:
                        try:
                            client.sendall(data)
                        except OSError:
                            return


def _send(channels: Channels, data: bytes) -> bool:
    """Send the client's data, or its EOF if ``data`` is empty. Return whether more can be sent."""
    try:
        if data:
            channels.send(_DATA, data)
        else:
            channels.close_channel(_DATA)
    except Unavailable:
        return False  # the pod may have closed the connection with its response still unread
    return bool(data)
