"""The work on copies that the stored state calls for."""

from __future__ import annotations

from orchestr8.api.operation import STORED_KIND
from orchestr8.master.clones.previews import preview_jobs
from orchestr8.master.clones.removal import removal_jobs
from orchestr8.master.operations.runner import JobSource

CLONE_JOBS = (
    JobSource("the preview of a branch", preview_jobs, (STORED_KIND, "ConfigMap", "Namespace")),
    JobSource("the deletion of a copy", removal_jobs, (STORED_KIND,)),
)
