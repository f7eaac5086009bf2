"""The labels that are displayed for job states."""

from typing import get_args

from relay.model.delivery import JobStatus
from relay.rules.state_labels import state_label


def test_state_label_matches_the_status_name_that_filters_accept():
    assert tuple(state_label(each).text.lower() for each in get_args(JobStatus)) == get_args(JobStatus)


def test_pending_job_with_any_number_of_attempts_is_labeled_retrying():
    assert {state_label("pending", attempts).text for attempts in (1, 2, 12)} == {"Retrying"}
