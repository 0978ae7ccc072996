"""Node plugins for tests. They are built on grpcio and Google's protobuf, so they share no code with the worker."""
