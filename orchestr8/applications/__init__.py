"""The requests, plans and objects of applications, their databases and their copies. Pure.

The leader carries them out in master/applications/.
"""
