"""The public conformance lists of Kubernetes and Gateway API, and our test results for each listed behaviour.

`behaviours.txt` and `gateway_cases.txt` are the lists. A test declares the behaviour that it covers with a marker:
``@pytest.mark.conformance("Deployment Recreate")``. ``python -m tests.conformance`` runs those tests and writes one
page per list in docs/reference/.

A behaviour without a test needs a reason in the list, and an accepted failure is a strict `xfail`.

`make conformance` runs these tests and regenerates the conformance page and the Gateway API page. `ONLY=PATH` runs
some of them and keeps the other rows. A unit test fails when a page is out of date.
"""
