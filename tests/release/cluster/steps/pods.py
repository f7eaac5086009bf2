"""Cluster test steps that restart, scale, evict and delete pods, or rotate their secret, between upgrades."""

import asyncio
import base64
import json
import re
import secrets
import shlex

from aiohttp import web

import outbox_receiver
from tests.release.cluster.helm_release import REPLICAS, UPGRADE, HelmRelease
from tests.release.cluster.terminal import until
from tests.release.cluster.traffic import ENTITIES, respond_slowly
from tests.support.receiver import Arrival

IMPORTED = "python -v -c 'import relay.cli.main, relay.runtime.run' 2>&1 | grep '^# code object from'"


async def find_bytecode(release: HelmRelease) -> None:
    """The image's precompiled bytecode is still valid after the image is archived and unpacked on a node."""
    files = (await release.kubectl(f"exec deploy/relay -- {IMPORTED}")).splitlines()
    compiled = [file for file in files if not file.endswith(".pyc'")]
    assert not compiled, f"a pod compiles {len(compiled)} modules at every start: {compiled[:3]}"


async def rotate_secret(release: HelmRelease) -> None:
    """Pods switch from the old signing secret to the new secret without being replaced."""
    before, first = await release.pod_names(), len(release.traffic.arrivals("billing"))
    old, new = await release.signing_secret(), f"whsec_{base64.b64encode(secrets.token_bytes(32)).decode()}"
    assert _signed(release.traffic.arrivals("billing")[-1], old)
    await release.kubectl(
        f"patch secret relay-billing --patch {shlex.quote(json.dumps({'stringData': {'secret': new}}))}"
    )
    checked = first

    def only_the_new_secret_signs() -> bool:
        nonlocal checked
        arrivals = release.traffic.arrivals("billing")
        assert all(_signed(each, old) or _signed(each, new) for each in arrivals[checked:])
        checked = len(arrivals)
        return all(_signed(each, new) for each in arrivals[-10 * ENTITIES :])

    await until(only_the_new_secret_signs, "jobs signed with the new secret")
    assert await release.pod_names() == before


async def restart(release: HelmRelease) -> None:
    before = await release.pod_names()
    await release.type("rollout restart deploy/relay")
    await release.rolled_out()
    assert not before & await release.pod_names()


async def scale(release: HelmRelease) -> None:
    """Upgrades and rollbacks work after `kubectl scale`, and `replicaCount` can still set the number of replicas."""
    await release.type("scale deploy/relay")
    await release.rolled_out()
    await release.traffic.caught_up()
    await release.upgrade()
    # Helm 4 uses server-side apply, so kubectl now owns `spec.replicas` and its value stays.
    assert len(await release.pods()) == (2 if release.major == "3" else 3)

    release.values["replicaCount"] = 1
    if release.major != "3":
        refusal = await release.terminal.refused(release.documented(UPGRADE))
        advice = re.search(r"Nothing was changed. Run `(kubectl .*?)`", refusal)
        assert advice, refusal
        await release.terminal.run(advice[1])
    await release.upgrade()
    assert len(await release.pods()) == 1

    del release.values["replicaCount"]
    if release.major == "3":
        await release.type("helm rollback")
    else:
        *_, wanted, _ = json.loads(await release.terminal.run(f"{release.documented('helm history')} --output json"))
        # The rejected rollback adds a revision, so the forced rollback must specify its target revision.
        assert "conflict" in await release.terminal.refused(release.documented("helm rollback"))
        await release.terminal.run(release.documented("--force-conflicts").replace("REVISION", str(wanted["revision"])))
    await release.rolled_out()
    assert len(await release.pods()) == (2 if release.major == "3" else 3)
    await release.upgrade()
    assert len(await release.pods()) == 2


async def evict(release: HelmRelease) -> None:
    """Evicts each pod as a node drain would, waiting until the PodDisruptionBudget allows the next eviction."""

    async def allowed() -> bool:
        return bool((await release.terminal.get("poddisruptionbudget/relay"))["status"]["disruptionsAllowed"] == 1)

    before = await release.pod_names()
    for name in before:
        await until(allowed, "the budget to allow an eviction")
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}})
        address = f"/api/v1/namespaces/{release.terminal.namespace}/pods/{name}/eviction"
        await release.kubectl(f"create --raw {address} --filename - <<<{shlex.quote(eviction)}")
        await release.rolled_out()
    assert not before & await release.pod_names()


async def delete_by_force(release: HelmRelease) -> None:
    """Kills every pod with requests in flight. Those requests are sent again after their leases expire."""
    held: set[str] = set()

    async def never(arrival: Arrival) -> web.StreamResponse:
        held.add(arrival.key)
        return await asyncio.Future()

    release.receiver.responder = never
    await until(lambda: held, "a request in flight")
    await release.kubectl(f"delete pods --selector {REPLICAS.format('relay')} --force --grace-period=0")
    release.receiver.responder = respond_slowly
    await release.rolled_out()
    await until(lambda: held <= release.traffic.completed("billing"), "the requests in flight to be repeated")


def _signed(arrival: Arrival, secret: str) -> bool:
    try:
        outbox_receiver.verify(arrival.headers, arrival.body, [secret])
    except outbox_receiver.SignatureError:
        return False
    return True
