"""Which jobs of a lane are discarded by `latest_only`, expiry and filters."""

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


def discards(*changes: dict[str, object], rejected: tuple[int, ...] = (), **settings: object) -> dict[int, object]:
    """Applies the discard rules to a lane of jobs 1, 2, ..., each a copy of `PRICE` with the given changes.

    Returns a map from each discarded job's id to the id of the job that supersedes it, or else to the reason.
    """
    lane = [PRICE._replace(id=id_, **each) for id_, each in enumerate(changes, 1)]
    return {
        each.id: each.superseded_by or each.reason for each in lane_discards(lane, replace(SHOP, **settings), rejected)
    }


def test_newest_job_of_a_latest_only_topic_supersedes_all_earlier_jobs() -> None:
    assert discards({}, {}, {}) == {1: 3, 2: 3}


def test_latest_only_does_not_supersede_across_a_job_of_another_topic() -> None:
    assert discards({}, {}, {"topic": "note"}, {"topic": "note"}, {}, {}) == {1: 2, 5: 6}


def test_different_latest_only_topics_do_not_supersede_each_other() -> None:
    assert discards({"topic": "stock.a"}, {"topic": "stock.b"}, {"topic": "stock.b"}) == {2: 3}


@pytest.mark.parametrize("successor", [{"due": False}, {"waits": False}, {"expires_in_s": 60.0}], ids=str)
def test_job_supersedes_another_only_if_it_is_due_waiting_and_does_not_expire_sooner(
    successor: dict[str, object],
) -> None:
    assert discards({"expires_in_s": 61.0}, successor) == {}


def test_superseding_job_may_expire_at_the_same_time() -> None:
    assert discards({"expires_in_s": 60.0}, {"expires_in_s": 60.0}) == {1: 2}


def test_job_does_not_supersede_an_earlier_job_that_would_outlive_it_under_max_age_s() -> None:
    assert discards({"age_s": 1}, {"age_s": 2}, max_age_s=60) == {}
    assert discards({"age_s": 2}, {"age_s": 1}, max_age_s=60) == {1: 2}


def test_newest_job_that_passes_the_filter_is_kept() -> None:
    assert discards({}, {}, {}, rejected=(3,)) == {1: 2, 3: "filtered"}
    assert discards({}, {}, {}, rejected=(2,)) == {1: 3, 2: "filtered"}


def test_expired_job_supersedes_no_other_job() -> None:
    assert discards({}, {"expires_in_s": 0.0}) == {2: "expired"}
    assert discards({"age_s": 59}, {"age_s": 60}, max_age_s=60) == {2: "expired"}


@pytest.mark.parametrize("job", [{"revived": True}, {"waits": False}], ids=str)
def test_discard_rules_skip_replayed_redriven_running_and_dead_jobs(job: dict[str, object]) -> None:
    assert discards(job | {"expires_in_s": -1.0}, {}, rejected=(1,)) == {}


def test_replayed_or_redriven_job_that_the_filter_rejects_supersedes_no_other_job() -> None:
    assert discards({}, {"revived": True}, rejected=(2,)) == {}


def test_job_that_holds_its_entitys_place_in_the_queue_can_expire_but_is_not_superseded() -> None:
    assert discards({"holds_position": True}, {}, {}) == {2: 3}
    assert discards({"holds_position": True, "expires_in_s": -1.0}, {}) == {1: "expired"}


def test_latest_only_matches_topics_with_subscription_patterns() -> None:
    topics = ("price", "prices", "stock", "stock.a.b", "relay.job.dead")
    assert [topic for topic in topics if matches(SHOP.latest_only, topic)] == ["price", "stock.a.b"]
    assert [topic for topic in topics if not matches(["*"], topic)] == ["relay.job.dead"]
