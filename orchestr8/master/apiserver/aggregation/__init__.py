"""Serve the groups of the API that other servers add by an APIService, such as metrics-server and KEDA.

| file | question |
|---|---|
| handler.py | which requests are passed on, and what does discovery show of them: read this first |
| requests.py | which servers are there, what right does a request need, and how is its user named to the server |
| client.py | how does a request reach the server |
| documents.py | what do a server's discovery documents become in ours |
| availability.py | is a server available |

Source: Kubernetes, "Kubernetes API Aggregation Layer" and "Configure the Aggregation Layer".
"""
