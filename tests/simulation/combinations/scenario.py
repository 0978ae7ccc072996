"""A scenario as plain data, and its text form, which a shell can pass as one argument.

    seed=7 copy=15 shop=job; 0s move shop; 3w deploy shop crash

Each step waits after the start of the previous one: a number of seconds (s), or of writes by operations (w). Counting
writes reaches short stages of an operation, and keeps a step in its stage when a scenario shrinks.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Step:
    wait: int
    unit: str
    action: str
    arguments: tuple[str, ...] = ()

    def __str__(self) -> str:
        return " ".join((f"{self.wait}{self.unit}", self.action, *self.arguments))


@dataclass(frozen=True)
class Setup:
    """Everything that determines the cluster before the first step."""

    seed: int
    projects: tuple[tuple[str, str], ...]
    masters: int
    follows_branch: bool
    has_backups: bool
    has_blog: bool


@dataclass(frozen=True)
class Scenario:
    """``seed`` determines latencies, names and the order of tasks. Every copy of a volume takes ``copy_seconds``.

    ``projects`` pairs the sites that are Compose projects with the way in which they migrate. If there is a
    ``setup_seed``, it applies until the sites are deployed, so that several scenarios can share that work. The
    blog is a third application in the namespace, with a database of its own.
    """

    seed: int
    copy_seconds: int
    steps: tuple[Step, ...]
    projects: tuple[tuple[str, str], ...] = ()
    setup_seed: int = 0
    has_blog: bool = False

    def __str__(self) -> str:
        setup = f" setup={self.setup_seed}" if self.setup_seed else ""
        head = " ".join((f"seed={self.seed}{setup} copy={self.copy_seconds}", *map("=".join, self.projects)))
        head += " blog=yes" * self.has_blog
        return "; ".join((head, *map(str, self.steps)))

    @classmethod
    def parse(cls, text: str) -> Scenario:
        head, *rest = (part.split() for part in text.split(";"))
        settings = dict(word.split("=") for word in head)
        steps = (Step(int(wait[:-1]), wait[-1], action, tuple(arguments)) for wait, action, *arguments in rest)
        seed, copy_seconds = int(settings.pop("seed")), int(settings.pop("copy"))
        setup_seed, has_blog = int(settings.pop("setup", 0)), settings.pop("blog", "") == "yes"
        return cls(seed, copy_seconds, tuple(steps), tuple(settings.items()), setup_seed, has_blog)

    @property
    def setup(self) -> Setup:
        names = {each.action for each in self.steps}
        return Setup(
            self.setup_seed or self.seed,
            self.projects,
            masters=3 if "kill-leader" in names else 1,  # one costs half as much
            follows_branch=bool(names & {"push", "preview"}),
            has_backups=bool(names & {"back-up", "schedule-backups", "restore", "lose-host"}),
            has_blog=self.has_blog,
        )
