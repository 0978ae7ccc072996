"""Tests that cause an application's problem, run the command that `status` prints, and see the problem go."""

from __future__ import annotations

import datetime as dt
import json

import pytest
import trio

from orchestr8.pki import ca, certificates
from orchestr8.worker.runtime.base import RuntimeFailed
from tests.simulation.cluster.client import service
from tests.support.problems.advice import CRASH, IMAGE, MISSING_IMAGE, fixes, workload
from tests.support.runtime.images_contract import archive


def with_one_image(world):
    world.workers["w1"].runtime.images.registry = {IMAGE}


async def assert_ready(operator):
    (pod,) = json.loads(await operator.run("get pods -o json"))["items"]
    assert pod["status"]["containerStatuses"][0]["ready"]


@fixes("ErrImagePull", "ImagePullBackOff", "InvalidImageName")
@pytest.mark.parametrize(
    ("kind", "image", "reason"),
    [
        *((kind, MISSING_IMAGE, "ImagePullBackOff") for kind in ("Deployment", "StatefulSet", "DaemonSet")),
        ("Deployment", "Not:An:Image", "InvalidImageName"),
    ],
)
async def test_wrong_image(operating, autojump_clock, kind, image, reason):
    async with operating(prepare=with_one_image) as operator:
        await operator.apply(workload(kind, image=image))
        await operator.fix(reason, IMAGE=IMAGE)
        await assert_ready(operator)


@fixes("ErrImageNeverPull", "ImageUnused")
async def test_image_that_must_be_loaded_and_is_later_unused(operating, autojump_clock, tmp_path):
    (file := tmp_path / "image.tar").write_bytes(archive(IMAGE))
    async with operating() as operator:
        await operator.apply(workload("Pod", imagePullPolicy="Never"))
        await operator.fix("ErrImageNeverPull", FILE=str(file))
        await assert_ready(operator)
        await operator.run("delete pod web --wait=false")
        operator.world.masters["m1"].clock.step_seconds = 31 * 86_400
        await operator.follow(await operator.problem("ImageUnused"))
        assert "ImageUnused" not in [each["reason"] for each in await operator.problems()]


@fixes("ImageMissing")
async def test_image_that_no_node_has(operating, autojump_clock, tmp_path):
    (file := tmp_path / "image.tar").write_bytes(archive(IMAGE))
    spec = {"names": [IMAGE], "blobs": [{"digest": f"sha256:{digit * 64}", "sizeBytes": 1} for digit in "12"]}
    async with operating() as operator:
        await operator.apply(
            {"apiVersion": "orchestr8.io/v1", "kind": "LoadedImage", "metadata": {"name": "lost"}, "spec": spec}
        )
        await operator.apply(workload())
        await operator.fix("ImageMissing", FILE=str(file))
        await assert_ready(operator)


@fixes("ImageNotLoaded")
async def test_image_that_a_node_failed_to_load(operating, autojump_clock, tmp_path):
    (file := tmp_path / "image.tar").write_bytes(archive(IMAGE))
    async with operating() as operator:
        runtime = operator.world.workers["w1"].runtime
        runtime.fail = lambda verb: RuntimeFailed("the disk is full") if verb == "load_image" else None
        await operator.attempt(f"image load {file}")
        problem = await operator.problem("ImageNotLoaded")
        runtime.fail = lambda verb: None
        await operator.follow(problem, FILE=str(file))
        await operator.until_healthy()


@fixes("CreateContainerConfigError", "FailedMount")
@pytest.mark.parametrize(
    ("reason", "reference"),
    [
        ("CreateContainerConfigError", {"envFrom": [{"secretRef": {"name": "keys"}}]}),
        (
            "FailedMount",
            {
                "volumes": [{"name": "v", "configMap": {"name": "site"}}],
                "volumeMounts": [{"name": "v", "mountPath": "/v"}],
            },
        ),
    ],
)
async def test_missing_secret_or_config_map(operating, autojump_clock, reason, reference):
    async with operating() as operator:
        await operator.apply(workload(**reference))
        await operator.fix(reason)
        await assert_ready(operator)


@fixes("OOMKilled")
@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])
async def test_memory_limit_that_is_too_low(operating, autojump_clock, kind):
    async def enforce_limits(runtime):
        while True:
            await trio.sleep(0.5)
            for sandbox in await runtime.list_sandboxes():
                for each in sandbox.containers:
                    if runtime.limits(each.id).memory_bytes < 100 << 20:
                        runtime.kill(each.id, oom=True)

    async with operating() as operator:
        operator.world.nursery.start_soon(enforce_limits, operator.world.workers["w1"].runtime)
        await operator.apply(workload(kind, resources={"limits": {"memory": "64Mi"}}))
        await operator.fix("CrashLoopBackOff")
        await assert_ready(operator)


async def test_advice_for_a_crash_prints_its_log_from_the_first_crash_on(operating, autojump_clock):
    async with operating() as operator:
        await operator.apply(workload("Pod", command=CRASH))
        for seconds in (3, 10, 30):
            await trio.sleep(seconds)
            problem = json.loads(await operator.run("why web -o json"))["problem"]
            assert "SMTP_HOST is not set" in await operator.follow(problem)


@fixes("ProgressDeadlineExceeded")
async def test_rollback_is_suggested_only_to_a_revision_that_works(operating, autojump_clock):
    async with operating(prepare=with_one_image) as operator:
        await operator.apply(workload(image=MISSING_IMAGE))
        await operator.patch("deploy/web", progressDeadlineSeconds=5)
        first = await operator.problem("ProgressDeadlineExceeded")
        assert "roll" not in first["remedy"] and first["severity"] == "failure"
        explanation = await operator.follow(first)
        assert "failed to pull the image" in explanation and "orchestr8 why" not in explanation
        await operator.fix("ImagePullBackOff", IMAGE=IMAGE)

        for broken in ("a", "b"):
            await operator.run(f"set image deploy/web web={broken}")
            await trio.sleep(15)
        assert {each["severity"] for each in await operator.problems()} == {"warning"}
        await operator.fix("ProgressDeadlineExceeded")


@fixes("QuotaRefuses")
async def test_exceeded_quota(operating, autojump_clock):
    async with operating() as operator:
        await operator.run("create quota small --hard=pods=0,requests.cpu=100m")
        await operator.apply(workload(resources={"requests": {"cpu": "1"}}))
        await operator.fix("QuotaRefuses", LIMIT="2")
        await assert_ready(operator)


@fixes("JobFailed")
async def test_failed_job(operating, autojump_clock):
    async with operating() as operator:
        await operator.apply(workload("Job", command=CRASH))
        problem = await operator.problem("JobFailed")
        assert "SMTP_HOST is not set" in await operator.follow(problem)
        await operator.follow_alternative(problem)
        await operator.until_healthy()


@fixes("AddressNotServed")
async def test_external_ip_that_is_no_longer_allowed(operating, autojump_clock):
    async with operating() as operator:
        await operator.apply(service("web"))
        await operator.patch("svc/web", externalIPs=["192.0.2.7", "198.51.100.7"])
        await operator.patch("clustersettings/cluster", network={"externalIPRanges": ["192.0.2.0/24"]})
        await operator.fix("AddressNotServed")
        assert "192.0.2.7" in await operator.run("get svc web")


async def test_disabled_ingress_is_reported_beside_another_controller(operating, autojump_clock):
    other = {"apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "nginx"}}
    async with operating() as operator:
        await operator.apply(workload(), service("web"), other | {"spec": {"controller": "k8s.io/ingress-nginx"}})
        await operator.run("create ingress any --rule=a.test/=web:80")
        await operator.run("create ingress ours --class orchestr8 --rule=b.test/=web:80")
        assert (await operator.problem("IngressIsOff"))["hurts"] == "ingress default/ours"
        report = (await operator.attempt("status")).stdout
        assert "Cluster healthy" not in report and "default/any" not in report


@fixes("IngressIsOff", "IngressCertificateEnds")
async def test_disabled_ingress_and_expired_certificate(operating, autojump_clock, tmp_path):
    def issue(at):
        key, path = ca.new_key(), tmp_path / "tls.pem"
        chain = certificates.issue(ca.create(at), key.public_key(), certificates.master("web", ["a.test"]), at)
        path.write_bytes(chain)
        path.with_suffix(".key").write_bytes(ca.key_to_pem(key))
        return f"--cert={path} --key={path.with_suffix('.key')}"

    async with operating() as operator:
        operator.world.workers["w1"].runtime.images.add("localhost/orchestr8-haproxy:1")
        now = operator.world.clock.now()
        await operator.apply(workload(), service("web"))
        await operator.run(f"create secret tls tls {issue(now - dt.timedelta(days=100))}")
        await operator.run("create ingress web --rule=a.test/=web:80,tls=tls")
        await operator.follow(await operator.problem("IngressIsOff"))
        assert (await operator.problem("IngressCertificateEnds"))["severity"] == "failure"
        await operator.fix("IngressCertificateEnds", **{"--cert=FILE --key=FILE": issue(now)})
