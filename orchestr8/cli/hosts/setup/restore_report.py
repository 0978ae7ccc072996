"""The last lines of a full restore, which claim no more than the backups held."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from orchestr8.api.storage.unprotected_data import TEMPORARY, UNSUPPORTED, UnprotectedData
from orchestr8.cli.output.failures import CHECK_FAILED, Failure
from orchestr8.cli.output.wrapping import echo
from orchestr8.util.terminal_text import sanitized


class SiteOwner(NamedTuple):
    """``application`` is empty for a site that belongs to none."""

    namespace: str
    application: str

    def may_use(self, data: UnprotectedData) -> bool:
        is_another = self.application and data.applications and self.application not in data.applications
        return self.namespace == data.namespace and not is_another


def print_not_restored(data: Collection[UnprotectedData]) -> None:
    for each in data:
        echo(sanitized(f"not restored: {each.describe_in_cluster()}"))


def print_outcome(sites: Mapping[str, SiteOwner], left_out: Collection[UnprotectedData]) -> None:
    """A pod waits for a claim's data, but starts on an empty host path, so such a site may serve without its data."""
    if any(each.reason != TEMPORARY for each in left_out):
        echo("the backups are restored, and the workloads are running")
    else:
        echo("the restore is complete, and the workloads are running")
    print_not_restored(left_out)
    for url, owner in sites.items():
        is_doubtful = any(each.is_on_host and not each.is_per_node and owner.may_use(each) for each in left_out)
        echo(f"{url} responds, but may have started without its data" if is_doubtful else f"serving {url}")


def unknown_host_data(left_out: Collection[UnprotectedData]) -> list[UnprotectedData]:
    return [each for each in left_out if each.reason == UNSUPPORTED and each.is_on_host and not each.is_per_node]


def check_host_data(left_out: Collection[UnprotectedData]) -> None:
    """Raise Failure if an application may have started without data that its owner did not exclude."""
    if unknown := unknown_host_data(left_out):
        raise Failure(
            sanitized(f"the restore is incomplete: no backup held {', '.join(each.name for each in unknown)}"),
            "unless the node has kept its disk, stop these workloads and copy their files back",
            CHECK_FAILED,
        )
