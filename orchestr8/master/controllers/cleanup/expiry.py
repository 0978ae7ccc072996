"""Delete expired Events, finished pods, certificate signing requests, join tokens and uploads. Pure.

Each class is one controller, listed in master/controller_registry.py.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta
from operator import attrgetter, itemgetter

from orchestr8 import limits
from orchestr8.api.access.certificates import CertificateSigningRequest
from orchestr8.api.access.pod_certificates import PodCertificateRequest
from orchestr8.api.core.configuration import Secret
from orchestr8.api.operation import RELEASE
from orchestr8.api.pods.pod import Pod
from orchestr8.api.well_known import BUNDLE_PART
from orchestr8.master.access.operation_requests import unfinished_requests
from orchestr8.master.controllers import Moment
from orchestr8.master.state.event_summaries import last_seen
from orchestr8.pki import join_tokens
from orchestr8.store.command import Key
from orchestr8.store.plan import NOTHING, Plan, Remove
from orchestr8.store.view import Change, View

FINISHED_PODS_KEPT = 1_000
DECIDED_REQUEST_KEPT, PENDING_REQUEST_KEPT = timedelta(hours=1), timedelta(hours=24)
POD_REQUEST_KEPT = timedelta(minutes=30)
EXPIRED_TOKEN_KEPT = timedelta(days=1)
UPLOAD_KEPT = timedelta(hours=1)
_DELETE_BATCH_SIZE = 500
_CHECK_INTERVAL_SECONDS = 60  # event expiry does not need to be precise
_ALL_EVENTS = Key("Event", "", "")
_ALL_PODS = Key("Pod", "", "")


class Events:
    """Controller that deletes Events not seen for limits.EVENT_KEEP_SECONDS, and the oldest above limits.EVENTS_KEPT.

    Source: Kubernetes keeps Events for an hour (kube-apiserver, event-ttl).
    """

    @staticmethod
    def decide(view: View, key: Key, now: Moment) -> Plan:
        """Reconcile all Events at once; ``key`` is constant."""
        if view.count("Event") > limits.EVENTS_KEPT + _DELETE_BATCH_SIZE:
            # In a flood, go by the order of writing. Reading every Event's time for each batch would be quadratic.
            oldest = sorted(view.stored_list("Event"), key=attrgetter("revision"))[:_DELETE_BATCH_SIZE]
            return Plan(tuple(Remove(each.obj) for each in oldest), wake_at=now.wall)
        events = sorted(((last_seen(each), each) for each in view.stored_list("Event")), key=itemgetter(0))
        if not events:
            return NOTHING
        oldest_kept = now.wall - timedelta(seconds=limits.EVENT_KEEP_SECONDS)
        surplus = len(events) - limits.EVENTS_KEPT
        old = [each for index, (seen, each) in enumerate(events) if index < surplus or seen < oldest_kept]
        seconds = 0.0 if len(old) > _DELETE_BATCH_SIZE else _CHECK_INTERVAL_SECONDS
        return Plan(
            tuple(Remove(each.obj) for each in old[:_DELETE_BATCH_SIZE]), wake_at=now.wall + timedelta(seconds=seconds)
        )

    @staticmethod
    def affected(change: Change, view: View) -> Iterator[Key]:
        if change.before is None:
            yield _ALL_EVENTS

    @staticmethod
    def all_keys(view: View) -> Iterable[Key]:
        return (_ALL_EVENTS,)


class FinishedPods:
    """Controller that deletes the oldest finished pods above FINISHED_PODS_KEPT, so failures cannot fill the store.

    Source: Kubernetes, "Pod Lifecycle" (pod garbage collection; its threshold is 12,500).
    """

    @staticmethod
    def decide(view: View, key: Key, now: Moment) -> Plan:
        """Reconcile all pods at once; ``key`` is constant."""
        finished = [pod for pod in view.list(Pod) if pod.has_finished]
        surplus = max(0, len(finished) - FINISHED_PODS_KEPT)
        oldest = sorted(finished, key=_age)[: min(surplus, _DELETE_BATCH_SIZE)]
        return Plan(tuple(Remove(pod) for pod in oldest), wake_at=now.wall if surplus > _DELETE_BATCH_SIZE else None)

    @staticmethod
    def affected(change: Change, view: View) -> Iterator[Key]:
        after = change.after.obj if change.after is not None else None
        if isinstance(after, Pod) and after.has_finished:
            yield _ALL_PODS

    @staticmethod
    def all_keys(view: View) -> Iterable[Key]:
        return (_ALL_PODS,)


class CertificateRequests:
    """Controller that deletes certificate signing requests an hour after a decision, or after a day if pending.

    The requester has fetched the certificate by then. Source: Kubernetes, "Certificates and Certificate Signing
    Requests".
    """

    @staticmethod
    def decide(view: View, key: Key, now: Moment) -> Plan:
        """Reconcile one CertificateSigningRequest."""
        request = view.get(CertificateSigningRequest, "", key.name)
        if request is None:
            return NOTHING
        times = [each.last_update_time for each in request.status.conditions if each.last_update_time is not None]
        since = max(times, default=request.metadata.creation_timestamp or now.wall)
        expires_at = since + (DECIDED_REQUEST_KEPT if times else PENDING_REQUEST_KEPT)
        return Plan((Remove(request),)) if expires_at <= now.wall else Plan((), wake_at=expires_at)

    @staticmethod
    def affected(change: Change, view: View) -> Iterator[Key]:
        if change.after is not None:
            yield change.key

    @staticmethod
    def all_keys(view: View) -> Iterator[Key]:
        for stored in view.stored_list(CertificateSigningRequest.__name__):
            yield stored.key


class PodCertificateRequests:
    """Controller that deletes PodCertificateRequests after 30 minutes. A node that is still waiting creates another."""

    @staticmethod
    def decide(view: View, key: Key, now: Moment) -> Plan:
        """Reconcile one PodCertificateRequest."""
        request = view.get(PodCertificateRequest, key.namespace, key.name)
        if request is None:
            return NOTHING
        expires_at = (request.metadata.creation_timestamp or now.wall) + POD_REQUEST_KEPT
        return Plan((Remove(request),)) if expires_at <= now.wall else Plan((), wake_at=expires_at)

    @staticmethod
    def affected(change: Change, view: View) -> Iterator[Key]:
        if change.before is None:
            yield change.key

    @staticmethod
    def all_keys(view: View) -> Iterator[Key]:
        return (stored.key for stored in view.stored_list(PodCertificateRequest.__name__))


class JoinTokens:
    """Controller that deletes the Secret of a join token a day after the token has expired.

    Until then, a join with the token fails with "expired" rather than with the less helpful "unknown".
    """

    @staticmethod
    def decide(view: View, key: Key, now: Moment) -> Plan:
        """Reconcile one Secret."""
        secret = view.get(Secret, key.namespace, key.name)
        if secret is None or (expires := join_tokens.read_expiry(secret)) is None:
            return NOTHING
        if now.wall - expires >= EXPIRED_TOKEN_KEPT:
            return Plan((Remove(secret),))
        # Adding to an expiry time in the year 9999 could overflow.
        return Plan((), wake_at=min(expires, now.wall) + EXPIRED_TOKEN_KEPT)

    @staticmethod
    def affected(change: Change, view: View) -> Iterator[Key]:
        if change.after is not None and change.key.namespace == join_tokens.NAMESPACE:
            yield change.key

    @staticmethod
    def all_keys(view: View) -> Iterator[Key]:
        return (stored.key for stored in view.stored_list(Secret.__name__, join_tokens.NAMESPACE))


class BundleParts:
    """Controller that deletes the Secrets with a project's files that a killed client has left."""

    @staticmethod
    def decide(view: View, key: Key, now: Moment) -> Plan:
        """Reconcile one Secret. Requests are encrypted, so it stays while its namespace has any release."""
        secret = view.get(Secret, key.namespace, key.name)
        if secret is None or secret.type != BUNDLE_PART:
            return NOTHING
        is_needed = any(each.spec.type == RELEASE for each in unfinished_requests(view, key.namespace))
        if is_needed or abs(now.wall - (secret.metadata.creation_timestamp or now.wall)) < UPLOAD_KEPT:
            return Plan((), wake_at=now.wall + UPLOAD_KEPT)
        return Plan((Remove(secret),))

    @staticmethod
    def affected(change: Change, view: View) -> Iterator[Key]:
        if change.before is None and change.after is not None and BUNDLE_PART.encode() in change.after.json:
            yield change.key

    @staticmethod
    def all_keys(view: View) -> Iterator[Key]:
        return (stored.key for stored in view.stored_list(Secret.__name__) if BUNDLE_PART.encode() in stored.json)


def _age(pod: Pod) -> tuple[float, str]:
    return (pod.metadata.created_seconds, pod.metadata.name)
