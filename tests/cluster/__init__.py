"""Tests of real clusters with Podman.

Each host is a set of namespaces. Most tests share one cluster with two workers. It has one master, or three if any
selected test has `@pytest.mark.three_masters`. A test that requests the `cluster` fixture may kill, freeze, partition
or power off anything, and the fixture repairs the cluster afterwards. `space` provides a Kubernetes namespace, and
`lab_of` creates separate hosts. A failure report includes the pods, the latest warnings and the end of every log.
"""
