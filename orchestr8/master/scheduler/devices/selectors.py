"""Decide whether a device is one that a request asks for: by expressions, capacities and tolerations. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from orchestr8.api import quantity
from orchestr8.api.cel import cost
from orchestr8.api.cel.engine import EvaluationFailed, compile_expression
from orchestr8.api.devices.claims import (
    DeviceClass,
    DeviceSubRequest,
    DeviceToleration,
    ExactDeviceRequest,
)
from orchestr8.api.devices.slices import DeviceAttribute, DeviceTaint
from orchestr8.api.devices.taints import tolerates
from orchestr8.errors import BadRequest
from orchestr8.master.scheduler.devices.index import PublishedDevice

Wish = ExactDeviceRequest | DeviceSubRequest
_POD_COST = 200_000  # some 20,000 plain selectors; each device remembers its answers, so the next try gets further
_VERDICTS_KEPT = 64  # for each device


class AllocationFailed(Exception):
    """Raised when a claim cannot be judged at all, with the reason for its user."""


class Selectors:
    """Evaluates the selectors of one pod's claims."""

    def __init__(self) -> None:
        self._cost_left = _POD_COST

    def accept(self, wish: Wish, device_class: DeviceClass, published: PublishedDevice, claim: str) -> bool:
        """Return whether the device is of the class and as wished. Raises AllocationFailed."""
        for owner, selectors in (
            (f"class {device_class.metadata.name}", device_class.spec.selectors),
            (f"claim {claim}", wish.selectors),
        ):
            for index, selector in enumerate(selectors):
                try:
                    if selector.cel is not None and not self._is_true(selector.cel.expression, published):
                        return False
                except (EvaluationFailed, BadRequest) as error:
                    raise AllocationFailed(f"{owner}: selector #{index}: CEL runtime error: {error.message}") from error
        return wish.capacity is None or all(
            (has := _named(published.device.capacity, name, published.id[0])) is not None
            and quantity.parse(has.value) >= quantity.parse(amount)
            for name, amount in wish.capacity.requests.items()
        )

    def _is_true(self, expression: str, published: PublishedDevice) -> bool:
        verdict = published.verdicts.get(expression)
        if verdict is None:
            if self._cost_left < 0:
                raise EvaluationFailed("the selectors cost too much for this many devices: simplify them")
            if len(published.verdicts) >= _VERDICTS_KEPT:
                published.verdicts.clear()
            published.verdicts[expression] = verdict = self._evaluate(expression, published)
        if isinstance(verdict, str):
            raise EvaluationFailed(verdict)
        return verdict

    def _evaluate(self, expression: str, published: PublishedDevice) -> bool | str:
        """Return the expression's value, or why it has none."""
        compiled, variables = compile_expression(expression, ("device",)), {"device": _variable(published)}
        try:
            value = compiled.evaluate(variables)
        except EvaluationFailed as error:
            return error.message
        finally:
            self._cost_left -= cost.spent()
        return value if isinstance(value, bool) else "the expression does not evaluate to bool"


def attribute(published: PublishedDevice, full_name: str) -> DeviceAttribute | None:
    found: DeviceAttribute | None = _named(published.device.attributes, full_name, published.id[0])
    return found


def is_tolerated(taints: Iterable[DeviceTaint], tolerations: tuple[DeviceToleration, ...]) -> bool:
    return all(taint.effect == "None" or any(tolerates(each, taint) for each in tolerations) for taint in taints)


def _named(facts: dict[str, Any], name: str, driver: str) -> Any:
    """Return an attribute or a capacity. A name without a domain has that of the driver."""
    short_name = name.removeprefix(f"{driver}/")
    return facts.get(short_name, facts.get(f"{driver}/{short_name}"))


class _Domains(dict[str, dict[str, Any]]):
    """Holds attributes or capacities by their domain. A domain that the device lacks is empty, and no error."""

    def __init__(self, facts: dict[str, Any], driver: str) -> None:
        super().__init__()
        for full_name, value in facts.items():
            domain, _, name = full_name.rpartition("/")
            self.setdefault(domain or driver, {})[name] = value

    def __missing__(self, domain: str) -> dict[str, Any]:
        return {}


def _variable(published: PublishedDevice) -> dict[str, Any]:
    from orchestr8.api.cel.library.quantities import Quantity  # the library is loaded with the first expression

    device, driver = published.device, published.id[0]
    amounts = {name: Quantity(quantity.parse(each.value)) for name, each in device.capacity.items()}
    return {
        "driver": driver,
        "attributes": _Domains({name: _value(each) for name, each in device.attributes.items()}, driver),
        "capacity": _Domains(amounts, driver),
        "allowMultipleAllocations": bool(device.allow_multiple_allocations),
    }


def _value(fact: DeviceAttribute) -> Any:
    from orchestr8.api.cel.library.versions import parse_semver

    try:
        if fact.version is not None:
            return parse_semver(fact.version)
        if fact.versions:
            return [parse_semver(each) for each in fact.versions]
    except ValueError as error:
        raise EvaluationFailed(str(error)) from error
    single = (each for each in (fact.bool_, fact.int_, fact.string) if each is not None)
    return next(single, fact.bools or fact.ints or fact.strings)
