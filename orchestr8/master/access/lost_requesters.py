"""Decide which operations end because their requester was revoked, or was a service account that is deleted. Pure.

The decision needs only the stored state, so every leader reaches it, whether or not it saw the revocation happen.
"""

from __future__ import annotations

from orchestr8.api.operation import Operation
from orchestr8.master.access import trust_record
from orchestr8.master.state.batches import TransactionStep
from orchestr8.pki.bearer_tokens import account_named
from orchestr8.store.command import ABSENT, Compare, Key
from orchestr8.store.view import View


def is_requester_revoked(view: View, operation: Operation) -> bool:
    record = view.derived(frozenset({trust_record.KEY.kind}), trust_record.read)
    revoked_at = record.revoked.get(operation.status.requester.user)
    return revoked_at is not None and revoked_at > (operation.status.credential_issued_after or 0)


def describe_lost_access(view: View, operation: Operation) -> str:
    """Return how the requester has lost access since the request, or ""."""
    requester = operation.status.requester
    if (named := account_named(requester.user)) is None:
        return f"{requester.user} was revoked" if is_requester_revoked(view, operation) else ""
    if (stored := view.stored("ServiceAccount", *named)) is not None:
        account = stored.obj.metadata
        # Earlier releases record no UID for a request with --as.
        is_older = account.created_seconds <= operation.obj.metadata.created_seconds
        if account.deletion_timestamp is None and (account.uid == requester.uid if requester.uid else is_older):
            return ""
    return f"service account {'/'.join(named)} was deleted"


def is_cancelled(view: View, operation: Operation) -> bool:
    """A committed operation outlives its requester's access, because stopping halfway may be worse than finishing."""
    return operation.spec.cancel or (not operation.status.committed and bool(describe_lost_access(view, operation)))


def access_unchanged_step(view: View, operation: Operation) -> TransactionStep:
    """Return the step that fails a transaction if the requester has lost access after ``view``."""
    named = account_named(operation.status.requester.user)
    key = trust_record.KEY if named is None else Key("ServiceAccount", *named)
    stored = view.stored(*key)
    return TransactionStep((Compare(key, stored.revision if stored is not None else ABSENT),), ())
