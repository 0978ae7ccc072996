"""The requests, plans and objects of applications, their databases and their copies. Pure.

The leader executes them in master/applications/.
"""
