"""The API verbs. objects.py implements get, create, update, patch and delete; other modules cover the rest.

writes.py stores a change, selection.py selects the objects of a request, and options.py parses write options.
"""
