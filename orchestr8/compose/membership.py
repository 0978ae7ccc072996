"""Find the application of an object from its labels. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from orchestr8.applications.databases.objects import DATABASE_LABEL
from orchestr8.applications.followers import FOLLOWS
from orchestr8.applications.objects import APPLICATION_LABEL
from orchestr8.compose.objects import PROJECT_LABEL, object_name


def application_of(labels: Mapping[str, str]) -> str:
    """Return the application's name, or "". A database belongs to none, because several can use it."""
    if DATABASE_LABEL in labels:
        return ""
    if project := labels.get(PROJECT_LABEL):
        return object_name(project)
    return labels.get(APPLICATION_LABEL) or labels.get(FOLLOWS, "")
