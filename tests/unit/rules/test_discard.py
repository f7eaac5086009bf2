"""Which jobs of a lane the rules discard."""

import math
from dataclasses import replace

import pytest

from relay.model.destination import Destination
from relay.model.discard import LaneJob
from relay.rules.matching.discard import lane_discards
from relay.rules.matching.topics import matches

SHOP = Destination("shop", "", latest_only=("price", "stock.*"))
PRICE = LaneJob(
    0, "e", "price", waits=True, due=True, revived=False, holds_position=False, expires_in_s=math.inf, age_s=1
)


def decided(*changes: dict[str, object], rejected: tuple[int, ...] = (), **settings: object) -> dict[int, object]:
    """Returns for jobs 1, 2 … with these differences from PRICE: the successor of each discarded one, or its reason."""
    lane = [PRICE._replace(id=id_, **each) for id_, each in enumerate(changes, 1)]
    return {
        each.id: each.superseded_by or each.reason for each in lane_discards(lane, replace(SHOP, **settings), rejected)
    }


def test_the_newest_version_supersedes_all_before_it() -> None:
    assert decided({}, {}, {}) == {1: 3, 2: 3}


def test_a_job_of_another_topic_is_neither_skipped_nor_overtaken() -> None:
    assert decided({}, {}, {"topic": "note"}, {"topic": "note"}, {}, {}) == {1: 2, 5: 6}


def test_two_listed_topics_do_not_supersede_each_other() -> None:
    assert decided({"topic": "stock.a"}, {"topic": "stock.b"}, {"topic": "stock.b"}) == {2: 3}


@pytest.mark.parametrize("successor", [{"due": False}, {"waits": False}, {"expires_in_s": 60.0}], ids=str)
def test_a_successor_must_be_due_wait_and_expire_no_earlier(successor: dict[str, object]) -> None:
    assert decided({"expires_in_s": 61.0}, successor) == {}


def test_a_successor_may_expire_at_the_same_time() -> None:
    assert decided({"expires_in_s": 60.0}, {"expires_in_s": 60.0}) == {1: 2}


def test_max_age_counts_as_an_expiry_of_the_successor() -> None:
    assert decided({"age_s": 1}, {"age_s": 2}, max_age_s=60) == {}
    assert decided({"age_s": 2}, {"age_s": 1}, max_age_s=60) == {1: 2}


def test_the_newest_version_that_passes_the_filter_stays() -> None:
    assert decided({}, {}, {}, rejected=(3,)) == {1: 2, 3: "filtered"}
    assert decided({}, {}, {}, rejected=(2,)) == {1: 3, 2: "filtered"}


def test_an_expired_version_supersedes_none() -> None:
    assert decided({}, {"expires_in_s": 0.0}) == {2: "expired"}
    assert decided({"age_s": 59}, {"age_s": 60}, max_age_s=60) == {2: "expired"}


@pytest.mark.parametrize("job", [{"revived": True}, {"waits": False}], ids=str)
def test_no_rule_applies_to_a_job_that_was_revived_runs_or_is_dead(job: dict[str, object]) -> None:
    assert decided(job | {"expires_in_s": -1.0}, {}, rejected=(1,)) == {}


def test_a_revived_job_that_the_filter_rejects_supersedes_none() -> None:
    assert decided({}, {"revived": True}, rejected=(2,)) == {}


def test_the_job_with_the_lanes_place_in_the_queue_stays_until_its_claim_or_expiry() -> None:
    assert decided({"holds_position": True}, {}, {}) == {2: 3}
    assert decided({"holds_position": True, "expires_in_s": -1.0}, {}) == {1: "expired"}


def test_topics_are_listed_as_in_a_subscription() -> None:
    topics = ("price", "prices", "stock", "stock.a.b", "relay.job.dead")
    assert [topic for topic in topics if matches(SHOP.latest_only, topic)] == ["price", "stock.a.b"]
    assert [topic for topic in topics if not matches(["*"], topic)] == ["relay.job.dead"]
