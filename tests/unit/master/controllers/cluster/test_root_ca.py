from __future__ import annotations

import pytest

from orchestr8.api.core.configuration import ConfigMap
from orchestr8.api.meta import ObjectMeta
from orchestr8.master.controllers.cluster.cluster_defaults import RootCertificate
from orchestr8.pki.authorities import Authorities
from orchestr8.pki.trust import Trust
from orchestr8.store.command import Key
from orchestr8.store.plan import Create, Update
from tests.support.apiserver.fakes import AUTHORITY
from tests.support.controllers.cluster import World

KEY = Key("Namespace", "", "default")
CERTIFICATE = {"ca.crt": AUTHORITY.certificate_pem.decode()}


@pytest.mark.conformance("RootCA ConfigMap test")
def test_root_ca_config_map_is_created_and_repaired() -> None:
    world = World()
    (made,) = RootCertificate.decide(world.view, KEY, world.now, Trust(Authorities(AUTHORITY))).writes
    assert isinstance(made, Create) and isinstance(made.obj, ConfigMap) and made.obj.data == CERTIFICATE
    world.put(made.obj)
    assert not RootCertificate.decide(world.view, KEY, world.now, Trust(Authorities(AUTHORITY))).writes
    world.put(ConfigMap(metadata=ObjectMeta(name="kube-root-ca.crt", namespace="default"), data={"x": "y"}))
    (repaired,) = RootCertificate.decide(world.view, KEY, world.now, Trust(Authorities(AUTHORITY))).writes
    assert isinstance(repaired, Update) and isinstance(repaired.obj, ConfigMap) and repaired.obj.data == CERTIFICATE
