"""Add the fields of an operation's status that feb1bfb6 did not record."""

from __future__ import annotations

from orchestr8.api.custom.object import CustomObject, with_status
from orchestr8.api.operation import STORED_KIND, Operation
from orchestr8.master.migrations.migration import Migration
from orchestr8.store.view import View


def _convert(obj: CustomObject, _view: View) -> CustomObject:
    operation = Operation.of(obj)
    if not operation.status.seal:  # the leader refuses to run it
        return obj
    added: dict[str, object] = {}
    if operation.status.credential_issued_after is None:  # so that any revocation since the request applies
        added["credentialIssuedAfter"] = int(obj.metadata.created_seconds) - 1
    if operation.status.stops_target and not operation.status.main_workload:
        added["mainWorkload"] = operation.spec.target.rpartition("/")[2]
    if operation.status.committed and operation.status.uses is None and not operation.is_finished:
        added["uses"] = []  # it holds what its type declares
    return with_status(obj, obj.status | added)


MIGRATION = Migration(kinds=(STORED_KIND,), marker='"seal"', convert=_convert)
