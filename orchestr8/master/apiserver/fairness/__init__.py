"""Share a master's CPU time between clients, so that one client's flood of requests cannot starve the others.

| file | purpose |
|---|---|
| queues.py | choosing the request that runs next; read this first |
| classify.py, flow_schemas.py | assigning a request to a queue |
| executor.py | running requests step by step, yielding at every wait |
| threads.py | moving expensive work to threads |
| streams.py | limiting and reauthorizing watches and other streams |

See docs/development/design/fairness.md for the rationale.
"""
