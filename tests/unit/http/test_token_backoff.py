"""How often a receiver that refuses tokens causes a new one."""

from relay.http.auth.token_backoff import TokenBackoff

HOUR_S = 3_600


def replacements(refusals: TokenBackoff, moments: range, *, reports: int = 1) -> list[int]:
    """The moments at which a refusal leads to a new token, which `reports` requests find refused too."""
    found = []
    for now_s in moments:
        if refusals.try_replace(now_s):
            found.append(now_s)
            for _ in range(reports):
                refusals.record_failure()
    return found


def test_the_pause_doubles_once_for_each_new_token_that_is_refused():
    assert replacements(TokenBackoff(10), range(301), reports=200) == [0, 20, 60, 140, 300]


def test_a_month_of_refusals_takes_a_token_an_hour():
    assert 720 <= len(replacements(TokenBackoff(10), range(0, 720 * HOUR_S, 60))) <= 730


def test_a_new_token_that_is_accepted_ends_the_long_pauses():
    refusals = TokenBackoff(10)
    replacements(refusals, range(0, 5 * HOUR_S, 60))
    assert replacements(refusals, range(6 * HOUR_S, 6 * HOUR_S + 21), reports=0) == [21_600, 21_610, 21_620]
