"""The steps of `deploy` and `expose --host`: write the objects, and serve them under a host name."""
