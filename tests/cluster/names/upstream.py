"""An upstream DNS server for a lab host, which serves ``www.example.com`` over UDP and TCP.

``upstream.py ADDRESS IP`` responds with IP, and prints the name and type of each query.
"""

from __future__ import annotations

import socketserver
import struct
import sys
import threading

import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset


def answer(wire: bytes) -> bytes:
    query = dns.message.from_wire(wire)
    question = query.question[0]
    print(question.name.to_text(omit_final_dot=True), dns.rdatatype.to_text(question.rdtype), flush=True)
    reply = dns.message.make_response(query)
    if question.name.to_text() != "www.example.com.":
        reply.set_rcode(dns.rcode.NXDOMAIN)
    elif question.rdtype == 1:
        reply.answer.append(dns.rrset.from_text(question.name, 60, "IN", "A", sys.argv[2]))
    return reply.to_wire()


class Udp(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        wire, sock = self.request
        sock.sendto(answer(wire), self.client_address)


class Tcp(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        (length,) = struct.unpack("!H", self.rfile.read(2))
        wire = answer(self.rfile.read(length))
        self.wfile.write(struct.pack("!H", len(wire)) + wire)


if __name__ == "__main__":
    udp, tcp = socketserver.UDPServer((sys.argv[1], 53), Udp), socketserver.ThreadingTCPServer((sys.argv[1], 53), Tcp)
    threading.Thread(target=tcp.serve_forever, daemon=True).start()
    print("listening", flush=True)
    udp.serve_forever()
