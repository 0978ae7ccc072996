"""Tests of the delivery of alerts, of their log lines, and of the advice for a broken channel."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import trio

from orchestr8.api.cluster.ingress_settings import HAPROXY_IMAGE
from orchestr8.api.pods.pod import Pod
from orchestr8.master.notifications.channels import SECRET_TYPE
from orchestr8.master.notifications.delivery import deliver
from orchestr8.master.sources.record import SourceFailure
from orchestr8.master.state.record_keys import CHANNEL_OWNER_PREFIX
from tests.support.ingress.traffic import counts, line
from tests.support.notifications.receivers import Webhook
from tests.support.problems.advice import CRASH, fixes, workload


class Receivers(dict):
    """The first message to each URL path."""

    def install(self, world):
        world.deliver = self.deliver

    async def deliver(self, settings, message, guard):
        self.setdefault(settings.address.path.strip("/"), message.body.decode())
        return ""


async def test_logs_reach_only_the_channels_of_users_who_may_read_them(operating, autojump_clock):
    async with operating(prepare=(received := Receivers()).install) as operator:
        run = operator.run
        await run("create role secrets --verb=* --resource=secrets")
        await run("create role logs --verb=get --resource=pods/log")
        await run("create rolebinding secrets --role=secrets --user=reader --user=other --user=former")
        for user in ("reader", "former"):
            await run(f"create rolebinding {user} --role=logs --user={user}")
        for name in ("admin", "plain"):
            await run(f"notify add {name} https://chat.test/{name}")
        await run("notify logs admin")
        owners = {"reader": "reader", "other": "other", "former": "former", "edited": "reader", "off": "reader"}
        for name, user in owners.items():
            await run(f"notify add {name} https://chat.test/{name} -n default --as {user} --failures-only")
            if user != "other":
                await run(f"notify logs {name} -n default --as {user}")
        for name in ("applied", "adopted"):
            await run(f"create secret generic {name} --type={SECRET_TYPE} --from-literal=url=https://chat.test/{name}")
        await run("delete rolebinding former")
        await run("""patch secret edited --as other -p '{"stringData":{"url":"https://elsewhere.test/edited"}}'""")
        await run("notify logs off -n default --off")
        await run("notify logs adopted -n default --as reader")
        assert "pods/log" in (await operator.attempt("notify logs other -n default --as other")).stderr

        await operator.apply(workload(command=CRASH))
        await operator.until(lambda _: len(received) == 9)
        assert {name for name, body in received.items() if "SMTP_HOST" in body} == {"admin", "reader", "adopted"}
        alert = json.loads(received["reader"])
        assert alert["opened"][0]["logLines"] == ["starting", "SMTP_HOST is not set"]
        assert "failure: deployment default/web" in alert["text"] and "\n| SMTP_HOST is not set\n```" in alert["text"]

        await run("delete secrets --all")
        await trio.sleep(20)
        assert (await run("get configmaps -n kube-system")).count(CHANNEL_OWNER_PREFIX) == 1


async def test_revoking_a_user_stops_the_logs_that_a_group_allowed(operating, autojump_clock):
    async with operating(prepare=(received := Receivers()).install) as operator:
        await operator.run("create rolebinding ops --clusterrole=edit --group=ops")
        for user in ("jo", "kim"):
            await operator.run(f"notify add {user} https://chat.test/{user} -n default --as {user} --as-group ops")
            await operator.run(f"notify logs {user} -n default --as {user} --as-group ops")
        await operator.run("certificate revoke kim")
        await operator.apply(workload(command=CRASH))
        await operator.until(lambda _: len(received) == 2)
        assert {name for name, body in received.items() if "SMTP_HOST" in body} == {"jo"}
        assert "no log lines, because kim has lost access" in await operator.run("notify list")


async def test_only_administrators_can_write_the_owner_of_a_channel(operating, autojump_clock):
    async with operating(workers=0) as operator:
        await operator.run("create role maps --verb=* --resource=configmaps -n kube-system")
        await operator.run("create rolebinding maps --role=maps --user=ann -n kube-system")
        result = await operator.attempt(f"create configmap {CHANNEL_OWNER_PREFIX}a -n kube-system --as ann")
        assert "only administrators" in result.stderr


async def test_a_real_webhook_gets_the_alerts_that_no_user_is_watching_for(operating, autojump_clock):
    async def deliver_in_real_time(*arguments):
        with ThreadPoolExecutor() as pool:
            return pool.submit(trio.run, deliver, *arguments).result()

    async def read_commit(*_):
        raise SourceFailure("the branch main does not exist", "create it")

    def prepare(world):
        world.deliver, world.read_commit = deliver_in_real_time, read_commit
        world.workers["w1"].runtime.images.add(HAPROXY_IMAGE)

    def received(path):
        return {each["reason"]: each["cause"] for to, body in hook.got if to == path for each in body["opened"]}

    with Webhook().serving() as hook:
        async with operating(prepare=prepare) as operator:
            run, world, host = operator.run, operator.world, operator.world.workers["w1"].host
            await run(f"notify add all http://{hook.place}/all")
            await run(f"notify add failures http://{hook.place}/failures --failures-only")
            await operator.apply(workload())
            await run("create service clusterip web --tcp=80")
            await operator.patch("clustersettings cluster", ingress={"enabled": True})
            await run("create ingress web --rule=a.test/=web:80")
            await operator.attempt("source add https://git.test/shop.git")
            await run("run alone --image=web")  # the window may not evict it
            host.updated_in_boot = host.boot_id
            await run("cluster maintenance set 'daily 00:00-23:59'")
            (proxy,) = world.stores()[0].view().list(Pod, "kube-system")
            for _ in range(6):
                minute = int(world.clock.now().timestamp() // 60)
                host.volumes.appended[proxy.metadata.uid] = line("default/a.test/web", minute, counts(100, 20))
                await trio.sleep(60)
    causes = received("/all")
    assert "20% of the requests for a.test failed" in causes["HighErrorRate"]
    assert "the branch main does not exist" in causes["SourceFailed"]
    assert "default/alone" in causes["RebootFailed"]
    assert received("/failures").keys() == {"RebootFailed"}


@fixes("ChannelUnusable")
async def test_misconfigured_channel(operating, autojump_clock):
    async with operating(workers=0, prepare=Receivers().install) as operator:
        await operator.run(f"create secret generic chat --type={SECRET_TYPE} --from-literal=url=nonsense")
        await operator.fix("ChannelUnusable")
