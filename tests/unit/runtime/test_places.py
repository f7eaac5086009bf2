"""The lines for the places at a server."""

import asyncio
import random

import pytest

from relay.runtime.places import Places


class Line:
    """Places that the test holds while others line up."""

    def __init__(self, rng=None, size=1):
        self.now_s = 0.0
        self.places = Places(size, rng, lambda: self.now_s)
        self.admitted, self.tasks, self.urgent = [], {}, {}

    async def join(self, name, *, urgent=False):
        self.urgent[name] = asyncio.Event()
        if urgent:
            self.urgent[name].set()
        self.tasks[name] = asyncio.create_task(self._take(name))
        await turns()

    async def _take(self, name):
        async with self.places.taken(name, self.urgent[name]):
            self.admitted.append(name)

    def held(self, name="test"):
        return self.places.taken(name, asyncio.Event())

    async def order(self):
        await asyncio.wait(self.tasks.values())
        return self.admitted


async def turns():
    for _ in range(5):
        await asyncio.sleep(0)


async def test_urgent_holders_and_others_alternate():
    line = Line()
    async with line.held():
        for name in ("a", "b", "c", "X", "Y"):
            await line.join(name, urgent=name.isupper())

    assert await line.order() == ["X", "a", "Y", "b", "c"]


async def test_replicas_take_the_same_line_in_different_orders():
    orders = []
    for seed in (1, 2):
        line = Line(random.Random(seed))
        async with line.held():
            for name in "abcdefgh":
                await line.join(name)
        orders.append(await line.order())

    assert orders[0] != orders[1]
    assert sorted(orders[0]) == sorted(orders[1]) == list("abcdefgh")


async def test_none_that_comes_during_a_round_overtakes_those_of_the_round():
    line = Line(random.Random(1))
    async with line.held():
        for name in "abcdefghijklmnopqrst":
            await line.join(name)
    await line.join("late")
    assert len(line.admitted) < 10

    assert (await line.order())[-1] == "late"


async def test_one_that_waits_changes_lines_when_it_becomes_urgent():
    line = Line()
    async with line.held():
        for name in "abc":
            await line.join(name)
        line.urgent["c"].set()
        await turns()

    assert await line.order() == ["c", "a", "b"]


async def test_a_place_that_is_given_to_a_cancelled_holder_goes_to_the_next():
    line = Line()
    async with line.held():
        for name in "abc":
            await line.join(name)
        line.tasks["b"].cancel()
        await turns()
    line.tasks["a"].cancel()

    assert await line.order() == ["c"]


async def test_only_one_holder_has_to_leave_for_each_that_waits():
    line = Line()
    async with line.held():
        assert not line.places.wanted
        await line.join("a")
        assert line.places.wanted
        line.places.leave_soon("test")
        assert not line.places.wanted

    assert await line.order() == ["a"]


async def test_the_line_does_not_count_on_a_holder_that_is_slow_to_leave():
    line = Line()
    async with line.held():
        await line.join("a")
        line.places.leave_soon("test")
        line.now_s = 5
        assert line.places.wanted
    await line.order()


@pytest.mark.parametrize(
    ("stalled_s", "respite_s", "over"),
    [(0.5, 0, []), (1, 0, ["first"]), (2, 0, ["first", "second"]), (60, 60, []), (61, 60, ["first"])],
)
async def test_turns_end_one_after_another_while_the_line_stands_still(stalled_s, respite_s, over):
    line = Line(size=2)
    async with line.held("first"), line.held("second"):
        line.now_s = 10
        await line.join("a")
        line.now_s += stalled_s
        assert [name for name in ("first", "second") if line.places.is_over(name, respite_s=respite_s)] == over
    await line.order()
