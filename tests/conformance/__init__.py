"""The public conformance lists of Kubernetes and of Gateway API, and what our tests say of each behaviour on them.

`behaviours.txt` and `gateway_cases.txt` are the lists. A test proves a behaviour by naming it:
``@pytest.mark.conformance("Deployment Recreate")``;
``python -m tests.conformance`` runs those tests and writes a page for each list in docs/reference/.
"""
