"""Recognize access restrictions in annotations that the proxy does not implement as such. Pure.

Address lists and passwords have the same meaning in most controllers, so they are translated to their ingress-nginx
names and enforced. Other restrictions are recognized by the words in their names, because no list of annotations is
ever complete. A configuration snippet counts as a restriction unless all of its directives are known to be harmless.

No list of controllers is complete either, and ingress-nginx can be given any prefix. An annotation with an unknown
prefix therefore counts too, but only if its name evidently restricts access, because most belong to other tools.

Sources: the annotation references of ingress-nginx, NGINX, Traefik, Kong, APISIX, AWS and both HAProxy controllers.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

_CONTROLLERS = re.compile("ingress|nginx|haproxy|traefik|konghq|apisix|contour|higress|ngrok|zalando|bunkerweb")
_OWN_PREFIX = "ingress.orchestr8.io"
# These tools route no requests, and some of their keys contain names that the user has chosen.
_OTHER_TOOLS = re.compile(
    r"(?:^|\.)(?:orchestr8\.io|cert-manager\.io|external-dns\.alpha\.kubernetes\.io|helm\.sh|argoproj\.io|fluxcd\.io"
    r"|kyverno\.io|stakater\.com|gethomepage\.dev|prometheus\.io|datadoghq\.com|backstage\.io|checksum)$"
)
NGINX_PREFIX = "nginx.ingress.kubernetes.io/"
_EQUIVALENTS = {
    **dict.fromkeys(("whitelist-source-range", "whitelist", "ip_whitelist"), "whitelist-source-range"),
    **dict.fromkeys(("allowlist-source-range", "allow-list", "ip_allowlist"), "allowlist-source-range"),
    **dict.fromkeys(("denylist-source-range", "blocklist-source-range"), "denylist-source-range"),
    **dict.fromkeys(("deny-list", "blacklist"), "denylist-source-range"),
    "inbound-cidrs": "allowlist-source-range",
    **{name: name for name in ("auth-type", "auth-secret", "auth-realm", "auth-tls-secret", "auth-tls-verify-client")},
    "basic-auth-secret": "auth-secret",
    "basic-auth-realm": "auth-realm",
}
_RESTRICTING_NAME = re.compile(
    r"\b(?:(?:basic|o|forward|ext)?auth(?:n|z|2|enticat\w+|oriz\w+)?|jwt|oidc|saml|sso|ldap|htpasswd|password|api-?keys?"
    r"|waf|wafv2|owasp|acl|mtls|(?:ip)?(?:white|black|allow|deny|block)-?lists?|source-?ranges?|security-groups"
    r"|client-(?:ca|cert\w*)|tls-options|access-control|ip-(?:restriction|filter)s?|(?:allow|block)-methods"
    r"|(?:allow(?:ed)?|den(?:y|ied)|block(?:ed)?|inbound)-(?:users|groups|domains|idp|ips?|cidrs?|countries))\b"
    r"|^enable-modsecurity$|^app-protect-\w*-?enable$"
)
# These names mean a restriction only to a controller.
_AMBIGUOUS_NAME = re.compile(
    r"\b(?:cidrs?|middlewares?|plugins?|skipper)\b|^(?:polic(?:y|ies)|internal|use-private-ip)$"
)
_DESCRIPTIVE_NAME = re.compile(r"\b(?:owner|team|contact|docs?|description|checksum|version)$")
# These names contain a word from above, but restrict nothing on their own.
_HARMLESS_NAME = re.compile(
    r"\bcors\b|\baccess-control-(?:allow|expose|max)|\blimit-(?:white|allow)list"
    r"|^auth-(?:realm|secret-type|signin|method|response|request|cache|keepalive"
    r"|proxy|always|snippet|header|remove|tls-(?:verify-depth|error-page|pass-|cert-header))"
)
_HOST_WIDE_NAME = re.compile("server-snippet|auth-tls|tls-options|client-ca|mutual-auth")
_SNIPPET_NAME = re.compile(r"snippets?$|^config-(?:backend|frontend|proxy)")
_PROXY_SNIPPET_NAME = re.compile(r"\b(?:config|configuration|server|location|modsecurity)-snippets?$")
_OFF = ("", "false", "off", "none", "no", "disabled")
_PUBLIC_ENTRY_POINTS = frozenset({"web", "websecure", "http", "https"})  # Traefik's usual names for ports 80 and 443

# As in nginx, a quote or # is special only at the beginning of a word.
_STRING_OR_COMMENT = re.compile(r"""(?<![^\s(;{}])(?:"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+'|#[^\n]*)""", re.DOTALL)
_HARMLESS_DIRECTIVE = re.compile(
    r"(?:more_(?:set|clear)|proxy|grpc|fastcgi|gzip|brotli|client|keepalive|sub_filter|large_client|http2|send)\w*"
    r"|add_header|expires|etag|charset|default_type|server_tokens|chunked_transfer_encoding|underscores_in_headers"
    r"|(?:access|error)_log|\w+_in_redirect|absolute_redirect|tcp_no\w+|if|set|return|rewrite"
    r"|timeout|option|compression|balance|retries|http-response"
)
_DIVERTING = frozenset({"return", "rewrite", "proxy_pass", "grpc_pass", "fastcgi_pass"})
_SELECTIVE = re.compile(
    r"\breturn\s+[45]|\brewrite\s++(?!\^?/?(?:\(?\.\*\)?\$?)?\s+\S+\s+(?:permanent|redirect|break)\b)"
    r"|\bif\s*+\(\s*+(?!\$(?:host|http_host|scheme|http_x_forwarded_proto|http_origin|request_method|cors\w*)\b)"
)


def is_for_a_controller(key: str) -> bool:
    prefix = key.partition("/")[0]
    return prefix != _OWN_PREFIX and _CONTROLLERS.search(prefix) is not None


def is_unknown_restriction(key: str, text: str) -> bool:
    """Return whether an annotation evidently restricts access, although its prefix is not a known controller's."""
    name = _words(key)
    if is_for_a_controller(key) or _OTHER_TOOLS.search(key.rpartition("/")[0]) or _DESCRIPTIVE_NAME.search(name):
        return False
    return bool((_RESTRICTING_NAME.search(name) or _PROXY_SNIPPET_NAME.search(name)) and restriction(key, text))


def nginx_equivalent(key: str) -> str:
    """Return the short ingress-nginx name for another controller's access restriction, or ""."""
    return _EQUIVALENTS.get(key.partition("/")[2], "") if is_for_a_controller(key) else ""


def restriction(key: str, text: str) -> str:
    """Return why ignoring the annotation could expose the route, or ""."""
    name, value = _words(key), text.strip().lower()
    if value in _OFF or _HARMLESS_NAME.search(name):
        return ""
    if _SNIPPET_NAME.search(name):
        directive = _restricting_directive(text, separators="\n" if "haproxy" in key or "config-" in key else ";{}")
        return directive and f"the directive {directive[:40]!a} may restrict access, and snippets are not supported"
    is_internal = (name, value) == ("scheme", "internal") or (
        name == "router-entrypoints" and _PUBLIC_ENTRY_POINTS.isdisjoint(map(str.strip, value.split(",")))
    )
    if is_internal or _RESTRICTING_NAME.search(name) or _AMBIGUOUS_NAME.search(name):
        supported = _EQUIVALENTS.get(key.rpartition("/")[2], "allowlist-source-range, auth-secret or auth-url")
        advice = "" if key == NGINX_PREFIX + supported else f". To restrict access, use {NGINX_PREFIX}{supported}"
        return f"it may restrict access, and the proxy does not support it{advice}"
    return ""


def applies_to_host(key: str) -> bool:
    """Return whether the annotation also restricts the paths that other Ingresses have on the same host."""
    return _HOST_WIDE_NAME.search(_words(key)) is not None


def service_restriction(annotations: Mapping[str, str]) -> str:
    """Return the key of a restriction among a Service's annotations, where HAProxy and Kong also accept them, or ""."""
    return next((key for key, text in annotations.items() if is_for_a_controller(key) and restriction(key, text)), "")


def closed_message(key: str, reason: str) -> str:
    return (
        f"annotation {key} cannot be enforced, so all requests get a 503 response until you fix or remove it: {reason}"
    )


def _words(key: str) -> str:
    """Return the name in lower case, with hyphens between its words."""
    return re.sub("[._]|(?<=[a-z]{2})(?=[A-Z])", "-", key.rpartition("/")[2]).lower()


def _restricting_directive(snippet: str, separators: str) -> str:
    code = _STRING_OR_COMMENT.sub(" ", snippet)
    code = re.sub(r"\$\{(\w+)\}", r"$\1", code)
    directives = [found[0] for each in re.split(f"[{separators}]", code) if (found := re.search(r"[^\s(]+", each))]
    # A redirect for all visitors restricts nothing, but a redirect for some clients or paths may hide them.
    is_selective = _SELECTIVE.search(code) is not None
    for directive in directives:
        if not _HARMLESS_DIRECTIVE.fullmatch(directive) or (is_selective and directive in _DIVERTING):
            return directive
    return ""
