"""Host operations on behalf of pods: files, mounts, devices, measurements and probes."""
