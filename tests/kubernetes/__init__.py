"""Tests that compare our API with kube-apiserver.

The `kubernetes_server` fixture starts the real kube-apiserver 1.34 with etcd on 127.0.0.1. The tests send the same
requests to both servers and compare the status, the warnings and the object. A difference fails the test unless
`known_differences.py` gives a reason for it.

`test_admission.py` sends each kind of request with each kind of answer from a webhook or policy, and also compares the
reviews. `test_webhook_certificates.py` compares which certificates are accepted.

`test_odd_objects.py` sets each field of each kind to unusual values. It tries every tenth case, or all of them with
`O8_ODD_STEP=1`. When Kubernetes rejects such an object, the test only requires that we do not return 500, because we
accept some of them.
"""
