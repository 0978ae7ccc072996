"""Environment variables for the Go programs that tests run."""

# kubectl and Podman are started thousands of times, and by default spend a tenth of each start collecting garbage.
QUICK_START = {"GOGC": "400"}
