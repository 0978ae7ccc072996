"""Render HAProxy's ``crt-list``, which selects a port's certificate by server name. Pure.

Names come from the listeners. A name from a certificate is used only if its listener serves that name, so a certificate
is never presented for another owner's host.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from orchestr8.master.ingress.proxy import quoting
from orchestr8.master.ingress.proxy.files import Files
from orchestr8.master.ingress.routes import order
from orchestr8.master.ingress.routes.model import Certificate, HostPattern, Listener
from orchestr8.pki.user_certificates import host_names

_NAMES_PER_LINE = 200  # a line is limited to 64 KiB
_NO_HANDSHAKE = "ssl-max-ver TLSv1.2 ciphers PSK-AES128-GCM-SHA256"  # requires a pre-shared key, and none is configured
_NO_NAME = "default.invalid"  # a line without names would apply to every name in its certificate


def bind_options(sites: Sequence[order.Site], listeners: dict[HostPattern, Listener], files: Files) -> str:
    """Return the options of the ``bind`` that terminates TLS, or "" if no listener has a certificate."""
    presented: dict[tuple[Certificate, str], list[str]] = defaultdict(list)
    default = listeners.get(HostPattern())
    if default is not None and default.certificates:  # the first line is the default for unmatched names
        presented[default.certificates[0], _options(default, files)].append(_NO_NAME)
    has_default = bool(presented)
    without_certificate = [site.host.name for site in sites if site.host.name and not site.listener.certificates]
    for name, listener in _names(sites, listeners).items():
        for certificate in matching_certificates(name, listener.certificates) or listener.certificates[:1]:
            presented[certificate, _options(listener, files)].append(name)
    if not presented:
        return ""
    presented[next(iter(presented))[0], _NO_HANDSHAKE] += without_certificate
    lines = [
        f"{files.certificate(certificate)} [{options}] {' '.join(names[start : start + _NAMES_PER_LINE])}"
        for (certificate, options), names in presented.items()
        for start in range(0, len(names), _NAMES_PER_LINE)
    ]
    return f"ssl crt-list {files.file('list', lines)}{'' if has_default else ' strict-sni'}"


def matching_certificates(name: str, certificates: Sequence[Certificate]) -> list[Certificate]:
    """Return the certificates that are valid for ``name``: exact matches, or else wildcard matches."""
    for pattern in (name, f"*.{name.partition('.')[2]}"):
        if found := [each for each in certificates if pattern in host_names(each.chain)]:
            return found
    return []


def _names(sites: Sequence[order.Site], listeners: dict[HostPattern, Listener]) -> dict[str, Listener]:
    names = {}
    for listener in listeners.values():
        for host in _hosts_in_certificates(listener):
            if order.listener_for(host, listeners) is listener:
                names[host.name] = listener
    for site in sorted(sites, key=lambda site: site.host.one_label):
        if site.host.name and site.listener.certificates:
            names[site.host.name] = site.listener
    return names


def _hosts_in_certificates(listener: Listener) -> Iterator[HostPattern]:
    for certificate in listener.certificates if listener.host.name[:1] in ("", "*") else ():
        for name in filter(quoting.is_host, host_names(certificate.chain)):
            yield HostPattern(name, one_label=name.startswith("*"))


def _options(listener: Listener, files: Files) -> str:
    options = "alpn h2,http/1.1" if listener.protocol == "HTTPS" else "ssl-min-ver TLSv1.2"
    if (clients := listener.client_certificates) is not None and clients.required:
        try:
            return f"{options} verify required ca-file {files.authorities(clients.authorities)}"
        except quoting.InvalidProxyValue:
            return _NO_HANDSHAKE
    return options
