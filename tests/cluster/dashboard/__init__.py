"""Tests of the dashboard in a browser.

The dashboard tests drive Debian's Chromium through Playwright. They fail on any console error or violation of the
content security policy, and check accessibility with axe-core. Only a failed test saves screenshots, in
`.tmp/screenshots/`. look.py shows a page without root.
"""
