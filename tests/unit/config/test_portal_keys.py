"""Portal tokens and the database name that they encode."""

import pytest

from relay.config.portal_keys import PortalKeys

OLD, NEW = b"o" * 32, b"n" * 32
KEYS = PortalKeys([OLD])


@pytest.mark.parametrize("name", ["", "north", "n" * 63])
def test_token_decodes_to_its_database_only_while_its_key_is_configured(name):
    token = KEYS.token(name)
    assert (PortalKeys([NEW, OLD]).token_database(token), PortalKeys([NEW]).token_database(token)) == (name, None)


def test_token_does_not_reveal_the_length_of_the_database_name():
    assert len(KEYS.token("n")) == len(KEYS.token("n" * 63))


def test_tampered_or_truncated_token_decodes_to_no_database():
    token = KEYS.token("north")
    changed = [token[:at] + ("B" if token[at] == "A" else "A") + token[at + 1 :] for at in range(len(token))]
    cut = [token[:at] for at in range(len(token))]
    assert {KEYS.token_database(each) for each in (*changed, *cut, f"south.{token}")} == {None}
