"""The applications of the fleet, one in each module."""

from tests.fleet.applications.gitea import Gitea
from tests.fleet.applications.nextjs import NextJs
from tests.fleet.applications.wagtail import Wagtail
from tests.fleet.applications.wordpress import WordPress

APPLICATIONS = (Wagtail, Gitea, WordPress, NextJs)
