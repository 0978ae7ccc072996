"""Decide whether a release takes a restore point first, because its command or a Job may migrate the data. Pure."""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from orchestr8.applications.objects import Document
from orchestr8.applications.plan import ObjectKey, PlannedWorkload, ReleasePlan, images_of
from orchestr8.applications.update import writable_volumes


class PlannedRestorePoint(msgspec.Struct, frozen=True):
    """The point belongs to ``workload``, which is running unless the release is the first.

    ``new_image`` is the one that migrates the data.
    """

    workload: ObjectKey
    new_image: str


def written_claims(workload: Document) -> list[str]:
    pod = workload["spec"]["template"]["spec"]
    written = writable_volumes(pod)
    sources = (each.get("persistentVolumeClaim") for each in pod.get("volumes", ()) if each["name"] in written)
    return [each["claimName"] for each in sources if each and not each.get("readOnly")]


def choose_restore_point(
    plan: ReleasePlan, restarted: Collection[ObjectKey], *, runs_command: bool, is_moving: bool
) -> PlannedRestorePoint | None:
    """A first release may migrate existing data too. If it ``is_moving`` from Docker, that keeps the original."""
    jobs = {key for key in restarted if key[0] == "Job"}
    running = [key for key in plan.live if key[0] in ("Deployment", "DaemonSet")]
    if not (jobs or runs_command) or (is_moving and not running):
        return None

    def new_images(workload: PlannedWorkload) -> list[str]:
        return [each for each in images_of(workload.objects[-1]) if each not in images_of(plan.live.get(workload.key))]

    def rank(workload: PlannedWorkload) -> tuple[bool, ...]:
        """The user will roll back the main workload, or one that waits for the Job and gets a new image."""
        waits = any(each.workload in jobs for each in workload.depends_on)
        return workload.key in running, workload.key == plan.main_key, waits, bool(new_images(workload))

    ranked = sorted(plan.workloads, key=rank, reverse=True)
    image = next((image for each in ranked for image in new_images(each)), "")
    return PlannedRestorePoint(running[0] if running and ranked[0].key not in running else ranked[0].key, image)
