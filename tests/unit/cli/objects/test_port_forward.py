"""Tests of `port-forward` over a real WebSocket, against a stub server."""

import select
import socket

import pytest

from orchestr8.cli.objects.containers.port_forward import _relay
from orchestr8.cli.transport.http import ApiClient
from orchestr8.cli.transport.websocket import Channels
from orchestr8.client.access import load
from orchestr8.errors import Unavailable
from tests.support.cli.exec import PODS


def test_the_response_survives_data_that_is_sent_after_the_server_has_closed(cli, api):
    def respond_and_disconnect(received):
        yield from (b"\x00\x50\x00", b"\x01\x50\x00", b"\x00response")  # each channel starts with the port number
        raise ConnectionResetError

    api.shell = respond_and_disconnect
    client, accepted = socket.socketpair()
    with client:
        channels = Channels(ApiClient(load([cli.kubeconfig])), f"{PODS}/web-1/portforward?ports=80")
        poller = select.poll()
        poller.register(channels, select.POLLRDHUP)
        assert poller.poll(60_000)
        client.sendall(b"late")
        client.shutdown(socket.SHUT_WR)
        with accepted, pytest.raises(Unavailable):
            _relay(accepted, channels)
        assert client.recv(100) == b"response"
