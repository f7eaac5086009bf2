"""The last release without cloud identities rejects a configuration that contains an identity."""

import signal

from tests.support.releases import release_installation


async def test_older_replica_rejects_an_identity_setting_as_an_unknown_key(sandbox, tmp_path, new_database, receiver):
    old = release_installation("33e3bd7", sandbox, tmp_path, new_database, fresh=False)
    try:
        old.configure({"shop": {"url": receiver.url()}})
        assert (await old.command("migrate")).code == 0
        running = await old.start()
        old.configure({"shop": {"url": receiver.url(), "auth": {"google": {}}}})
        running.signal(signal.SIGHUP)
        refusal = "destinations.shop.auth.google: unknown key"
        assert refusal in (await running.event("configuration_refused", level="error"))["why"]
        started = await old.command("run")
        assert started.code != 0
        assert refusal in started.error
    finally:
        await old.close()
