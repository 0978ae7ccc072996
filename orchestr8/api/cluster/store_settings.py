"""The ``store`` section of ClusterSettings: how much of the store one namespace may use."""

from __future__ import annotations

from typing import Annotated

from orchestr8.api.fields import ApiStruct, about
from orchestr8.api.validation.field_errors import FieldErrors

SHARE_FIELD = "spec.store.namespaceSharePercent"


class StoreSettings(ApiStruct, frozen=True, kw_only=True):
    """StoreSettings configures how the store is divided among namespaces."""

    namespace_share_percent: Annotated[
        int | None,
        about(
            "How much one namespace may use of the space that other namespaces and the reserve for kube-system leave. "
            "Defaults to 85, or 97 while the cluster has only the initial namespaces.",
            zero_matters=True,
        ),
    ] = None


def check_store(errors: FieldErrors, store: StoreSettings) -> None:
    percent = store.namespace_share_percent
    if percent is not None and not 1 <= percent <= 100:
        errors.invalid(SHARE_FIELD, percent, "must be between 1 and 100")
