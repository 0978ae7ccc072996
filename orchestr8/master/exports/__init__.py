"""Hold an application's data still while a client exports it."""
