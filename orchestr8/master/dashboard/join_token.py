"""Create a single-use join token with the caller's permissions, as `orchestr8 token create` does.

POST /orchestr8/v1/join-token/ROLE    -> {id, token, expires, address, isRelease}
"""

from __future__ import annotations

import random

from orchestr8.api.access.rules import Attributes
from orchestr8.api.encoding import codec
from orchestr8.errors import NotFound
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.messages import Response, json_response
from orchestr8.master.apiserver.object_client import ObjectClient
from orchestr8.master.apiserver.own_routes import Call
from orchestr8.master.apiserver.routes import NO_SUCH_RESOURCE
from orchestr8.pki import ca, join_tokens
from orchestr8.release.tree import running_tree


async def answer(deps: ApiDeps, call: Call) -> Response:
    role = "/".join(call.rest)
    if call.request.method != "POST" or role not in join_tokens.ROLES:
        raise NotFound(NO_SUCH_RESOURCE)
    call.require(Attributes("create", resource="secrets", namespace=join_tokens.NAMESPACE))
    report = await deps.masters.describe()
    address = next(each["address"] for each in report["masters"] if each["name"] == report["answeredBy"])
    token = join_tokens.new(random.SystemRandom(), ca.spki_sha256(deps.trust.authorities.server.certificate_pem))
    expires = deps.clock.now() + (join_tokens.WORKER_TTL if role == "worker" else join_tokens.MASTER_TTL)
    secret = codec.to_builtins(join_tokens.stored(token, role=role, uses=1, expires=expires))
    client = ObjectClient(deps, call.api)
    await client.create(client.target("v1", "Secret", join_tokens.NAMESPACE, ""), secret)
    is_release = running_tree() is not None
    return json_response(
        {"id": token.id, "token": token.text(), "expires": expires, "address": address, "isRelease": is_release}
    )
