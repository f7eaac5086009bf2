"""The chaos run's oracle notices each way in which databases can be mixed up."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from tests.stress.chaos import oracle
from tests.stress.chaos.database_tags import database_tag, find_tags
from tests.stress.chaos.multidb_oracle import PAGE_KINDS, Page, Record, check, check_page_coverage, check_slots
from tests.stress.chaos.responder import ReceivedRequest, success_status

# Both databases have a job with the same id and key.
RECORDS = {name: Record({(1, "a", database_tag(name).encode())}) for name in ("db1", "db2")}
TO_DESTINATION = ReceivedRequest(
    "block", 1, None, "a", database_tag("db1").encode(), "r", redrive=False, attempt=1, began_s=0.0
)
TO_ENDPOINT = replace(TO_DESTINATION, destination="endpoint-1", database="db1")


def found(
    *arrivals: ReceivedRequest, records: dict[str, Record] = RECORDS, pages: Sequence[Page] = ()
) -> dict[str, int]:
    result = oracle.RunResult(0)
    check(records, arrivals, pages, result)
    figures = {name: number for name in ("misnamed", "misplaced", "crossed") if (number := getattr(result, name))}
    assert len(result.faults) == sum(figures.values())
    return figures


def test_data_attributed_to_the_correct_database_is_not_a_violation() -> None:
    settled = replace(
        RECORDS["db1"], successes=[(1, success_status("db1"))], failures=[(1, database_tag("db1")), (1, "")]
    )
    page = Page("portal", "db1", "/", 200, find_tags(f"<p>{database_tag('db1')}</p>"))
    named = replace(TO_DESTINATION, relay_database="db1")
    assert found(named, TO_ENDPOINT, records=RECORDS | {"db1": settled}, pages=[page]) == {}


@pytest.mark.parametrize("header", ["db2", "db3", "", None])
def test_wrong_or_missing_database_header_is_a_violation(header: str | None) -> None:
    assert found(replace(TO_DESTINATION, relay_database=header)) == {"misnamed": 1}


def test_database_header_sent_to_an_endpoint_is_a_violation() -> None:
    assert found(replace(TO_ENDPOINT, relay_database="db1")) == {"misnamed": 1}


@pytest.mark.parametrize(("header", "figures"), [(None, {}), ("", {"misnamed": 1})])
def test_database_header_in_single_database_mode_is_a_violation(header: str | None, figures: dict[str, int]) -> None:
    assert found(replace(TO_DESTINATION, relay_database=header), records={"": RECORDS["db1"]}) == figures


def test_event_delivered_to_another_databases_endpoint_is_detected() -> None:
    assert found(replace(TO_ENDPOINT, database="db2")) == {"crossed": 1}


@pytest.mark.parametrize(
    "outcome", [{"successes": [(1, success_status("db2"))]}, {"failures": [(1, database_tag("db2"))]}]
)
def test_outcome_stored_in_the_wrong_database_is_detected(outcome: dict[str, list]) -> None:
    assert found(records=RECORDS | {"db1": replace(RECORDS["db1"], **outcome)}) == {"misplaced": 1}


@pytest.mark.parametrize("kind", PAGE_KINDS)
def test_page_showing_another_databases_data_is_detected(kind: str) -> None:
    page = Page(kind, "db1", "/", 200, find_tags(f"{database_tag('db1')} {database_tag('db10')}"))
    assert found(pages=[page]) == {"crossed": 1}


def test_coverage_check_fails_if_one_kind_of_page_never_shows_data_from_its_database() -> None:
    pages = [Page(kind, "db1", "/", 200, set() if kind == "portal" else {"db1"}) for kind in PAGE_KINDS]
    assert check_page_coverage(["db1"], pages) == ["the portal shows nothing of db1, and returns [200]"]


@pytest.mark.parametrize(
    ("third", "most"),
    [
        ({}, 3),
        ({"replica": "other"}, 2),
        ({"destination": "skip"}, 2),
        ({"began_s": 2.0}, 2),
    ],
    ids=["in another database", "by another replica", "to another destination", "afterwards"],
)
def test_replica_slot_limit_is_checked_across_all_databases(third: dict[str, object], most: int) -> None:
    first = replace(TO_DESTINATION, database="db1", closed_s=2.0)
    result = oracle.RunResult(0)
    check_slots([first, first, replace(first, database="db2", **third)], 2, result)
    assert (result.most_in_flight, len(result.faults)) == (most, most - 2)


@pytest.mark.parametrize(("status", "left", "lost"), [("pending", False, 1), ("pending", True, 0), ("done", True, 1)])
def test_only_a_removed_database_may_keep_unsent_jobs(status: str, lost: int, *, left: bool) -> None:
    result = oracle.RunResult(0, left=left)
    oracle._check_final_states([(1, "block", None, status, True, None)], [], result, freezes=[])
    assert (result.lost, result.left_behind) == (lost, 1 - lost)


def test_violation_in_one_database_fails_the_run_and_names_the_database() -> None:
    result = oracle.RunResult(7)
    result.add("db1", oracle.RunResult(7, jobs=2, inversions=1, faults=["out of order"]))
    result.add("db2", oracle.RunResult(7, jobs=3, left=True))
    assert result == oracle.RunResult(7, databases=2, jobs=5, inversions=1, faults=["db1: out of order"])
