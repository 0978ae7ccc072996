"""Tests that an external metrics adapter, registered like KEDA's, scales a Deployment in a real cluster."""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from tests.cluster.api import until
from tests.cluster.cluster import Cluster
from tests.cluster.lab.segment import PREFIX
from tests.cluster.manifests import deployment
from tests.cluster.space import space
from tests.support.apiserver.aggregation.api_services import SERVICES, api_service
from tests.support.apiserver.proxy.pods import server_tls

GROUP = "external.metrics.k8s.io"
OUTSIDE_IP = f"{PREFIX}.1"  # the segment itself
AUTHENTICATION = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication"


@contextmanager
def adapter(cluster: Cluster) -> Iterator[int]:
    """Serve a queue length of 30, only to the front proxy and only for authorised users. Yield the port."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            who = {"user": self.headers["X-Remote-User"], "groups": self.headers.get_all("X-Remote-Group")}
            spec = {**who, "resourceAttributes": {"verb": "list", "group": GROUP, "resource": "queue"}}
            path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
            review = cluster.api.request("POST", path, {"spec": spec}, timeout_seconds=30)
            self.send_response(200 if review["status"]["allowed"] else 403)
            self.end_headers()
            self.wfile.write(json.dumps({"resources": [], "items": [{"value": "30"}]}).encode())

        def log_message(self, format: str, *args: Any) -> None:
            pass

    tls = server_tls()
    tls.verify_mode = ssl.CERT_REQUIRED
    published = until("the front proxy is published", lambda: cluster.api.get(AUTHENTICATION), holds=bool)
    tls.load_verify_locations(cadata=published["data"]["requestheader-client-ca-file"])
    with cluster.inside(ThreadingHTTPServer, (OUTSIDE_IP, 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def test_an_autoscaler_follows_the_metric_of_an_adapter(cluster: Cluster) -> None:
    metric = {"metric": {"name": "queue"}, "target": {"type": "AverageValue", "averageValue": "10"}}
    scaled = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "work"}
    autoscaler = {"scaleTargetRef": scaled, "maxReplicas": 5, "metrics": [{"type": "External", "external": metric}]}
    with space(cluster.api, "adapter") as here, adapter(cluster) as port:
        named = {"metadata": {"name": "adapter"}}
        here.create(
            {"kind": "Service", **named, "spec": {"ports": [{"port": 443}]}},
            {"kind": "Endpoints", **named, "subsets": [{"addresses": [{"ip": OUTSIDE_IP}], "ports": [{"port": port}]}]},
            deployment("work", replicas=1, nodeSelector={"no": "where"}),
            {"kind": "HorizontalPodAutoscaler", **named, "spec": autoscaler},
        )
        service = {"name": "adapter", "namespace": here.name}
        cluster.api.request(
            "POST", SERVICES, api_service(GROUP, "v1beta1", service=service, insecureSkipTLSVerify=True)
        )
        try:
            cluster.kubectl("wait", "--for=condition=Available", f"apiservice/v1beta1.{GROUP}", "apiservice/v1.apps")
            assert '"30"' in cluster.kubectl("get", "--raw", f"/apis/{GROUP}/v1beta1/namespaces/{here.name}/queue")
            # The autoscaler runs every 15 s, and its first run may come before the adapter is available.
            here.when("Deployment", "work", "is scaled to 3", lambda each: each["spec"]["replicas"] == 3, seconds=90)
        finally:
            cluster.api.request("DELETE", f"{SERVICES}/v1beta1.{GROUP}")
