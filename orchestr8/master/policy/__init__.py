"""Rules that apply to users and controllers alike: pod admission, quotas and outbound address checks."""
