"""Find what is wrong in the cluster, as problems of orchestr8/problems.py. Pure."""
