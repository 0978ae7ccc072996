"""Tests of the choice of a restore point, after random sequences of deploys and rollbacks."""

from __future__ import annotations

import datetime as dt
import random

import pytest

from orchestr8.api.encoding import codec
from orchestr8.api.workloads.revision_list import Revision
from orchestr8.errors import Conflict, NotFound
from orchestr8.master.past.points import RestorePoints
from orchestr8.master.storage.restore_points import notes
from orchestr8.rpc.methods.volumes import SnapshotInfo
from tests.support.history.cluster import deployment
from tests.support.seeds import seeds


def workload(name, image):
    document = deployment(name, f"{name}:{image}")
    document["metadata"] |= {"uid": name, "namespace": "default"}
    return codec.from_builtins("Deployment", document)


class Model:
    """An application whose data is the list of the images that have written to it. Its notes are those of 961f5a10."""

    def __init__(self):
        self.now = dt.datetime(2030, 1, 1, tzinfo=dt.UTC)
        self.image, self.previous, self.neighbour, self.data = 1, None, 1, (1,)
        self.revisions, self.snapshots, self.contents = {}, [], {}
        self._use_revision()

    def points(self):
        revisions = {each.number: each for each in self.revisions.values()}
        return RestorePoints(workload("app", self.image), revisions, self.snapshots, [workload("db", self.neighbour)])

    def deploy(self, image, *, has_snapshot=True):
        if has_snapshot:
            self._snapshot("app")
        self._run(image)
        self.data += (image,)

    def deploy_neighbour(self):
        self._snapshot("db")
        self.neighbour += 1

    def restore(self, point, *, fails=False):
        self._snapshot("app", restores=point.id)
        if not fails:
            self.data = self.contents[point.id]
            self._run(self.data[-1])

    def _run(self, image):
        if image != self.image:
            self.previous, self.image = self.image, image
            self._use_revision()

    def _use_revision(self):
        self.now += dt.timedelta(minutes=5)
        earlier = self.revisions.get(self.image)
        metadata = earlier.metadata if earlier else {"creationTimestamp": self.now.isoformat()}
        number = max((each.number for each in self.revisions.values()), default=0) + 1
        template = deployment("app", f"app:{self.image}")["spec"]["template"]
        self.revisions[self.image] = Revision(number, template, metadata, is_current=False)

    def _snapshot(self, cause, **more):
        self.now += dt.timedelta(minutes=5)
        fingerprints = [notes.fingerprint(workload(*each)) for each in (("app", self.image), ("db", self.neighbour))]
        note = {
            "workload": f"deployment/{cause}",
            "revision": str(self.revisions[self.image].number),
            "time": self.now.isoformat(),
            "images": " ".join(fingerprints if cause == "app" else reversed(fingerprints)),
        }
        name = f"p{len(self.contents) + 1}"
        self.snapshots.append(SnapshotInfo(volume="pv", id=name, note=note | more, created_at=self.now))
        self.contents[name] = self.data


def after(*images):
    model = Model()
    for image in images:
        model.deploy(image)
    return model


@pytest.mark.parametrize(
    ("images", "expected"),
    [
        ((2,), "p1"),
        ((2, 1), "p1"),
        ((2, 3), "p2"),
        ((2, 3, 2), "p2"),
        ((2, 3, 1), "p1"),
        ((2, 3, 2, 1), "p1"),
        ((2, 1, 2), "p1"),
        ((2, 1, 2, 1), "p1"),
        ((2, 1, 3, 1), "p3"),
    ],
)
def test_default_is_from_before_the_bad_image_first_ran(images, expected):
    assert after(*images).points().default().id == expected


def test_revision_leads_to_its_point_under_its_old_and_its_new_number():
    points = after(2, 1).points()
    assert [points.of_revision(number).id for number in (1, 2, 3)] == ["p1", "p2", "p1"]
    assert [(each.revision.number, each.images, each.change) for each in points.points] == [
        (3, ["app:1"], "the change to app:2"),
        (2, ["app:2"], "the change to app:1"),
    ]


def test_lost_snapshot_never_makes_the_bad_image_the_default():
    model = after(2, 1)
    del model.snapshots[0]
    with pytest.raises(NotFound, match="before deployment/app first ran app:2"):
        model.points().default()


def test_default_survives_a_failed_snapshot_and_a_failed_rollback():
    model = after(2, 3)
    model.restore(model.points().default(), fails=True)
    assert model.points().default().id == "p2"
    model = after(2, 3)
    model.deploy(2, has_snapshot=False)
    assert model.points().default().id == "p2"


def test_repeated_rollback_of_the_current_revision_does_not_undo_itself():
    model = after(2, 1)
    model.restore(model.points().of_revision(3))
    with pytest.raises(Conflict, match="was a rollback with data"):
        model.points().of_revision(3)


@pytest.mark.parametrize("seed", seeds(40))
def test_default_is_the_newest_data_of_the_good_image_that_the_bad_one_never_touched(seed):
    rng, model, was_restored = random.Random(seed), Model(), False
    for _ in range(12):
        action, points = rng.choice(("new", "new", "again", "again", "neighbour", "restore")), model.points()
        if action == "neighbour":
            model.deploy_neighbour()
        elif action == "restore" and points.points:
            model.restore(rng.choice((points.find_default(), None)) or rng.choice(points.points))
            was_restored = True
        else:
            used = [each for each in model.revisions if each != model.image]
            model.deploy(rng.choice(used) if action == "again" and used else max(model.revisions) + 1)
            was_restored = False

        points = model.points()
        assert [each.images for each in points.points] == [[f"app:{data[-1]}"] for data in model.contents.values()]
        expected = None
        if model.previous and not was_restored:
            good, bad = sorted((model.previous, model.image))
            clean = model.data[: model.data.index(bad)]
            expected = max((clean[: end + 1] for end, image in enumerate(clean) if image == good), default=None)
        default = points.find_default()
        assert (default and model.contents[default.id]) == expected
