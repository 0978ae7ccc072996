"""Enforce ResourceQuotas and LimitRanges, for both users and controllers. Pure."""
