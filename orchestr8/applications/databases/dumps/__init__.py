"""Translate another server's SQL dump into the input of an import script. Pure.

A lexer splits the dump into statements, and a translator keeps, changes or leaves out each whole statement. The output
keeps the dump's line numbers, for the clients' errors. It holds only one statement or row at a time.
"""
