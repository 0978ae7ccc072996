"""Read the channels to which problems are told. Pure.

A channel is a Secret of a type of its own, since the address of a webhook is a credential. So rights, encryption,
backups and `apply` work as for any Secret. One in kube-system hears of the whole cluster, any other of its namespace.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple, NoReturn
from urllib.parse import urlsplit

import msgspec

from orchestr8 import limits
from orchestr8.api import syntax
from orchestr8.api.config import Secret
from orchestr8.errors import BadRequest
from orchestr8.problems import FAILURE, WARNING
from orchestr8.store.view import View

SECRET_TYPE = "orchestr8.io/notification-channel"
CLUSTER_NAMESPACE = "kube-system"
HTTP, HTTPS, SMTP, SMTPS, SMTP_PLAIN = "http", "https", "smtp", "smtps", "smtp+plain"
_PORTS = {HTTP: 80, HTTPS: 443, SMTP: 587, SMTPS: 465, SMTP_PLAIN: 25}
_OF_MAIL, _OF_WEBHOOKS = ("to", "from", "username", "password"), ("format",)
_KEYS = ("url", *_OF_MAIL, *_OF_WEBHOOKS, "ca.crt", "severity", "namespaces")
_URL = re.compile(r"[!-~]{1,2000}")
_HOST = re.compile(r"(?:[a-z0-9_-]{1,63}\.){0,20}[a-z0-9_-]{1,63}\.?|[0-9a-f:.]{2,45}")
_MAILBOX = re.compile(r"(?=.{3,254}$)[\w%'+=-]+(?:\.[\w%'+=-]+)*@[\w-]+(?:\.[\w-]+)*", re.ASCII)
_LOGIN = re.compile(r"[ -~]{0,500}")
_LIST_ITEM = re.compile(r"[^\s,]+")
_RECIPIENTS = 20


class Address(NamedTuple):
    """Holds the parts of a channel's ``url``. ``path`` includes the query."""

    scheme: str
    host: str
    port: int
    path: str

    @property
    def is_mail(self) -> bool:
        return self.scheme not in (HTTP, HTTPS)


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """Holds what a channel's Secret says. With no ``namespaces`` it hears of everything, hosts included."""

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
    """Holds one channel: its ``settings``, or why it is ``unusable``."""

    namespace: str
    name: str
    uid: str
    settings: Settings | None = None
    unusable: str = ""

    @property
    def is_trusted(self) -> bool:
        """Tell whether it may name any address: whoever writes Secrets in kube-system runs the cluster anyway."""
        return self.namespace == CLUSTER_NAMESPACE

    @property
    def hurts(self) -> str:
        return f"secret {self.namespace}/{self.name}"

    @property
    def typed(self) -> str:
        """Return the channel as `orchestr8 notify` takes it."""
        return self.name if self.is_trusted else f"{self.name} -n {self.namespace}"


def channels(view: View) -> list[Channel]:
    """Return all channels, those of the cluster first and then by age: who comes too late is beyond the limits."""
    return view.derived(frozenset({"Secret"}), _channels)


def _channels(view: View) -> list[Channel]:
    mark = SECRET_TYPE.encode()  # most Secrets need not be decoded
    candidates = (each.obj for each in view.stored_list("Secret") if mark in each.json)
    secrets = [each for each in candidates if isinstance(each, Secret) and each.type == SECRET_TYPE]
    secrets.sort(key=lambda each: (each.metadata.namespace != CLUSTER_NAMESPACE, str(each.metadata.creation_timestamp)))
    counts, found = Counter[str](), []
    for secret in secrets:
        meta = secret.metadata
        channel = Channel(namespace=meta.namespace, name=meta.name, uid=meta.uid)
        try:
            check_room(counts, meta.namespace)
            counts[meta.namespace] += 1
            found.append(msgspec.structs.replace(channel, settings=parse_settings(meta.namespace, secret.data)))
        except BadRequest as error:
            found.append(msgspec.structs.replace(channel, unusable=error.message))
    return found


def check_room(counts: Counter[str], namespace: str) -> None:
    """Raise BadRequest unless a namespace may have one more channel. ``counts``: how many each has."""
    if counts[namespace] >= limits.CHANNELS_PER_NAMESPACE:
        raise BadRequest(f"{namespace} has {limits.CHANNELS_PER_NAMESPACE} channels already: remove one")
    if namespace != CLUSTER_NAMESPACE and counts.total() >= limits.CHANNELS:
        raise BadRequest(f"the cluster has {limits.CHANNELS} channels already: remove one")


def refusal_text(what: str) -> str:
    return f"url: it leads to {what}, which only a channel of the whole cluster may call"


def parse_settings(namespace: str, data: Mapping[str, bytes]) -> Settings:
    """Return the settings in a Secret's data. Raises BadRequest, which names the key and never quotes a value."""
    texts = {key: value.decode("utf-8-sig", errors="replace") for key, value in data.items()}
    texts = {key: text.rstrip("\r\n") if key == "password" else text.strip() for key, text in texts.items()}
    address = _address(texts.get("url", ""))
    for key in filter(texts.get, texts):
        if key not in _KEYS:
            _refuse(key[:64], f"there is no such key, only {', '.join(_KEYS)}")
        if key in (_OF_WEBHOOKS if address.is_mail else _OF_MAIL):
            _refuse(key, f"leave it out: it is not for {address.scheme}://")
    for key, choices in (("severity", (WARNING, FAILURE)), ("format", ("json", "text"))):
        if texts.get(key, "").lower() not in ("", *choices):
            _refuse(key, f"write {' or '.join(choices)}")
    authorities = texts.get("ca.crt", "")
    if authorities and not (authorities.isascii() and "-----BEGIN CERTIFICATE-----" in authorities):
        _refuse("ca.crt", "give certificates in PEM")
    settings = Settings(
        address=address,
        namespaces=_namespaces(namespace, texts.get("namespaces", "")),
        authorities=authorities,
        failures_only=texts.get("severity", "").lower() == FAILURE,
        text_only=texts.get("format", "").lower() == "text",
    )
    if settings.failures_only and settings.namespaces:
        _refuse("severity", "leave it out: failures are of the cluster itself, and a namespace has only warnings")
    return _with_mail(settings, texts) if address.is_mail else settings


def _address(url: str) -> Address:
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
    except ValueError:
        _refuse("url", "its host or port cannot be read")
    if not _URL.fullmatch(url) or parts.scheme not in _PORTS or not _HOST.fullmatch(host) or port == 0:
        _refuse("url", "write https://HOST/PATH for a webhook, or smtp://HOST:587 or smtps://HOST:465 for mail")
    if "@" in parts.netloc:
        _refuse("url", "leave the login out: mail takes it as username and password")
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    return Address(parts.scheme, host, port or _PORTS[parts.scheme], path)


def _namespaces(own: str, text: str) -> tuple[str, ...]:
    named = tuple(_LIST_ITEM.findall(text))
    if own != CLUSTER_NAMESPACE:
        if named:
            _refuse("namespaces", f"leave it out: only a channel in {CLUSTER_NAMESPACE} hears of other namespaces")
        return (own,)
    if why := next(filter(None, map(syntax.label, named)), ""):
        _refuse("namespaces", why)
    return named


def _with_mail(settings: Settings, texts: Mapping[str, str]) -> Settings:
    recipients, sender = tuple(_LIST_ITEM.findall(texts.get("to", ""))), texts.get("from", "")
    if not 0 < len(recipients) <= _RECIPIENTS or not all(map(_MAILBOX.fullmatch, recipients)):
        _refuse("to", f"give 1 to {_RECIPIENTS} addresses such as ops@example.org, with commas between them")
    if not _MAILBOX.fullmatch(sender):
        _refuse("from", "give one address such as cluster@example.org")
    username, password = texts.get("username", ""), texts.get("password", "")
    for key, text, other in (("username", username, password), ("password", password, username)):
        if not _LOGIN.fullmatch(text):
            _refuse(key, "use at most 500 characters of ASCII")
        if other and not text:
            _refuse(key, "a login needs both username and password")
    if username and settings.address.scheme == SMTP_PLAIN:
        _refuse("url", "a password is never sent without TLS: write smtp:// or smtps://")
    return msgspec.structs.replace(settings, recipients=recipients, sender=sender, username=username, password=password)


def _refuse(key: str, remedy: str) -> NoReturn:
    raise BadRequest(f"{key}: {remedy}")
