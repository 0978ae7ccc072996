"""API aggregation: groups that other servers, such as metrics-server and KEDA, add with an APIService.

| file | purpose |
|---|---|
| handler.py | forwarding requests and extending discovery; read this first |
| requests.py | the registered servers, required permissions and identity headers |
| client.py | sending requests to a server |
| documents.py | converting a server's discovery documents |
| availability.py | health checks and the Available condition |

Source: Kubernetes, "Kubernetes API Aggregation Layer" and "Configure the Aggregation Layer".
"""
