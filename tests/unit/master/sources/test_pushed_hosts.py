"""The host names that a pushed file must be allowed to use."""

from orchestr8.applications.objects import https_ingress
from orchestr8.master.sources.pushed_hosts import rerouted_hosts


def test_new_path_on_a_served_host_counts_as_a_new_route():
    before, after = (https_ingress("web", "shop", "a.test", 80, {}) for _ in range(2))
    live = {("Ingress", "web"): before}
    assert (rerouted_hosts([after], {}), rerouted_hosts([after], live)) == (["a.test"], [])
    after["spec"]["rules"][0]["http"]["paths"][0]["path"] = "/login"
    assert rerouted_hosts([after], live) == ["a.test"]
