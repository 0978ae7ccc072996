"""The ``authorizer`` variables, through which policies and match conditions check a user's permissions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import trio

from orchestr8.api.access.rules import Attributes
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.admission.hooks.review import AdmissionReview
from orchestr8.master.apiserver.authorization import reason_allowed
from orchestr8.pki.bearer_tokens import account_groups, account_user
from orchestr8.store.view import View

if TYPE_CHECKING:
    from orchestr8.api.cel.library.authorizer import Authorizer as AuthorizerQuery


def authorizer_variables(view: View, review: AdmissionReview) -> dict[str, Any]:
    """Return the variables for an expression. The expression runs in a worker thread; checks run in the main thread."""
    from orchestr8.api.cel.library.authorizer import Authorizer, ResourceCheck  # lazy: CEL loads on first use

    def decide(query: AuthorizerQuery) -> str:
        identity = review.identity
        if query.service_account is not None:
            namespace, name = query.service_account
            identity = Identity(account_user(namespace, name), account_groups(namespace))
        attributes = Attributes(
            query.verb, query.group, query.resource, query.subresource, query.namespace, query.name, query.path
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
