"""Keep everybody but administrators from writing the record of upgrades: the leader does what it says."""

from __future__ import annotations

from orchestr8.errors import Forbidden
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.upgrade.record import KEY


def check_upgrade_record(request: AdmissionRequest) -> tuple[str, ...]:
    target = request.target
    is_record = target.namespace == KEY.namespace and target.kind.name == KEY.kind and request.name == KEY.name
    if is_record and not is_admin(request.context.identity, request.view):
        raise Forbidden(f'configmaps "{KEY.name}" is forbidden: it directs upgrades, which only administrators may')
    return ()
