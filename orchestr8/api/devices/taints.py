"""Match device taints against taint rules and tolerations. Source: Kubernetes, "Dynamic Resource Allocation"."""

from __future__ import annotations

from orchestr8.api.devices.claims import DeviceToleration
from orchestr8.api.devices.slices import DeviceTaint, DeviceTaintRule

DeviceId = tuple[str, str, str]  # driver, pool, name


def selects(rule: DeviceTaintRule, device: DeviceId) -> bool:
    selector = rule.spec.device_selector
    return selector is not None and all(
        wanted in (None, own)
        for wanted, own in zip((selector.driver, selector.pool, selector.device), device, strict=True)
    )


def tolerates(toleration: DeviceToleration, taint: DeviceTaint) -> bool:
    return (
        toleration.effect in (None, taint.effect)
        and toleration.key in (None, taint.key)
        and (toleration.operator == "Exists" or (toleration.value or "") == (taint.value or ""))
    )
