"""Report a CA rotation in progress, or a CA that expires soon. Pure."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator, Sequence

from orchestr8.master.access import trust_record
from orchestr8.master.access.rotation_state import Participant
from orchestr8.master.trust import rotation
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.certificates import PERSON_LIFE
from orchestr8.problems import Problem
from orchestr8.store.view import View


def certificate_problems(
    view: View, hosts: Sequence[Participant], own: Authorities, now: dt.datetime
) -> Iterator[Problem]:
    running = trust_record.read(view).rotation
    if running is not None and running.finished_at is None:
        yield Problem(
            reason="CARotating",
            cause=f"the cluster's CA is being rotated: {rotation.describe(running, hosts)}",
            hurts="cluster",
            remedy="orchestr8 certificate status  # lists the users who need a new kubeconfig",
            since=running.started_at,
        )
    # From this point on, new kubeconfigs expire early, together with their CA.
    elif (expires := own.newest.certificate.not_valid_after_utc) - now < PERSON_LIFE:
        cause = f"the cluster's CA, and with it every certificate, expires on {expires:%Y-%m-%d}"
        remedy = "orchestr8 certificate rotate-ca"
        yield Problem(reason="CAEnds", cause=cause, hurts="cluster", remedy=remedy, since=expires - PERSON_LIFE)
