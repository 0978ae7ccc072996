"""Match devices against a request's CEL selectors, capacities and tolerations. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from orchestr8.api.cel import cost
from orchestr8.api.cel.engine import EvaluationFailed, compile_expression
from orchestr8.api.devices.claims import DeviceClass, DeviceSubRequest, DeviceToleration, ExactDeviceRequest
from orchestr8.api.devices.slices import DeviceAttribute, DeviceTaint
from orchestr8.api.devices.taints import tolerates
from orchestr8.api.machinery import quantity
from orchestr8.errors import BadRequest
from orchestr8.master.scheduler.devices.index import PublishedDevice

ExactRequest = ExactDeviceRequest | DeviceSubRequest
_POD_COST = 200_000  # about 20,000 simple selectors; results are cached per device, so a retry gets further
_RESULTS_CACHED = 64  # per device


class AllocationFailed(Exception):
    """A claim cannot be evaluated on any node. The message is shown to the user."""


class Selectors:
    """Evaluator for the selectors of one pod's claims, with a shared cost budget."""

    def __init__(self) -> None:
        self._cost_left = _POD_COST

    def accept(self, request: ExactRequest, device_class: DeviceClass, published: PublishedDevice, claim: str) -> bool:
        """Return whether the device matches the class and the request. Raises AllocationFailed."""
        for owner, selectors in (
            (f"class {device_class.metadata.name}", device_class.spec.selectors),
            (f"claim {claim}", request.selectors),
        ):
            for index, selector in enumerate(selectors):
                try:
                    if selector.cel is not None and not self._is_true(selector.cel.expression, published):
                        return False
                except (EvaluationFailed, BadRequest) as error:
                    raise AllocationFailed(f"{owner}: selector #{index}: CEL runtime error: {error.message}") from error
        return request.capacity is None or all(
            (capacity := _lookup(published.device.capacity, name, published.id[0])) is not None
            and quantity.parse(capacity.value) >= quantity.parse(amount)
            for name, amount in request.capacity.requests.items()
        )

    def _is_true(self, expression: str, published: PublishedDevice) -> bool:
        verdict = published.verdicts.get(expression)
        if verdict is None:
            if self._cost_left < 0:
                raise EvaluationFailed("the selectors exceed the cost limit for this many devices: simplify them")
            if len(published.verdicts) >= _RESULTS_CACHED:
                published.verdicts.clear()
            published.verdicts[expression] = verdict = self._evaluate(expression, published)
        if isinstance(verdict, str):
            raise EvaluationFailed(verdict)
        return verdict

    def _evaluate(self, expression: str, published: PublishedDevice) -> bool | str:
        """Return the expression's value, or an error message."""
        compiled, variables = compile_expression(expression, ("device",)), {"device": _variable(published)}
        try:
            value = compiled.evaluate(variables, cost_limit=_POD_COST)
        except EvaluationFailed as error:
            return error.message
        finally:
            self._cost_left -= cost.spent()
        return value if isinstance(value, bool) else "the expression does not evaluate to bool"


def attribute(published: PublishedDevice, full_name: str) -> DeviceAttribute | None:
    found: DeviceAttribute | None = _lookup(published.device.attributes, full_name, published.id[0])
    return found


def is_tolerated(taints: Iterable[DeviceTaint], tolerations: tuple[DeviceToleration, ...]) -> bool:
    return all(taint.effect == "None" or any(tolerates(each, taint) for each in tolerations) for taint in taints)


def _lookup(values: dict[str, Any], name: str, driver: str) -> Any:
    """Look up an attribute or capacity. A name without a domain is in the driver's domain."""
    short_name = name.removeprefix(f"{driver}/")
    return values.get(short_name, values.get(f"{driver}/{short_name}"))


class _Domains(dict[str, dict[str, Any]]):
    """Attributes or capacities by domain. A missing domain is empty instead of an error."""

    def __init__(self, values: dict[str, Any], driver: str) -> None:
        super().__init__()
        for full_name, value in values.items():
            domain, _, name = full_name.rpartition("/")
            self.setdefault(domain or driver, {})[name] = value

    def __missing__(self, domain: str) -> dict[str, Any]:
        return {}


def _variable(published: PublishedDevice) -> dict[str, Any]:
    from orchestr8.api.cel.library.quantities import Quantity  # imported lazily, with the first expression

    device, driver = published.device, published.id[0]
    amounts = {name: Quantity(quantity.parse(each.value)) for name, each in device.capacity.items()}
    return {
        "driver": driver,
        "attributes": _Domains({name: _value(each) for name, each in device.attributes.items()}, driver),
        "capacity": _Domains(amounts, driver),
        "allowMultipleAllocations": bool(device.allow_multiple_allocations),
    }


def _value(source: DeviceAttribute) -> Any:
    from orchestr8.api.cel.library.versions import parse_semver

    try:
        if source.version is not None:
            return parse_semver(source.version)
        if source.versions:
            return [parse_semver(each) for each in source.versions]
    except ValueError as error:
        raise EvaluationFailed(str(error)) from error
    single = (each for each in (source.bool_, source.int_, source.string) if each is not None)
    return next(single, source.bools or source.ints or source.strings)
