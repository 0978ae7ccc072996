"""Write which certificate a port shows for which server name, as HAProxy's ``crt-list``. Pure.

Names come from listeners, and from a certificate only as far as its listener has them: nobody's certificate is shown
for the host of another.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from orchestr8.master.controllers.proxy import quoting
from orchestr8.master.controllers.proxy.files import Files
from orchestr8.master.controllers.routes import order
from orchestr8.master.controllers.routes.model import Certificate, HostPattern, Listener
from orchestr8.pki.brought import host_names

_NAMES_IN_A_LINE = 200  # it may have 64 KiB
_NO_HANDSHAKE = "ssl-max-ver TLSv1.2 ciphers PSK-AES128-GCM-SHA256"  # it needs a shared key, and there is none
_NO_NAME = "default.invalid"  # a line without names would be shown for all that its certificate has


def bind_options(sites: Sequence[order.Site], listeners: dict[HostPattern, Listener], files: Files) -> str:
    """Return the options of the ``bind`` that ends TLS; "" if no listener has a certificate."""
    shown: dict[tuple[Certificate, str], list[str]] = defaultdict(list)
    default = listeners.get(HostPattern())
    if default is not None and default.certificates:  # the first line is for all names that no other has
        shown[default.certificates[0], _options(default, files)].append(_NO_NAME)
    has_default = bool(shown)
    bare = [site.host.name for site in sites if site.host.name and not site.listener.certificates]
    for name, listener in _names(sites, listeners).items():
        for certificate in fitting(name, listener.certificates) or listener.certificates[:1]:
            shown[certificate, _options(listener, files)].append(name)
    if not shown:
        return ""
    shown[next(iter(shown))[0], _NO_HANDSHAKE] += bare
    lines = [
        f"{files.certificate(certificate)} [{options}] {' '.join(names[start : start + _NAMES_IN_A_LINE])}"
        for (certificate, options), names in shown.items()
        for start in range(0, len(names), _NAMES_IN_A_LINE)
    ]
    return f"ssl crt-list {files.file('list', lines)}{'' if has_default else ' strict-sni'}"


def fitting(name: str, certificates: Sequence[Certificate]) -> list[Certificate]:
    """Return those of ``certificates`` that are valid for ``name``: that name it, or else by a wildcard."""
    for wanted in (name, f"*.{name.partition('.')[2]}"):
        if found := [each for each in certificates if wanted in host_names(each.chain)]:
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
        except quoting.Unfit:
            return _NO_HANDSHAKE
    return options
