"""Share a master's computing time among its clients, so that one client that floods it does not stop the others.

| file | question |
|---|---|
| queues.py | whose request may compute next: read this first |
| classify.py | in which queue does a request wait |
| executor.py | how does a request give way whenever it waits for something |
| threads.py | what is computed in a thread instead |
| streams.py | how many watches and other streams may a client have, and when do they end |

The reasons for this design are in docs/development/design/fairness.md.
"""
