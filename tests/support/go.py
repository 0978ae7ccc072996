"""Hold the environment in which tests run programs that are written in Go."""

# kubectl and Podman are started thousands of times, and by default spend a tenth of each start collecting garbage.
QUICK_START = {"GOGC": "400"}
