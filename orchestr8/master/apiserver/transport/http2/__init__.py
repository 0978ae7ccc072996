"""HTTP/2 for the API, with the h2 library. It lets all requests and watches of a client share one connection."""
