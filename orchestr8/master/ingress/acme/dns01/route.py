"""Try a solver by publishing and removing a test record, for `certificate dns set` and `certificate dns check`.

POST /orchestr8/v1/dns01-check
"""

from __future__ import annotations

import secrets

import msgspec
import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.api.cluster.dns01_settings import PROPAGATION_SECONDS, Dns01Solver, check_solver
from orchestr8.api.cluster.settings import NAME
from orchestr8.api.fields import change
from orchestr8.api.validation.field_errors import FieldErrors
from orchestr8.errors import BadRequest, NotFound, TooManyRequests
from orchestr8.master.apiserver.deps import FeatureDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.master.ingress.acme.dns01.messages import DnsChallengeError, DnsTask, challenge_record
from orchestr8.master.ingress.acme.dns01.process import run_task
from orchestr8.master.ingress.acme.dns01.state import parse_credential, read_credential
from orchestr8.master.ingress.classic import NAMESPACE

# A request may take a minute, and at most one of the three steps is normally slow.
_STEP_SECONDS = 25
_PROPAGATION_SECONDS = 20
_RUNNING = trio.Lock()


class _SolverCheck(msgspec.Struct):
    solver: Dns01Solver
    credential: str | None = None  # replaces the solver's Secret, which need not exist yet


async def answer(deps: FeatureDeps, call: Call) -> Response:
    """Return ``record``, the name of the test record, or ``error``."""
    if call.request.method != "POST" or call.rest:
        raise NotFound(NO_SUCH_RESOURCE)
    call.require(Attributes("patch", "orchestr8.io", "clustersettings", name=NAME))
    call.require(Attributes("get", "", "secrets", namespace=NAMESPACE))
    check, errors = call.request.json(_SolverCheck), FieldErrors()
    check_solver(errors, check.solver, "solver")
    if errors.causes:
        raise BadRequest("; ".join(f"{each.field}: {each.message}" for each in errors.causes))
    if _RUNNING.locked():
        raise TooManyRequests("this master is already checking a DNS provider. Try again in a minute.")
    try:
        if check.credential is None:
            credential = read_credential(deps.store.view(), check.solver)
        else:
            credential = parse_credential(check.credential, "the secret file")
        async with _RUNNING:
            return json_response({"record": await try_solver(check.solver, credential)})
    except DnsChallengeError as error:
        return json_response({"error": error.message})


async def try_solver(solver: Dns01Solver, credential: str) -> str:
    """Return the name of the test record. Raises DnsChallengeError."""
    seconds = min(solver.propagation_seconds or PROPAGATION_SECONDS, _PROPAGATION_SECONDS)
    solver = change(solver, propagation_seconds=seconds)
    wanted = challenge_record(solver.domain, f"orchestr8-check-{secrets.token_hex(8)}")
    records = await run_task(DnsTask("locate", solver, credential, [wanted]), _STEP_SECONDS)
    try:
        await run_task(DnsTask("publish", solver, credential, records), _STEP_SECONDS + seconds)
    finally:
        with trio.CancelScope(shield=True):  # also if the client disconnects
            await run_task(DnsTask("remove", solver, credential, records), _STEP_SECONDS)
    return records[0].name
