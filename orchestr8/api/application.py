"""Application, which holds every option of `deploy`. Like Operation, it is a bundled custom kind."""

from __future__ import annotations

import datetime as dt
from typing import Annotated, Literal

import msgspec

from orchestr8.api.custom.object import CustomObject, with_content
from orchestr8.api.meta import ObjectMeta, with_metadata
from orchestr8.api.operation import GROUP, SUCCEEDED, convert_or_default

KIND, PLURAL = "Application", "applications"
API_VERSION, STORED_KIND = f"{GROUP}/v1", f"{KIND}.{GROUP}"
DEFINITION = f"{PLURAL}.{GROUP}"
FINALIZER = f"{GROUP}/delete-objects"
HEALTHY, RELEASING, DEGRADED, DOWN, STOPPED = "Healthy", "Releasing", "Degraded", "Down", "Stopped"
STARTING = "Starting"  # the health while new pods are on their way, or planned work keeps them back
SLEEPING = "Sleeping"  # the health from the stop of an idle application's pods until they have started again
FALLING_ASLEEP = "FallingAsleep"  # the reason of Healthy, while its pods stop and its last changes are backed up
UNHEALTHY_REASONS = (
    (SITE_DOWN := "SiteDown"),
    (CERTIFICATE_INVALID := "CertificateInvalid"),
    (HIGH_ERROR_RATE := "HighErrorRate"),
    (NOT_SERVED := "NotServed"),
    (PODS_UNAVAILABLE := "PodsUnavailable"),
    (DATABASE_UNAVAILABLE := "DatabaseUnavailable"),
    (DATABASE_MISSING := "DatabaseMissing"),
    (CLAIM_MISSING := "ClaimMissing"),
    (VOLUME_FULL := "VolumeFull"),
    (CANNOT_WAKE := "CannotWake"),
)
READY = "Ready"
NO_DATA, BACKED_UP, PARTLY_BACKED_UP, NOT_BACKED_UP = "no data", "backed up", "partly backed up", "not backed up"
UPDATE_CAUSE = "automatic update of"  # starts the change cause of a release that a new digest has caused
UPDATE_SECONDS_MAX = 365 * 86_400
_Seconds = Annotated[int, msgspec.Meta(ge=0, le=UPDATE_SECONDS_MAX)]


class _Fields(msgspec.Struct, frozen=True, kw_only=True, rename="camel", omit_defaults=True):
    pass


class UploadSource(_Fields, frozen=True):
    """The absolute ``directory`` on the user's computer, and its git remote with the path in it.

    A Compose file from the dashboard has neither. ``pasted`` names the Secret that holds it.
    """

    directory: str = ""
    repository: str = ""
    pasted: str = ""


class GitSource(_Fields, frozen=True):
    """A directory of a branch. ``secret`` names the Secret with git's credentials."""

    url: str
    branch: str = ""
    path: str = ""
    secret: str = ""
    every_seconds: int = 0


class BuildOptions(_Fields, frozen=True):
    """``args_secret`` names a Secret with the build arguments. ``secrets`` has the values of --build-secret."""

    dockerfile: str = ""
    target: str = ""
    args_secret: str = ""
    secrets: tuple[str, ...] = ()
    local: bool = False


class ComposeOptions(_Fields, frozen=True):
    """``project`` is Compose's name for the project. ``service`` receives the requests for the host names."""

    project: str = ""
    files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    service: str = ""
    allow: tuple[str, ...] = ()  # what a pushed file may use besides its own objects, such as secret/mail


class ApplicationSource(_Fields, frozen=True):
    """One of ``image``, ``upload`` and ``git``. With ``compose``, the files are a Compose project."""

    image: str = ""
    upload: UploadSource | None = None
    git: GitSource | None = None
    build: BuildOptions | None = None
    compose: ComposeOptions | None = None

    @property
    def pasted(self) -> str:
        return self.upload.pasted if self.upload and self.compose else ""


class VolumeSpec(_Fields, frozen=True):
    path: str
    name: str = ""
    size: str = ""
    storage_class: str = ""


class WorkerSpec(_Fields, frozen=True):
    name: str
    command: tuple[str, ...] = ()
    replicas: int | None = None


class ScheduledCommand(_Fields, frozen=True):
    name: str
    schedule: str
    command: tuple[str, ...] = ()


class PreviewsSpec(_Fields, frozen=True):
    branches: tuple[str, ...] = ()
    limit: int = 0


class UpdateOptions(_Fields, frozen=True):
    """Zero turns an option off. In a request, None keeps the earlier value."""

    every_seconds: _Seconds | None = None
    min_age_seconds: _Seconds | None = None
    watch_seconds: _Seconds | None = None


class ApplicationSpec(_Fields, frozen=True):
    """The first of ``hosts`` is the main name, and ``redirects`` lead there. ``databases`` is keyed by variable."""

    source: ApplicationSource = ApplicationSource()
    hosts: tuple[str, ...] = ()
    redirects: tuple[str, ...] = ()
    port: int | None = None
    health_path: str = ""
    replicas: int | None = None
    memory: str = ""
    cpu: str = ""
    env: dict[str, str] = {}
    env_from: tuple[str, ...] = ()
    volumes: tuple[VolumeSpec, ...] = ()
    ephemeral_paths: tuple[str, ...] = ()
    databases: dict[str, str] = {}
    workers: tuple[WorkerSpec, ...] = ()
    cron_jobs: tuple[ScheduledCommand, ...] = ()
    release_command: str = ""
    rehearse: bool = False
    rehearse_paths: tuple[str, ...] = ()
    calls: tuple[str, ...] = ()
    sleep_after: str = ""
    updates: UpdateOptions = UpdateOptions()
    previews: PreviewsSpec | None = None
    deleted_data: Literal["refuse", "restore", "ignore"] = "refuse"
    attempt: int = 0


class SpecOnlyOptions(_Fields, frozen=True):
    """The fields of the spec that no generated object records, so that no undo takes them back."""

    updates: UpdateOptions = UpdateOptions()
    deleted_data: Literal["refuse", "restore", "ignore"] = "refuse"

    @classmethod
    def of(cls, spec: ApplicationSpec) -> SpecOnlyOptions:
        return cls(spec.updates, spec.deleted_data)

    def put_into(self, spec: ApplicationSpec) -> ApplicationSpec:
        return msgspec.structs.replace(spec, updates=self.updates, deleted_data=self.deleted_data)


class PendingOptions(_Fields, frozen=True):
    """The changes that apply if the release ``operation`` succeeds. It is "" until a followed branch has started it.

    An edit sets all ``options``, and a deploy only the ``updates`` that it names.
    """

    operation: str = ""
    options: SpecOnlyOptions | None = None
    updates: UpdateOptions = UpdateOptions()

    def applied_to(self, earlier: SpecOnlyOptions) -> SpecOnlyOptions:
        base, named = self.options or earlier, msgspec.structs.asdict(self.updates)
        updates = msgspec.structs.replace(base.updates, **{name: e for name, e in named.items() if e is not None})
        return msgspec.structs.replace(base, updates=updates)


class ReleaseSummary(_Fields, frozen=True):
    """A copy of the operation, which is deleted after two days. ``generation`` is that of the edit that started it.

    Only the last good release has ``images``, a digest of the images that it left running, and ``is_rolled_back``.
    """

    operation: str = ""
    version: str = ""
    phase: str = ""
    message: str = ""
    started_at: dt.datetime | None = None
    generation: int = 0
    arrival: int = 0
    images: str = ""
    is_rolled_back: bool = False


class FollowedImage(_Fields, frozen=True):
    """``waiting`` is the tag's new digest. The ``seen`` digests have run or were tried, so they start no release.

    ``is_monitored`` means that a label forbids its release.
    """

    name: str
    waiting: str = ""
    since: dt.datetime | None = None
    seen: tuple[str, ...] = ()
    error: str = ""
    is_monitored: bool = False


class KnownDatabase(_Fields, frozen=True):
    """The arguments with which `database create` can open a database's data. Empty ones mean the defaults."""

    name: str
    engine: str
    version: str = ""
    image: str = ""


class SiteFailure(_Fields, frozen=True):
    """``cause`` completes "the site HOST ...". ``is_partial`` means that some requests or proxies still succeed."""

    host: str
    reason: str
    cause: str
    is_partial: bool = False


class ApplicationCondition(_Fields, frozen=True):
    type: str
    status: str
    reason: str
    message: str = ""
    observed_generation: int = 0
    last_transition_time: dt.datetime | None = None


class ApplicationStatus(_Fields, frozen=True):
    """``workloads`` are written as deployment/NAME, with the main one first. ``claims`` include those of databases.

    ``version`` is the commit or image that runs. ``last_backup`` is the oldest of the claims' newest backups.
    ``data`` says whether there is any data and how much of it is backed up, and ``unprotected`` describes the rest.
    ``at_risk`` bounds the writes that the loss of its nodes would cost.
    ``writer`` is the sealed author of an edit or deletion that the leader has not handled yet. ``held_for`` keeps an
    edit in the spec although the objects differ. ``kept_options`` is the encrypted request of a first release.
    ``active_options`` apply instead of the spec's, which belong to an edit or a deploy that has not succeeded.
    ``pending_options`` has the changes of the unfinished releases, oldest first.
    ``known_databases`` includes those that were deleted while the workloads use them.
    ``updater`` is the encrypted user as whom new digests are released.
    ``released_versions`` has digests of the images that releases have given each workload, newest first.
    ``reason`` names the cause of ``health`` in one word, and holds ``since`` then. Only a problem has a ``remedy``.
    """

    observed_generation: int = 0
    urls: tuple[str, ...] = ()
    health: str = ""
    reason: str = ""
    message: str = ""
    remedy: str = ""
    since: dt.datetime | None = None
    conditions: tuple[ApplicationCondition, ...] = ()
    site_failures: tuple[SiteFailure, ...] = ()
    version: str = ""
    current_release: ReleaseSummary | None = None
    last_good_release: ReleaseSummary | None = None
    last_backup: dt.datetime | None = None
    data: str = ""
    at_risk: str = ""
    unprotected: tuple[str, ...] = ()
    workloads: tuple[str, ...] = ()
    hidden_variables: tuple[str, ...] = ()
    claims: tuple[str, ...] = ()
    databases: tuple[str, ...] = ()
    known_databases: tuple[KnownDatabase, ...] = ()
    images: tuple[FollowedImage, ...] = ()
    update: str = ""
    updater: str = ""
    writer: str = ""
    held_for: str = ""
    kept_options: str = ""
    active_options: SpecOnlyOptions | None = None
    pending_options: tuple[PendingOptions, ...] = ()
    released_versions: dict[str, str] = {}

    @property
    def ready(self) -> ApplicationCondition | None:
        return next((each for each in self.conditions if each.type == READY), None)


class Application(msgspec.Struct, frozen=True):
    """A typed view of the stored object. A malformed spec or status is empty."""

    obj: CustomObject
    spec: ApplicationSpec
    status: ApplicationStatus

    @classmethod
    def of(cls, obj: CustomObject) -> Application:
        spec = convert_or_default(obj.spec, ApplicationSpec)
        return cls(obj, spec, convert_or_default(obj.status, ApplicationStatus))

    @classmethod
    def new(cls, metadata: ObjectMeta) -> Application:
        return cls.of(CustomObject(api_version=API_VERSION, kind=KIND, metadata=metadata))

    @property
    def generation(self) -> int:
        return self.obj.metadata.generation or 0

    @property
    def has_new_spec(self) -> bool:
        return self.generation != self.status.observed_generation

    @property
    def active_options(self) -> SpecOnlyOptions:
        return self.status.active_options or SpecOnlyOptions.of(self.spec)

    @property
    def updates(self) -> UpdateOptions:
        return self.active_options.updates

    def with_status(self, status: ApplicationStatus) -> Application:
        return Application.of(with_content(self.obj, status=msgspec.json.decode(msgspec.json.encode(status))))

    def with_readiness(self, now: dt.datetime) -> Application:
        """Return the Application with the Ready condition that follows from its status and its generation."""
        status, release = self.status, self.status.current_release
        reason, message = status.reason or status.health, status.message
        if self.obj.metadata.deletion_timestamp:
            reason, message = "Deleting", ""
        elif self.has_new_spec or status.health == RELEASING:
            reason, message = RELEASING, ""
        elif status.health in (HEALTHY, SLEEPING) and status.held_for and release and release.phase != SUCCEEDED:
            reason, message = "ReleaseFailed", f"an earlier spec is running, because of this failure: {release.message}"
        value, old = str(reason in (HEALTHY, FALLING_ASLEEP, SLEEPING)), status.ready
        since = old.last_transition_time if old and old.status == value else now.replace(microsecond=0)
        ready = ApplicationCondition(READY, value, reason, message, self.generation, since)
        return self if ready == old else self.with_status(msgspec.structs.replace(status, conditions=(ready,)))

    def with_observed_spec(self, spec: ApplicationSpec) -> Application:
        """Return the Application with a spec that starts no release."""
        obj = self.obj
        if spec != self.spec:
            obj = with_content(obj, spec=msgspec.json.decode(msgspec.json.encode(spec)))
            obj = with_metadata(obj, generation=self.generation + 1)
        status = msgspec.structs.replace(self.status, observed_generation=obj.metadata.generation or 0, writer="")
        return Application.of(obj).with_status(status)
