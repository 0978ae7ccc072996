"""Let the expressions of policies and match conditions ask what a user may do."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.master.apiserver.admission.hooks.review import AdmissionReview
from orchestr8.master.apiserver.authorization import reason_allowed
from orchestr8.master.apiserver.messages import Identity
from orchestr8.pki.bearer_tokens import account_groups, account_user
from orchestr8.store.view import View

if TYPE_CHECKING:
    from orchestr8.api.cel.library.authorizer import Authorizer as Question


def authorizer_variables(view: View, review: AdmissionReview) -> dict[str, Any]:
    """Return the variables for an expression that runs in a thread; the state is read in the main one."""
    from orchestr8.api.cel.library.authorizer import Authorizer, ResourceCheck  # loaded with the first expression

    def decide(asked: Question) -> str:
        identity = review.identity
        if asked.service_account is not None:
            namespace, name = asked.service_account
            identity = Identity(account_user(namespace, name), account_groups(namespace))
        attributes = Attributes(
            asked.verb, asked.group, asked.resource, asked.subresource, asked.namespace, asked.name, asked.path
        )
        return trio.from_thread.run_sync(reason_allowed, identity, attributes, view)

    target = review.target
    requested = ResourceCheck(
        decide,
        group=target.kind.group,
        resource=target.kind.plural,
        subresource=target.subresource,
        namespace=target.namespace,
        name=review.name,
    )
    return {"authorizer": Authorizer(decide), "authorizer.requestResource": requested}
