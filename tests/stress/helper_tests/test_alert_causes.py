"""The accelerated soak's checker detects unexpected alerts and missing alerts."""

import pytest

from tests.stress.accelerated_soak.alerts import Alert
from tests.stress.accelerated_soak.causes import FAILING, OLD, Cause, find_cause, find_missing_alerts, stall_cause
from tests.stress.accelerated_soak.script import DAY, HOUR, MINUTE

OUTAGE = Cause("an outage", "shop", HOUR, 5 * HOUR, {FAILING: 20})
ALERT = Alert(HOUR + 6 * MINUTE, 5 * HOUR + MINUTE, FAILING, "shop", "critical")
BROKEN = [ALERT._replace(until_s=2 * HOUR), ALERT._replace(from_s=2 * HOUR + 6 * MINUTE)]


def test_alert_that_lasts_as_long_as_its_cause_is_neither_unexpected_nor_missing() -> None:
    assert (find_cause(ALERT, [OUTAGE]), list(find_missing_alerts([ALERT], [OUTAGE], DAY))) == (OUTAGE, [])


@pytest.mark.parametrize("change", [{"from_s": 0}, {"until_s": 6 * HOUR}, {"name": OLD}, {"destination": "crm"}])
def test_alert_with_the_wrong_time_name_or_destination_has_no_cause(change: dict[str, object]) -> None:
    assert find_cause(ALERT._replace(**change), [OUTAGE]) is None


@pytest.mark.parametrize("alerts", [[], BROKEN[:1], BROKEN[1:], BROKEN], ids=["none", "brief", "late", "broken"])
def test_expected_alert_counts_as_missing_unless_it_fires_continuously(alerts: list[Alert]) -> None:
    assert len(list(find_missing_alerts(alerts, [OUTAGE], DAY))) == 1


@pytest.mark.parametrize(("minutes", "excuses"), [(1, False), (5, True)])
def test_only_a_long_machine_stall_excuses_unexpected_or_missing_destination_alerts(
    minutes: int, *, excuses: bool
) -> None:
    stalled = stall_cause(2 * HOUR, 2 * HOUR + minutes * MINUTE)
    needless = Alert(2 * HOUR, 2 * HOUR + MINUTE, OLD, "crm", "critical")
    assert (find_cause(needless, [stalled]) is stalled) == excuses
    assert (not list(find_missing_alerts(BROKEN, [OUTAGE, stalled], DAY))) == excuses
