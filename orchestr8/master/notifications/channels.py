"""Parse and list notification channels. Pure.

A channel is a Secret with a dedicated type, because a webhook URL is a credential. Permissions, encryption, backups and
`apply` therefore work as for any Secret. A channel in kube-system receives alerts for the whole cluster. Any other
channel receives those of its own namespace.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from shlex import quote
from typing import NoReturn
from urllib.parse import SplitResult, unquote, urlsplit

import msgspec

from orchestr8 import limits
from orchestr8.api.core.configuration import Secret
from orchestr8.api.validation import syntax
from orchestr8.errors import BadRequest
from orchestr8.master.notifications.formats import (
    FORMATS,
    HEARTBEAT,
    HTTP,
    HTTPS,
    JSON,
    Address,
    check_url,
    select_format,
)
from orchestr8.problems import FAILURE, WARNING, Problem
from orchestr8.store.view import View

SECRET_TYPE = "orchestr8.io/notification-channel"
CLUSTER_NAMESPACE = "kube-system"
SMTP, SMTPS, SMTP_PLAIN = "smtp", "smtps", "smtp+plain"
_PORTS = {HTTP: 80, HTTPS: 443, SMTP: 587, SMTPS: 465, SMTP_PLAIN: 25}
_EMAIL_KEYS, _WEBHOOK_KEYS = ("to", "from"), ("format",)
_KEYS = ("url", *_EMAIL_KEYS, "username", "password", *_WEBHOOK_KEYS, "ca.crt", "severity", "namespaces")
_URL = re.compile(r"[!-~]{1,2000}")
_HOST = re.compile(r"(?:[a-z0-9_-]{1,63}\.){0,20}[a-z0-9_-]{1,63}\.?|[0-9a-f:.]{2,45}")
_MAILBOX = re.compile(r"(?=.{3,254}$)[\w%'+=-]+(?:\.[\w%'+=-]+)*@[\w-]+(?:\.[\w-]+)*", re.ASCII)
_MAIL_LOGIN = re.compile(r"[ -~]{0,500}")
_WEBHOOK_LOGIN_CHARS = 2_000
_LIST_ITEM = re.compile(r"[^\s,]+")
_MAX_RECIPIENTS = 20
_ENCODING_HINT = "in a username or password, write / as %2F, ? as %3F, # as %23, [ as %5B and ] as %5D"


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings in a channel's Secret. Empty ``namespaces`` means all problems, including those of hosts."""

    address: Address
    namespaces: tuple[str, ...]
    recipients: tuple[str, ...] = ()
    sender: str = ""
    username: str = ""
    password: str = ""
    authorities: str = ""
    failures_only: bool = False
    format: str = JSON

    @property
    def is_heartbeat(self) -> bool:
        return self.format == HEARTBEAT

    def wants(self, problem: Problem) -> bool:
        """Apply ``failures_only``. Applications count only if their namespace is named, so no tenant pages admins."""
        if not (self.failures_only or self.is_heartbeat):
            return True
        return problem.severity == FAILURE if self.namespaces else problem.is_cluster_failure

    def __repr__(self) -> str:
        return f"Settings({self.address!r})"  # omits the login


class Channel(msgspec.Struct, frozen=True, kw_only=True):
    """A channel with either its ``settings`` or the reason why it is ``unusable``."""

    namespace: str
    name: str
    uid: str
    version: str = ""  # the resource version of its Secret
    settings: Settings | None = None
    unusable: str = ""

    @property
    def is_trusted(self) -> bool:
        """Return whether any address is allowed. Users who can write Secrets in kube-system are admins anyway."""
        return self.namespace == CLUSTER_NAMESPACE

    @property
    def hurts(self) -> str:
        return f"secret {self.namespace}/{self.name}"

    @property
    def typed(self) -> str:
        """Return the `orchestr8 notify` arguments that select this channel."""
        return self.name if self.is_trusted else f"{quote(self.name)} -n {self.namespace}"


def channels(view: View) -> list[Channel]:
    """Return all channels, cluster-wide ones first and then by age. The newest are the ones over the limits."""
    return view.derived(frozenset({"Secret"}), _channels)


def _channels(view: View) -> list[Channel]:
    mark = SECRET_TYPE.encode()  # avoids decoding most Secrets
    candidates = (each.obj for each in view.stored_list("Secret") if mark in each.json)
    secrets = [each for each in candidates if isinstance(each, Secret) and each.type == SECRET_TYPE]
    secrets.sort(key=lambda each: (each.metadata.namespace != CLUSTER_NAMESPACE, str(each.metadata.creation_timestamp)))
    counts, found = Counter[str](), []
    for secret in secrets:
        meta = secret.metadata
        channel = Channel(namespace=meta.namespace, name=meta.name, uid=meta.uid, version=meta.resource_version or "")
        try:
            check_channel_limit(counts, meta.namespace)
            counts[meta.namespace] += 1
            found.append(msgspec.structs.replace(channel, settings=parse_settings(meta.namespace, secret.data)))
        except BadRequest as error:
            found.append(msgspec.structs.replace(channel, unusable=error.message))
    return found


def check_channel_limit(counts: Counter[str], namespace: str) -> None:
    """Raise BadRequest if the namespace cannot have another channel. ``counts`` has the channels per namespace."""
    if counts[namespace] >= limits.CHANNELS_PER_NAMESPACE:
        raise BadRequest(f"{namespace} already has {limits.CHANNELS_PER_NAMESPACE} channels: remove one")
    if namespace != CLUSTER_NAMESPACE and counts.total() >= limits.CHANNELS:
        raise BadRequest(f"the cluster already has {limits.CHANNELS} channels: remove one")


def blocked_address_message(what: str) -> str:
    return f"url: it points to {what}, which only a cluster-wide channel may use"


def parse_settings(namespace: str, data: Mapping[str, bytes]) -> Settings:
    """Parse the data of a channel's Secret. Raises BadRequest, which names the key but never quotes a value."""
    texts = {key: value.decode("utf-8-sig", errors="replace") for key, value in data.items()}
    texts = {key: text.rstrip("\r\n") if key == "password" else text.strip() for key, text in texts.items()}
    address, url = _parse_url(texts.get("url", ""))
    for key in filter(texts.get, texts):
        if key not in _KEYS:
            _reject(key[:64], f"unknown key; valid keys are {', '.join(_KEYS)}")
        if key in (_WEBHOOK_KEYS if address.is_mail else _EMAIL_KEYS):
            _reject(key, f"not allowed with {address.scheme}://, so remove it")
    for key, choices in (("severity", (WARNING, FAILURE)), ("format", (*FORMATS, HEARTBEAT))):
        if texts.get(key, "").lower() not in ("", *choices):
            _reject(key, f"must be {', '.join(choices[:-1])} or {choices[-1]}")
    authorities = texts.get("ca.crt", "")
    if authorities and not (authorities.isascii() and "-----BEGIN CERTIFICATE-----" in authorities):
        _reject("ca.crt", "must contain PEM certificates")
    username, password = _parse_login(address, url, texts)
    settings = Settings(
        address=address,
        namespaces=_parse_namespaces(namespace, texts.get("namespaces", "")),
        username=username,
        password=password,
        authorities=authorities,
        failures_only=texts.get("severity", "").lower() == FAILURE,
    )
    if address.is_mail:
        return _with_email_settings(settings, texts)
    format_ = select_format(address, texts.get("format", "").lower())
    if why := check_url(address, format_):
        _reject("url", why)
    return msgspec.structs.replace(settings, format=format_)


def _parse_url(url: str) -> tuple[Address, SplitResult]:
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
    except ValueError:
        _reject("url", f"invalid host or port; {_ENCODING_HINT}" if "@" in url else "invalid host or port")
    if not _URL.fullmatch(url) or parts.scheme not in _PORTS or not _HOST.fullmatch(host) or port == 0:
        _reject("url", "use https://HOST/PATH for a webhook, or smtp://HOST:587 or smtps://HOST:465 for email")
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    address = Address(parts.scheme, host, port or _PORTS[parts.scheme], path)
    # An unencoded character has cut the login short. Its first part would be resolved and displayed as the host.
    if "@" in parts.fragment or ("@" in path and (address.is_mail or parts.netloc.endswith(":"))):
        _reject("url", _ENCODING_HINT)
    return address, parts


def _parse_login(address: Address, url: SplitResult, texts: Mapping[str, str]) -> tuple[str, str]:
    """Return the username and password, from either the URL or their own keys."""
    login = {key: texts.get(key, "") for key in ("username", "password")}
    for key, encoded in (("username", url.username), ("password", url.password)):
        if encoded and login[key]:
            _reject(key, "is also in the URL, so remove one of them")
        login[key] = login[key] or unquote(encoded or "", errors="surrogateescape")
    if not address.is_mail:  # HTTP allows a token as either part, with the other part empty
        if ":" in login["username"]:
            _reject("username", "must not contain a colon")
        if any(len(text) > _WEBHOOK_LOGIN_CHARS for text in login.values()):
            _reject("password", f"username and password must each be at most {_WEBHOOK_LOGIN_CHARS} characters")
        return login["username"], login["password"]
    for key, text in login.items():
        if not _MAIL_LOGIN.fullmatch(text):
            _reject(key, "must be at most 500 ASCII characters")
        if any(login.values()) and not text:
            _reject(key, "username and password must be set together")
    if login["username"] and address.scheme == SMTP_PLAIN:
        _reject("url", "a password is never sent without TLS: use smtp:// or smtps://")
    return login["username"], login["password"]


def _parse_namespaces(own: str, text: str) -> tuple[str, ...]:
    named = tuple(_LIST_ITEM.findall(text))
    if own != CLUSTER_NAMESPACE:
        if named:
            _reject(
                "namespaces",
                f"not allowed here: only a channel in {CLUSTER_NAMESPACE} can receive alerts for other namespaces",
            )
        return (own,)
    if why := next(filter(None, map(syntax.label, named)), ""):
        _reject("namespaces", why)
    return named


def _with_email_settings(settings: Settings, texts: Mapping[str, str]) -> Settings:
    recipients, sender = tuple(_LIST_ITEM.findall(texts.get("to", ""))), texts.get("from", "")
    if not 0 < len(recipients) <= _MAX_RECIPIENTS or not all(map(_MAILBOX.fullmatch, recipients)):
        _reject("to", f"must be 1 to {_MAX_RECIPIENTS} comma-separated addresses, such as ops@example.org")
    if not _MAILBOX.fullmatch(sender):
        _reject("from", "must be a single address, such as cluster@example.org")
    return msgspec.structs.replace(settings, recipients=recipients, sender=sender)


def _reject(key: str, remedy: str) -> NoReturn:
    raise BadRequest(f"{key}: {remedy}") from None  # the error of a parser may quote the URL
