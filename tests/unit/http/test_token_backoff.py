"""How often a new access token is fetched while the receiver keeps rejecting tokens."""

from relay.http.auth.token_backoff import TokenBackoff

HOUR_S = 3_600


def replacements(refusals: TokenBackoff, moments: range, *, reports: int = 1) -> list[int]:
    """Returns the times at which a rejection triggers a new token. `reports` requests then fail with that token."""
    found = []
    for now_s in moments:
        if refusals.try_replace(now_s):
            found.append(now_s)
            for _ in range(reports):
                refusals.record_failure()
    return found


def test_backoff_doubles_once_per_rejected_token_regardless_of_the_request_count():
    assert replacements(TokenBackoff(10), range(301), reports=200) == [0, 20, 60, 140, 300]


def test_constant_rejections_fetch_about_one_token_per_hour():
    assert 720 <= len(replacements(TokenBackoff(10), range(0, 720 * HOUR_S, 60))) <= 730


def test_accepted_token_resets_the_backoff():
    refusals = TokenBackoff(10)
    replacements(refusals, range(0, 5 * HOUR_S, 60))
    assert replacements(refusals, range(6 * HOUR_S, 6 * HOUR_S + 21), reports=0) == [21_600, 21_610, 21_620]
