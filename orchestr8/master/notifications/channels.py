"""Parse and list notification channels. Pure.

A channel is a Secret with a dedicated type, because a webhook URL is a credential. Permissions, encryption, backups and
`apply` therefore work as for any Secret. A channel in kube-system receives alerts for the whole cluster. Any other
channel receives those of its own namespace.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple, NoReturn
from urllib.parse import urlsplit

import msgspec

from orchestr8 import limits
from orchestr8.api.core.configuration import Secret
from orchestr8.api.validation import syntax
from orchestr8.errors import BadRequest
from orchestr8.problems import FAILURE, WARNING
from orchestr8.store.view import View

SECRET_TYPE = "orchestr8.io/notification-channel"
CLUSTER_NAMESPACE = "kube-system"
HTTP, HTTPS, SMTP, SMTPS, SMTP_PLAIN = "http", "https", "smtp", "smtps", "smtp+plain"
_PORTS = {HTTP: 80, HTTPS: 443, SMTP: 587, SMTPS: 465, SMTP_PLAIN: 25}
_EMAIL_KEYS, _WEBHOOK_KEYS = ("to", "from", "username", "password"), ("format",)
_KEYS = ("url", *_EMAIL_KEYS, *_WEBHOOK_KEYS, "ca.crt", "severity", "namespaces")
_URL = re.compile(r"[!-~]{1,2000}")
_HOST = re.compile(r"(?:[a-z0-9_-]{1,63}\.){0,20}[a-z0-9_-]{1,63}\.?|[0-9a-f:.]{2,45}")
_MAILBOX = re.compile(r"(?=.{3,254}$)[\w%'+=-]+(?:\.[\w%'+=-]+)*@[\w-]+(?:\.[\w-]+)*", re.ASCII)
_LOGIN = re.compile(r"[ -~]{0,500}")
_LIST_ITEM = re.compile(r"[^\s,]+")
_MAX_RECIPIENTS = 20


class Address(NamedTuple):
    """The parts of a channel's ``url``. ``path`` includes the query string."""

    scheme: str
    host: str
    port: int
    path: str

    @property
    def is_mail(self) -> bool:
        return self.scheme not in (HTTP, HTTPS)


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
    text_only: bool = False


class Channel(msgspec.Struct, frozen=True, kw_only=True):
    """A channel with either its ``settings`` or the reason why it is ``unusable``."""

    namespace: str
    name: str
    uid: str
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
        return self.name if self.is_trusted else f"{self.name} -n {self.namespace}"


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
        channel = Channel(namespace=meta.namespace, name=meta.name, uid=meta.uid)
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
    address = _parse_address(texts.get("url", ""))
    for key in filter(texts.get, texts):
        if key not in _KEYS:
            _reject(key[:64], f"unknown key; valid keys are {', '.join(_KEYS)}")
        if key in (_WEBHOOK_KEYS if address.is_mail else _EMAIL_KEYS):
            _reject(key, f"not allowed with {address.scheme}://, so remove it")
    for key, choices in (("severity", (WARNING, FAILURE)), ("format", ("json", "text"))):
        if texts.get(key, "").lower() not in ("", *choices):
            _reject(key, f"must be {' or '.join(choices)}")
    authorities = texts.get("ca.crt", "")
    if authorities and not (authorities.isascii() and "-----BEGIN CERTIFICATE-----" in authorities):
        _reject("ca.crt", "must contain PEM certificates")
    settings = Settings(
        address=address,
        namespaces=_parse_namespaces(namespace, texts.get("namespaces", "")),
        authorities=authorities,
        failures_only=texts.get("severity", "").lower() == FAILURE,
        text_only=texts.get("format", "").lower() == "text",
    )
    if settings.failures_only and settings.namespaces:
        _reject("severity", "not allowed for a namespace, which has only warnings: failures concern the cluster itself")
    return _with_email_settings(settings, texts) if address.is_mail else settings


def _parse_address(url: str) -> Address:
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
    except ValueError:
        _reject("url", "invalid host or port")
    if not _URL.fullmatch(url) or parts.scheme not in _PORTS or not _HOST.fullmatch(host) or port == 0:
        _reject("url", "use https://HOST/PATH for a webhook, or smtp://HOST:587 or smtps://HOST:465 for email")
    if "@" in parts.netloc:
        _reject("url", "must not contain credentials: for email, set username and password instead")
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    return Address(parts.scheme, host, port or _PORTS[parts.scheme], path)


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
    username, password = texts.get("username", ""), texts.get("password", "")
    for key, text, other in (("username", username, password), ("password", password, username)):
        if not _LOGIN.fullmatch(text):
            _reject(key, "must be at most 500 ASCII characters")
        if other and not text:
            _reject(key, "username and password must be set together")
    if username and settings.address.scheme == SMTP_PLAIN:
        _reject("url", "a password is never sent without TLS: use smtp:// or smtps://")
    return msgspec.structs.replace(settings, recipients=recipients, sender=sender, username=username, password=password)


def _reject(key: str, remedy: str) -> NoReturn:
    raise BadRequest(f"{key}: {remedy}")
