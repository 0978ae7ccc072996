"""The applications of the fleet, one in each module."""

from argparse import ArgumentTypeError

from tests.fleet.applications.application import Application
from tests.fleet.applications.dokuwiki import DokuWiki
from tests.fleet.applications.gitea import Gitea
from tests.fleet.applications.mediawiki import MediaWiki
from tests.fleet.applications.nextjs import NextJs
from tests.fleet.applications.prefect import Prefect
from tests.fleet.applications.redmine import Redmine
from tests.fleet.applications.wagtail import Wagtail
from tests.fleet.applications.wordpress import WordPress

QUICK_APPLICATIONS = (Wagtail, Gitea, WordPress, NextJs)  # CI has no time for more
APPLICATIONS = (*QUICK_APPLICATIONS, MediaWiki, Redmine, DokuWiki, Prefect)


def choose_applications(names: str) -> list[type[Application]]:
    """Parse an option such as ``wiki,tracker``."""
    known = {each.name: each for each in APPLICATIONS}
    if unknown := [each for each in names.split(",") if each not in known]:
        raise ArgumentTypeError(f"{unknown[0]!r} is not in the fleet: choose from {', '.join(known)}")
    return [known[each] for each in dict.fromkeys(names.split(","))]
