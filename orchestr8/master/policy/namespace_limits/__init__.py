"""Enforce ResourceQuotas and LimitRanges, for both users and controllers. Pure.

| file | purpose |
|---|---|
| quota_enforcement.py | check a write against the ResourceQuotas and charge it to them |
| quota_usage.py | compute how much of a ResourceQuota an object uses |
| limit_ranges.py | apply LimitRange defaults to pods and reject violations |
"""
