"""The ``proxy`` subresource of pods, Services and nodes, which forwards HTTP requests.

| file | purpose |
|---|---|
| handler.py | the path of a request to the pod and back; read this first |
| exchange.py | sending the request and relaying the response |
| nodes.py | proxying to a node's kubelet API |
| targets.py | resolving the path to a pod and port |
| headers.py | filtering headers and rewriting the pod's URLs |
| html_links.py | rewriting links in HTML |

Source: Kubernetes, "Access Services Running on Clusters" and the reference of ``connect...Proxy``.
"""
