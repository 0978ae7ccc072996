"""Parse manifest text that a user sent to a master. The limits are stricter than for files on the user's machine."""

from __future__ import annotations

from functools import partial

from orchestr8 import limits
from orchestr8.manifests import manifest_text, yaml_values
from orchestr8.master.apiserver.fairness.budget import hold_memory
from orchestr8.master.apiserver.fairness.threads import run_in_thread_if_large
from orchestr8.master.apiserver.formats.json_size import check_json_size
from orchestr8.master.apiserver.messages import too_large


def manifest_budget() -> yaml_values.ParseBudget:
    return yaml_values.ParseBudget(max_values=limits.MANIFEST_VALUES, max_repeated_chars=limits.HTTP_BODY_BYTES)


async def read_manifests(text: bytes, source: str) -> list[manifest_text.Manifest]:
    """Return the objects in YAML or JSON text. Raises ManifestError, or HttpError 413 with the name of a limit."""
    usage = manifest_budget()
    check_json_size(text)
    try:
        manifests = await run_in_thread_if_large(len(text), partial(manifest_text.parse, text, source, usage=usage))
    except manifest_text.ManifestTooLarge as error:
        raise too_large(error.message) from error
    hold_memory(usage.repeated_chars)
    return manifests
