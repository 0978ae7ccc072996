"""The ledger finds planted lost writes and double writers. These tests need no VM."""

from __future__ import annotations

from tests.support.volumes.ledger import Instance, Ledger


def write(ledger: Ledger, instance: Instance) -> int:
    ledger.acknowledge(instance, number := ledger.issue_number())
    return number


def test_a_missing_record_is_a_violation() -> None:
    ledger = Ledger()
    old = ledger.add_instance("vm1")
    first, _ = write(ledger, old), write(ledger, old)
    ledger.check_read("vm2", ledger.acknowledged, [first])
    assert ledger.violations == ["lost writes: vm2 lacks 1 acknowledged records: [2]"]


def test_an_unacknowledged_record_may_be_present_or_missing() -> None:
    ledger = Ledger()
    first, in_flight = write(ledger, ledger.add_instance("vm1")), ledger.issue_number()
    ledger.check_read("vm2", ledger.acknowledged, [first])
    ledger.check_read("vm2", ledger.acknowledged, [first, in_flight])
    assert not ledger.violations


def test_a_write_by_a_replaced_instance_is_a_violation() -> None:
    ledger = Ledger()
    old, new = ledger.add_instance("vm1"), ledger.add_instance("vm2")
    write(ledger, new)
    write(ledger, old)
    assert [each.partition(":")[0] for each in ledger.violations] == ["two writers"]


def test_a_late_acknowledgement_is_a_violation_only_if_its_record_is_missing() -> None:
    ledger = Ledger()
    old, new = ledger.add_instance("vm1"), ledger.add_instance("vm2")
    delayed = ledger.issue_number()
    newest = write(ledger, new)
    ledger.acknowledge(old, delayed)
    ledger.check_read("vm2", ledger.acknowledged, [delayed, newest])
    assert not ledger.violations
    ledger.check_read("vm2", ledger.acknowledged, [newest])
    assert ledger.violations
