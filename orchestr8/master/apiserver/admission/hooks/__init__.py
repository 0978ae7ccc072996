"""Admission webhooks and policies.

| file | purpose |
|---|---|
| review.py | the request as webhooks and expressions see it, in the API version that they want |
| matching.py | finding the webhooks and policies that match a request, and their parameters |
| webhooks.py | calling webhooks in order and applying their responses |
| mutating_policies.py | applying MutatingAdmissionPolicies |
| validating_policies.py | evaluating ValidatingAdmissionPolicies |
"""
