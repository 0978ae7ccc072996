"""Builders of Ingresses with ingress-nginx annotations, and of the objects that they refer to."""

from __future__ import annotations

import base64

import yaml

from orchestr8.master.ingress.classic.annotation_reader import PREFIX
from tests.support.ingress.classic.objects import ingress, service

A, B = service("a", "10.96.0.1"), service("b", "10.96.0.2")
CLASS = {"kind": "IngressClass", "metadata": {"name": "nginx"}, "spec": {"controller": "orchestr8.io/ingress"}}
TLS = {"tls": [{"hosts": ["h.com"], "secretName": "have"}]}


def web(annotations, path="/", *, name="web", host="h.com", target="a:80", **more):
    prefixed = {PREFIX + key: value for key, value in annotations.items()}
    return ingress(name, (host, "ImplementationSpecific", path, target), annotations=prefixed, **more)


def secret(name, data):
    encoded = {key: base64.b64encode(value.encode()).decode() for key, value in data.items()}
    return {"kind": "Secret", "metadata": {"name": name, "namespace": "shop"}, "data": encoded}


def endpoints(name, *addresses):
    meta = {"name": f"{name}-1", "namespace": "shop", "labels": {"kubernetes.io/service-name": name}}
    ready = [{"addresses": [address], "conditions": {"ready": True}} for address in addresses]
    ports = [{"name": "http", "port": 8080}]
    return {"kind": "EndpointSlice", "metadata": meta, "addressType": "IPv4", "ports": ports, "endpoints": ready}


def login(name, password):
    return {"Authorization": f"Basic {base64.b64encode(f'{name}:{password}'.encode()).decode()}"}


def read_manifests(path):
    """Return a file's objects in the namespace shop. Its Services get the addresses 10.96.0.1, 10.96.0.2 and so on."""
    objects = list(yaml.safe_load_all(path.read_text()))
    for each in objects:
        each["metadata"] |= {} if each["kind"] == "IngressClass" else {"namespace": "shop"}
    for number, each in enumerate((each for each in objects if each["kind"] == "Service"), 1):
        each["spec"]["clusterIP"] = f"10.96.0.{number}"
    return [secret(each["metadata"]["name"], each["stringData"]) if "stringData" in each else each for each in objects]
