"""The helpers in `relay.tasks` ensure that no task outlives the coroutine that started it."""

import asyncio
import contextlib
import gc

import pytest

from relay.tasks import background_task, cancel, race


async def for_ever() -> None:
    await asyncio.Event().wait()


async def quick_result() -> int:
    return 42


class Stubborn:
    """Ignores its first cancellation, as psycopg does while it waits for an unresponsive server."""

    def __init__(self) -> None:
        self.started, self.ignored, self.has_ended = asyncio.Event(), asyncio.Event(), False

    async def run(self) -> None:
        self.started.set()
        with contextlib.suppress(asyncio.CancelledError):
            await for_ever()
        self.ignored.set()
        try:
            await for_ever()
        finally:
            self.has_ended = True


async def test_background_task_is_canceled_repeatedly_until_it_ends() -> None:
    work = Stubborn()
    async with background_task(work.run(), "stubborn"):
        await work.started.wait()
    assert work.has_ended


async def test_race_helper_ends_its_tasks_even_if_the_caller_is_canceled() -> None:
    work = Stubborn()
    caller = asyncio.create_task(race(work.run(), quick_result()))
    await work.ignored.wait()
    caller.cancel()
    with pytest.raises(asyncio.CancelledError):
        await caller
    assert work.has_ended


async def test_exception_raised_by_a_task_during_cancellation_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    started = asyncio.Event()

    async def fail() -> None:
        started.set()
        with contextlib.suppress(asyncio.CancelledError):
            await for_ever()
        raise ConnectionError

    tasks = [asyncio.create_task(fail())]
    await started.wait()
    await cancel(tasks)
    tasks.clear()
    await asyncio.sleep(0)  # let the event loop drop its reference to the task
    gc.collect()
    assert "ConnectionError" not in caplog.text


async def test_race_helper_cancels_the_second_task_if_the_first_finishes() -> None:
    work, rival = await race(quick_result(), for_ever())
    assert (work.result(), rival.cancelled()) == (42, True)


async def test_race_helper_cancels_the_first_task_if_the_second_finishes() -> None:
    work, rival = await race(for_ever(), quick_result())
    assert (work.cancelled(), rival.result()) == (True, 42)
