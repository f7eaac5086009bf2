"""The `database.identity` setting (cloud IAM authentication). Loading it makes no cloud API calls."""

import pytest

from relay.config.multidb import section as multidb_section
from relay.errors import ConfigError
from relay.model.database_identity import DatabaseIdentity, IdentityDsn

ROLE = "arn:aws:iam::123456789012:role/owner"


def test_identity_applies_to_both_dsn_and_listen_dsn(loaded):
    text = f"database: {{listen_dsn: host=b, aws_role_arn: '{ROLE}'}}"
    database = loaded(text, RELAY_DATABASE_DSN="host=a", RELAY_DATABASE_IDENTITY="aws").database
    found = {dsn: dsn.identity for dsn in (database.current_dsn(), database.current_listen_dsn())}
    assert found == dict.fromkeys(["host=a", "host=b"], DatabaseIdentity("aws", 10, role_arn=ROLE))


def test_database_with_its_own_password_does_not_use_the_identity(loaded):
    text = """
        database: {identity: azure}
        databases:
          named:
            plain: {dsn: host=a}
            key: {dsn: {env: KEY}}
            own: {dsn: host=a, password: {env: OWN}}
            inside: {dsn: {env: INSIDE}}
    """
    settings = loaded(text, RELAY_DATABASE_DSN="", KEY="host=a sslpassword=x", OWN="x", INSIDE="host=a password=x")
    found = multidb_section.named_sections(settings.database, settings.databases)
    assert [name for name, each in found.items() if isinstance(each.current_dsn(), IdentityDsn)] == ["plain", "key"]


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ("identity: ibm", "database.identity: .*aws.*google.*azure"),
        ("identity: aws, password: {env: S}", "database.password.* is set too; remove one"),
        (f"identity: google, aws_role_arn: '{ROLE}'", "needs database.identity.* to be aws"),
        ("identity: aws, aws_role_arn: owner", "the ARN of a role"),
        ("identity: azure, azure_client_id: relay", "a client id"),
    ],
)
def test_invalid_or_conflicting_identity_settings_are_rejected(loaded, keys, words):
    with pytest.raises(ConfigError, match=words):
        loaded(f"database: {{{keys}}}", RELAY_DATABASE_DSN="host=a")


def test_identity_rejects_host_wildcards_that_match_other_cloud_customers(loaded):
    text = "databases: {listed: {dsn: host=a, query: SELECT, hosts: ['*.postgres.database.azure.com']}}"
    loaded(text, RELAY_DATABASE_DSN="")
    with pytest.raises(
        ConfigError, match=r"databases\.listed\.hosts: .* other cloud customers.*list only your own hosts"
    ):
        loaded(text, RELAY_DATABASE_DSN="", RELAY_DATABASE_IDENTITY="azure")
