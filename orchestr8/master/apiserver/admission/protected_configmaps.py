"""Allow only administrators to write the ConfigMaps that control the leader's behaviour."""

from __future__ import annotations

from orchestr8.errors import Forbidden
from orchestr8.master.apiserver.admission.context import AdmissionRequest
from orchestr8.master.apiserver.authorization import is_admin
from orchestr8.master.state.drill_record import DRILL_KEY
from orchestr8.master.state.record_keys import CHANNEL_OWNER_PREFIX, CLONE_PREFIX, SOURCE_PREFIX, UPGRADE_KEY


def check_leader_records(request: AdmissionRequest) -> tuple[str, ...]:
    target = request.target
    if target.namespace != UPGRADE_KEY.namespace or target.kind.name != UPGRADE_KEY.kind:
        return ()
    if request.name == DRILL_KEY.name:
        raise Forbidden(f'configmaps "{request.name}" is forbidden: a drill never becomes a real cluster')
    if request.name == UPGRADE_KEY.name:
        purpose = "it controls upgrades"
    elif request.name.startswith(SOURCE_PREFIX):
        purpose = "it determines whose permissions are used to apply a git source"
    elif request.name.startswith(CHANNEL_OWNER_PREFIX):
        purpose = "it determines whose permissions are used to read the logs in alerts"
    elif request.name.startswith(CLONE_PREFIX):
        purpose = "it determines when a namespace is deleted"
    else:
        return ()
    if not is_admin(request.context.identity, request.view):
        raise Forbidden(f'configmaps "{request.name}" is forbidden: {purpose}, so only administrators may modify it')
    return ()
