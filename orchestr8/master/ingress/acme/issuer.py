"""Obtain and renew the certificates of Ingresses and listeners, one at a time, while this master is the leader.

Challenge responses are written to a ConfigMap, which the controllers distribute to every proxy. The CA is asked to
validate only after every address serves them. The certificate is stored in a Secret, so all nodes serve it and it
survives the loss of any of them. If the CA provides renewal information, it is polled, because the CA may revoke early.

Hosts that have a DNS provider are validated through TXT records instead (dns01/).

While ACME is not configured, the cluster signs certificates itself (cluster_ca.py).
"""

from __future__ import annotations

import base64
import contextlib
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from shlex import quote

import msgspec
import structlog
import trio

from orchestr8.api.cluster.dns01_settings import covering_solver
from orchestr8.api.cluster.ingress_settings import HTTP_PORT, AcmeSettings, IngressSettings
from orchestr8.api.core.configuration import ConfigMap, Secret
from orchestr8.api.meta import ObjectMeta
from orchestr8.error_boundary import raising
from orchestr8.errors import (
    AlreadyExists,
    Conflict,
    CorruptState,
    DeadlineExceeded,
    Expired,
    NotFound,
    Orchestr8Error,
    Unavailable,
)
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.controllers.transactions import transactions
from orchestr8.master.controllers.warm_ups import warm_up
from orchestr8.master.ingress import classic as names
from orchestr8.master.ingress.acme import backoff, certificate_orders, cluster_ca
from orchestr8.master.ingress.acme import client as acme
from orchestr8.master.ingress.acme.dns01.publisher import RecordPublisher
from orchestr8.master.ingress.classic import summaries
from orchestr8.master.ingress.gateway import objects
from orchestr8.master.ingress.proxy import frontends, pods
from orchestr8.master.policy.host_names import records
from orchestr8.master.state.cluster_settings import cluster_settings
from orchestr8.master.state.events import record_events
from orchestr8.master.state.protocols import StateReader, TransactionProposer
from orchestr8.pki.acme import AccountKey, certificate_id, new_key_pem, validity
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Plan, PlannedEvent, Remove, Update, Write
from orchestr8.util.clock import Clock
from orchestr8.util.names import NameGenerator

_CHECK_SECONDS = 60.0  # renewals become due without any state change
_SETTLE_SECONDS = 0.5  # an Ingress and its Secret are often created together
_LOOKUP_SECONDS = 10.0
_RENEWAL_INFO_SECONDS = 6 * 3600.0  # unless the CA sends Retry-After
_RENEWAL_INFO_SECONDS_MAX = 24 * 3600.0
_PUBLISHED_SECONDS = 60.0
_POLL_SECONDS = 0.3
_ACCOUNT_KEY = "key.pem"
_MAC_KEY = "secret"
_KINDS = {"ClusterSettings", "Ingress", "IngressClass", "Secret", *objects.KINDS}

_log = structlog.get_logger("orchestr8.acme")

Resolve = Callable[[str], Awaitable[list[str]]]


async def resolve_host(host: str) -> list[str]:
    """Resolve a name with this master's DNS. Return an empty list if the lookup fails."""
    try:
        return [str(entry[4][0]) for entry in await trio.socket.getaddrinfo(f"{host}.", None)]
    except (OSError, UnicodeError):
        return []


async def run_issuer(
    leadership: TransactionProposer,
    store: StateReader,
    clock: Clock,
    names_: NameGenerator,
    web: acme.WebClient,
    resolve: Resolve = resolve_host,
) -> None:
    """Run for one leadership term, until cancelled."""
    issuer = _Issuer(leadership, store, clock, names_, web, resolve)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(issuer.watch_changes)
        await issuer.run()


def _dns01_advice(order: certificate_orders.CertificateOrder, settings: AcmeSettings) -> str:
    for host in order.hosts:
        if (solver := covering_solver(settings.dns01, host)) and not solver.allows(order.namespace, host):
            command = f"orchestr8 certificate dns set {quote(solver.domain)} --allow-namespace {order.namespace}"
            return f". To validate through DNS instead, an administrator can run `{command}`"
    return ""


class _Issuer:
    def __init__(
        self,
        leadership: TransactionProposer,
        store: StateReader,
        clock: Clock,
        names_: NameGenerator,
        web: acme.WebClient,
        resolve: Resolve,
    ) -> None:
        self._leadership = leadership
        self._store = store
        self._clock = clock
        self._names = names_
        self._web = web
        self._resolve = resolve
        self._dns = RecordPublisher(store, clock, self._write)
        self._changed, self._awaited = trio.Event(), trio.Event()
        # Keyed by order and settings, so that a change to either resets the backoff.
        self._failures: dict[tuple[certificate_orders.CertificateOrder, AcmeSettings], backoff.Failures] = {}
        self._next_renewal_check: dict[str, float] = {}  # certificate identifier -> next check of its renewal window
        self._looked_up_at = -_CHECK_SECONDS

    async def watch_changes(self) -> None:
        while True:
            self._changed.set()
            try:
                async with self._store.watch(self._store.revision) as changes:
                    async for batch in changes:
                        if any(change.key.kind in _KINDS or records.is_record(change.key) for change in batch):
                            self._changed.set()
                        # An operation writes its Secrets before its Ingress, and then waits for the certificate.
                        namespaces = {change.key.namespace for change in batch if change.key.kind == "Ingress"}
                        namespaces |= {each.key.name.partition(".")[2] for each in batch if records.is_record(each.key)}
                        if any(unfinished_requests(self._store.view(), each) for each in namespaces - {""}):
                            self._awaited.set()
            except Expired:
                continue  # the watch fell behind, so check everything

    async def run(self) -> None:
        while True:
            with trio.move_on_after(_CHECK_SECONDS):
                await self._changed.wait()
                with trio.move_on_after(_SETTLE_SECONDS):
                    await self._awaited.wait()
            self._changed, self._awaited = trio.Event(), trio.Event()
            settings = self._settings()
            if self._dns.refresh_credentials(settings.acme.dns01):
                self._reset_dns01_backoff()
            await self._dns.remove_records(settings.acme.dns01)
            if settings.enabled and not settings.acme.directory:
                await self._sign_due_certificates()
            if not settings.acme.directory or not self._is_enabled():
                await self._dns.keep_failures(())
                continue
            orders = certificate_orders.due_orders(self._store.view(), settings.acme, self._clock.now())
            current = {(order, settings.acme) for order in orders}
            self._failures = {key: failed for key, failed in self._failures.items() if key in current}
            await self._detect_dns_changes()
            with_dns = {order.name for order in orders if order.dns_solvers(settings.acme)}
            await self._dns.keep_failures(with_dns)
            for order in sorted(orders, key=lambda order: order.name in with_dns):  # propagation can take minutes
                # The namespace may have lost its permission or a host while it waited for the earlier orders.
                if self._settings().acme == settings.acme and certificate_orders.is_permitted(
                    self._store.view(), order
                ):
                    await self._process(order, settings.acme)
            await self._refresh_renewal_windows(settings.acme)

    def _reset_dns01_backoff(self) -> None:
        for (order, settings), failures in self._failures.items():
            if order.dns_solvers(settings):
                self._failures[order, settings] = msgspec.structs.replace(failures, retry_at=failures.not_before)

    async def _sign_due_certificates(self) -> None:
        await warm_up(summaries.warm_caches, self._store.view(), self._clock)
        for order in cluster_ca.requested_orders(self._store.view()):
            await trio.lowlevel.checkpoint()
            try:
                with raising(Orchestr8Error, "a certificate order", secret=order.name):
                    await self._sign_if_due(order)
            except Orchestr8Error as error:  # retried at the next check
                message = f"{', '.join(order.hosts)}: {error.message}"
                await self._record_event(order, "Warning", "CertificateFailed", message)

    async def _sign_if_due(self, order: certificate_orders.CertificateOrder) -> None:
        if self._store.view().get(Secret, names.NAMESPACE, names.CA_SEED) is None:
            await self._write(Create(cluster_ca.new_seed_secret()))
        view, now = self._store.view(), self._clock.now()
        if view.stored(*order.subject) is not None and cluster_ca.is_due(view, order, now):
            secret, exists = cluster_ca.signed_secret(view, order, now), view.get(Secret, order.namespace, order.secret)
            await self._write(Update(secret) if exists else Create(secret))
            message = f"Obtained a certificate for {', '.join(order.hosts)} from the cluster's CA"
            await self._record_event(order, "Normal", "CertificateObtained", message)

    async def _detect_dns_changes(self) -> None:
        if trio.current_time() >= self._looked_up_at + _CHECK_SECONDS:
            self._looked_up_at = trio.current_time()
            for key, failures in self._failures.items():
                self._failures[key] = backoff.after_lookup(failures, await self._addresses(*key))

    async def _addresses(
        self, order: certificate_orders.CertificateOrder, settings: AcmeSettings
    ) -> frozenset[tuple[str, str]]:
        addresses: set[tuple[str, str]] = set()
        with trio.move_on_after(_LOOKUP_SECONDS):
            for host in sorted(order.hosts - order.dns_solvers(settings).keys()):
                addresses.update((host, address) for address in await self._resolve(host))
        return frozenset(addresses)

    async def _refresh_renewal_windows(self, settings: AcmeSettings) -> None:
        """Fetch the CA's renewal window for each certificate, and record the renewal time in its Secret."""
        secrets = {
            identifier: secret
            for secret in self._store.view().list(Secret)
            if (identifier := certificate_orders.identifier_at(secret, settings.directory or ""))
        }
        self._next_renewal_check = {each: at for each, at in self._next_renewal_check.items() if each in secrets}
        for identifier, secret in secrets.items():
            if trio.current_time() < self._next_renewal_check.get(identifier, 0.0):
                continue
            seconds = 0.0
            try:
                window, seconds = await (await self._client(settings)).renewal_window(identifier)
                changed = certificate_orders.renewed_within(secret, window.start, window.end) if window else secret
                if changed != secret:
                    await self._write(Update(changed))
            except Orchestr8Error as error:
                seconds = error.retry_after_seconds if isinstance(error, acme.AcmeError) else seconds
                _log.info("cannot fetch renewal information", secret=secret.metadata.name, why=error.message)
            seconds = min(max(seconds or _RENEWAL_INFO_SECONDS, _CHECK_SECONDS), _RENEWAL_INFO_SECONDS_MAX)
            self._next_renewal_check[identifier] = trio.current_time() + seconds

    async def _process(self, order: certificate_orders.CertificateOrder, settings: AcmeSettings) -> None:
        """Process an order unless it is in backoff. ``settings`` are the settings under which it became due."""
        failures = self._failures.get((order, settings))
        if failures is not None and trio.current_time() < failures.retry_at:
            return
        try:
            with raising(Orchestr8Error, "a certificate order", secret=order.name):
                await self._obtain(order, settings)
        except Orchestr8Error as error:
            failures = failures or backoff.Failures(addresses=await self._addresses(order, settings))
            now, retry_after = (
                trio.current_time(),
                error.retry_after_seconds if isinstance(error, acme.AcmeError) else 0.0,
            )
            self._failures[order, settings] = failures = backoff.after_failure(failures, now, retry_after)
            seconds = round(failures.retry_at - now)
            _log.warning("cannot obtain certificate", secret=order.name, why=error.message, again_in_seconds=seconds)
            message = f"{', '.join(order.hosts)}: {error.message}{_dns01_advice(order, settings)}"
            await self._record_event(order, "Warning", "CertificateFailed", message)
            if order.dns_solvers(settings):
                await self._dns.record_failure(order.name, error.message)
        else:
            self._failures.pop((order, settings), None)
            await self._record_event(
                order, "Normal", "CertificateObtained", f"Obtained a certificate for {', '.join(order.hosts)}"
            )
        await self._dns.remove_records(self._settings().acme.dns01)

    async def _obtain(self, order: certificate_orders.CertificateOrder, settings: AcmeSettings) -> None:
        directory, client, key = settings.directory or "", await self._client(settings), new_key_pem()
        replaces = certificate_orders.identifier_at(
            self._store.view().get(Secret, order.namespace, order.secret), directory
        )
        solvers = order.dns_solvers(settings)
        dns = acme.DnsValidation(solvers, partial(self._dns.publish, solvers))
        try:
            chain = await client.obtain(order.identifiers(), key, partial(self._publish, order), replaces, dns)
        finally:
            with trio.CancelScope(shield=True), trio.move_on_after(_PUBLISHED_SECONDS):
                await self._store_challenges({})
        valid_from, valid_until = validity(chain)
        existing = self._store.view().get(Secret, order.namespace, order.secret)
        if existing is not None and certificate_orders.issuer_of(existing) == "user":
            raise AlreadyExists(f"secret {order.name} received another certificate during the order, which is kept")
        renew_at = certificate_orders.renewal_time(valid_from, valid_until)
        secret = certificate_orders.certificate_secret(order, existing, directory, chain, key, renew_at)
        await self._write(Update(secret) if existing is not None else Create(secret))
        if replaces:  # avoid a renewal loop if the CA always suggests a window in the past
            self._next_renewal_check[certificate_id(chain)] = trio.current_time() + _RENEWAL_INFO_SECONDS
        _log.info("certificate obtained", secret=order.name, hosts=order.hosts, until=valid_until.isoformat())
        if renew_at <= self._clock.now():  # without the backoff, new orders would use up the CA's rate limit
            raise Conflict("the new certificate is already due for renewal: check the clocks with `orchestr8 doctor`")

    async def _client(self, settings: AcmeSettings) -> acme.AcmeClient:
        return acme.AcmeClient(
            self._web,
            settings.directory or "",
            AccountKey(await self._account()),
            email=settings.email or "",
            trust=settings.ca_bundle,
            external_account=self._external_account(settings),
        )

    def _external_account(self, settings: AcmeSettings) -> acme.ExternalAccount | None:
        if (binding := settings.external_account_binding) is None:
            return None
        secret = self._store.view().get(Secret, names.NAMESPACE, binding.secret_name or "")
        text, name = (
            secret.data.get(_MAC_KEY, b"").strip() if secret else b"",
            f"{names.NAMESPACE}/{binding.secret_name}",
        )
        if not text:
            raise NotFound(
                f"secret {name} does not exist or has no key {_MAC_KEY!r}: store the external account's MAC key there"
            )
        try:
            return acme.ExternalAccount(binding.key_id or "", base64.urlsafe_b64decode(text + b"=" * (-len(text) % 4)))
        except ValueError:
            raise CorruptState(
                f"the key {_MAC_KEY!r} of secret {name} must be base64url, as provided by the CA"
            ) from None

    async def _account(self) -> bytes:
        secret = self._store.view().get(Secret, names.NAMESPACE, names.ACCOUNT)
        if secret is not None:
            if not secret.data.get(_ACCOUNT_KEY):
                raise CorruptState(f"secret {names.NAMESPACE}/{names.ACCOUNT} has no {_ACCOUNT_KEY}: delete it")
            return secret.data[_ACCOUNT_KEY]
        pem = new_key_pem()
        meta = ObjectMeta(name=names.ACCOUNT, namespace=names.NAMESPACE)
        await self._write(Create(Secret(metadata=meta, type="Opaque", data={_ACCOUNT_KEY: pem})))
        return pem

    async def _publish(self, order: certificate_orders.CertificateOrder, challenges: Mapping[str, str]) -> None:
        """Store the challenge responses, and wait until every proxy that the CA may contact serves them."""
        await self._store_challenges(challenges)
        with trio.move_on_after(_PUBLISHED_SECONDS):
            for token, expected in challenges.items():
                path = f"{frontends.CHALLENGE_PATH}{token}"
                while not await self._all_proxies_serve(order, path, expected):  # noqa: ASYNC110 - polls other hosts
                    await trio.sleep(_POLL_SECONDS)
            return
        raise DeadlineExceeded(
            "not every proxy serves the ACME challenge: check the proxies with orchestr8 get pods -n kube-system"
        )

    async def _all_proxies_serve(self, order: certificate_orders.CertificateOrder, path: str, expected: str) -> bool:
        on_nodes = pods.node_proxies(self._settings())
        ready = [pod for pod in pods.proxies(self._store.view(), on_nodes) if pod.is_ready]
        addresses = order.addresses or [pod.status.host_ip for pod in ready if pod.status.host_ip]
        port = HTTP_PORT if order.addresses else on_nodes.ready_port
        for address in addresses:
            host = f"[{address}]" if ":" in address else address
            try:
                response = await self._web("GET", f"http://{host}:{port}{path}")
            except Unavailable:
                return False
            if response.body.decode(errors="replace").strip() != expected:
                return False
        return bool(addresses)

    async def _store_challenges(self, challenges: Mapping[str, str]) -> None:
        existing = self._store.view().get(ConfigMap, names.NAMESPACE, names.CHALLENGES)
        if existing is None and challenges:
            meta = ObjectMeta(name=names.CHALLENGES, namespace=names.NAMESPACE)
            await self._write(Create(ConfigMap(metadata=meta, data=dict(challenges))))
        elif existing is not None and challenges:
            await self._write(Update(msgspec.structs.replace(existing, data=dict(challenges))))
        elif existing is not None:
            await self._write(Remove(existing))

    async def _write(self, write: Write) -> None:
        view = self._store.view()
        subject = Key(write.obj.kind, write.obj.metadata.namespace, write.obj.metadata.name)
        for txn in transactions(view, subject, Plan((write,)), self._clock.now(), self._names):
            await self._leadership.propose(txn)

    async def _record_event(
        self, order: certificate_orders.CertificateOrder, type_: str, reason: str, message: str
    ) -> None:
        subject = self._store.view().stored(*order.subject)
        if subject is None:
            return
        event = PlannedEvent(subject.obj, type_, reason, message)
        txn = record_events(self._store.view(), [("acme-controller", event)], self._clock.now(), self._names)
        if txn.writes:
            with contextlib.suppress(Orchestr8Error):  # losing an event is harmless
                await self._leadership.propose(txn)

    def _settings(self) -> IngressSettings:
        return cluster_settings(self._store.view()).spec.ingress

    def _is_enabled(self) -> bool:
        return bool(self._settings().enabled or cluster_settings(self._store.view()).spec.gateway.enabled)
