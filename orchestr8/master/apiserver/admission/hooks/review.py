"""The request as webhooks and CEL expressions see it.

Source: Kubernetes, "Dynamic Admission Control", AdmissionReview v1.
"""

from __future__ import annotations

from functools import cached_property
from typing import Any, Literal

import msgspec

from orchestr8.api.custom.kind import CustomKind, kind_in_version
from orchestr8.api.custom.object import CustomObject
from orchestr8.api.encoding import codec
from orchestr8.api.machinery.kind import Kind
from orchestr8.api.meta import Object
from orchestr8.master.access.identity import Identity
from orchestr8.master.apiserver.deps import ApiDeps
from orchestr8.master.apiserver.routes import ResourceTarget
from orchestr8.master.apiserver.versions.conversion import convert

Operation = Literal["CONNECT", "CREATE", "DELETE", "UPDATE"]
_OPTIONS = {"CREATE": "CreateOptions", "UPDATE": "UpdateOptions", "DELETE": "DeleteOptions"}


class AdmissionReview(msgspec.Struct, frozen=True, dict=True):
    """One request under review.

    ``old`` is None for CREATE and ``new`` is None for DELETE. ``namespace`` is the Namespace of a namespaced object, if
    known. ``requested`` is the kind that the client used, if the review was converted to another version
    (``review_in_version``).
    """

    operation: Operation
    target: ResourceTarget
    old: Any
    new: Any
    identity: Identity
    namespace: Object | None = None
    dry_run: bool = False
    requested: Kind | None = None

    @property
    def name(self) -> str:
        obj = self.new if self.new is not None else self.old
        return self.target.name or str(obj.metadata.name)

    @cached_property
    def object(self) -> dict[str, Any] | None:
        return codec.to_builtins(self.new) if self.new is not None else None

    @cached_property
    def old_object(self) -> dict[str, Any] | None:
        return codec.to_builtins(self.old) if self.old is not None else None

    def request(self, uid: str = "") -> dict[str, Any]:
        """Return the ``request`` of an AdmissionReview."""
        target, identity = self.target, self.identity
        requested = self.requested or target.kind
        kinds = {
            "kind": _kind(target.kind, target.subresource),
            "resource": _resource(target.kind),
            "requestKind": _kind(requested, target.subresource),
            "requestResource": _resource(requested),
        }
        options = (
            {"kind": _OPTIONS[self.operation], "apiVersion": "meta.k8s.io/v1"} if self.operation in _OPTIONS else None
        )
        user = {"username": identity.user, "uid": identity.uid, "groups": list(identity.groups)}
        extra = {key: list(values) for key, values in identity.extra.items()}
        return {
            "uid": uid,
            **kinds,
            **(
                {"subResource": target.subresource, "requestSubResource": target.subresource}
                if target.subresource
                else {}
            ),
            "name": self.name,
            **({"namespace": target.namespace} if target.namespace else {}),
            "operation": self.operation,
            "userInfo": {**user, "extra": extra} if extra else user,
            "object": self.object,
            "oldObject": self.old_object,
            "dryRun": self.dry_run,
            "options": options,
        }

    @cached_property
    def variables(self) -> dict[str, Any]:
        """Return the variables that every expression may use."""
        request = {name: value for name, value in self.request().items() if name not in ("uid", "object", "oldObject")}
        return {"object": self.object, "oldObject": self.old_object, "request": request}


def _kind(kind: Kind, subresource: str) -> dict[str, str]:
    """Return the kind of the object under review. A subresource may have its own kind, such as Scale."""
    part = kind.subresource(subresource)
    if part is not None and part.kind:
        return {"group": part.group, "version": part.version, "kind": part.kind}
    return {"group": kind.group, "version": kind.version, "kind": kind.kind}


def _resource(kind: Kind) -> dict[str, str]:
    return {"group": kind.group, "version": kind.version, "resource": kind.plural}


async def review_in_version(deps: ApiDeps, review: AdmissionReview, version: str) -> AdmissionReview:
    """Return the review with its custom objects converted to the version that a webhook or policy wants.

    Raises HttpError if the conversion fails.
    """
    kind = review.target.kind
    if not isinstance(kind, CustomKind) or version == kind.version:
        return review
    # A Scale has only one version, so it is not converted.
    objects = [each for each in (review.old, review.new) if isinstance(each, CustomObject)]
    converted = iter(await convert(deps, kind, objects, version))
    old, new = (next(converted) if isinstance(each, CustomObject) else each for each in (review.old, review.new))
    target = msgspec.structs.replace(review.target, kind=kind_in_version(kind, version))
    return msgspec.structs.replace(review, target=target, old=old, new=new, requested=kind)


async def convert_back(deps: ApiDeps, review: AdmissionReview, converted_review: AdmissionReview, new: Any) -> Any:
    """Convert ``new``, a mutated object of ``converted_review``, to the version of ``review``. Raises HttpError."""
    kind = review.target.kind
    if not isinstance(kind, CustomKind) or converted_review is review:
        return new
    if new == converted_review.new:
        return review.new
    (converted,) = await convert(deps, kind, [new], kind.version)
    return converted
