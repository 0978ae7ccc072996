"""The public conformance lists of Kubernetes and Gateway API, and our test results for each listed behaviour.

`behaviours.txt` and `gateway_cases.txt` are the lists. A test declares the behaviour that it covers with a marker:
``@pytest.mark.conformance("Deployment Recreate")``. ``python -m tests.conformance`` runs those tests and writes one
page per list in docs/reference/.
"""
