"""Node plugins: programs that serve gRPC on a socket in the kubelet directory, such as CSI drivers."""
