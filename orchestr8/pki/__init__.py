"""Certificates, keys and tokens: the cluster CA, joining, kubeconfigs and encryption keys."""
