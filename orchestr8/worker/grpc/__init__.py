"""gRPC over Unix sockets, built on h2 because no gRPC library supports trio. Imported only once a node has plugins."""
