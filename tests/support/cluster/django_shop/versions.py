"""The versions of the shop, and the files in which they differ."""

from __future__ import annotations

import enum
import itertools
import json
from dataclasses import dataclass


class Change(enum.Enum):
    NEW_COLUMN = "a new column"
    RENAMED_COLUMN = "a renamed column, which breaks the previous version"
    BROKEN_PAGE = "a broken page"
    MISSING_FILE = "a missing static file"
    CRASH = "a crash after some requests"
    FAILING_MIGRATION = "a migration that fails on real data"
    DAMAGING_MIGRATION = "a migration that breaks a page on real data"


FAULTS = tuple(each for each in Change if each not in (Change.NEW_COLUMN, Change.RENAMED_COLUMN))
# Two products share a name, and the third weighs less than a kilogram. Both bad migrations are harmless otherwise.
INSERT_PRODUCTS = "insert into shop_product (name_0, grams) values ('Rice', 1000), ('Rice', 5000), ('Tea', 250)"
_OPERATIONS = {
    Change.RENAMED_COLUMN: 'migrations.AlterField("Product", "name", models.TextField(db_column="name_{number}"))',
    Change.FAILING_MIGRATION: 'migrations.AddConstraint("Product", models.UniqueConstraint("name", name="one_name"))',
    Change.DAMAGING_MIGRATION: 'migrations.RunSQL("update shop_product set grams = grams / 1000 * 1000")',
}
_MIGRATION = """\
from django.db import migrations, models

class Migration(migrations.Migration):
    dependencies = [("shop", "v{parent}")]
    operations = [migrations.AddField("Product", "note_{number}", models.TextField(null=True)), {operation}]
"""


@dataclass(frozen=True)
class Version:
    """``parent`` is the last good version, because the developers revert each bad one."""

    number: int
    change: Change = Change.NEW_COLUMN
    parent: Version | None = None

    @property
    def is_bad(self) -> bool:
        return self.change in FAULTS

    def followed_by(self, change: Change = Change.NEW_COLUMN) -> Version:
        return Version(self.number + 1, change, self.parent if self.is_bad else self)

    def lineage(self) -> list[Version]:
        return [*(self.parent.lineage() if self.parent else ()), self]

    def files(self) -> dict[str, str]:
        renamed = max((each.number for each in self.lineage() if each.change is Change.RENAMED_COLUMN), default=0)
        description = {"number": self.number, "change": self.change.name, "name_column": f"name_{renamed}"}
        files = {f"app/shop/migrations/v{each.number}.py": each._migration() for each in self.lineage()}
        if self.change is not Change.MISSING_FILE:
            files["app/static/site.css"] = f"/* version {self.number} */\n"
        return files | {"app/version.json": json.dumps(description)}

    def _migration(self) -> str:
        operation = _OPERATIONS.get(self.change, "").format(number=self.number)
        parent = self.parent.number if self.parent else 0
        return _MIGRATION.format(parent=parent, number=self.number, operation=operation)


FIRST_VERSION = Version(1)


def plan_updates(count: int) -> list[Version]:
    """Every fifth update is bad, or more if each fault would not occur otherwise. Every tenth renames a column."""
    period, faults = max(1, min(5, count // len(FAULTS))), itertools.cycle(FAULTS)
    versions = [FIRST_VERSION]
    for index in range(count):
        good = Change.RENAMED_COLUMN if index % 10 == 3 else Change.NEW_COLUMN
        versions.append(versions[-1].followed_by(good if index % period else next(faults)))
    return versions[1:]
