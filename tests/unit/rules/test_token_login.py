"""Where a cloud's token may be sent."""

import pytest
from psycopg.conninfo import conninfo_to_dict

from relay.errors import ConfigError
from relay.rules.access.token_login import Server, matches_shared_domain, parse_servers, rds_region

DEFAULTS = {"host": "", "hostaddr": "", "port": "5432", "user": "root", "sslmode": "prefer"}


def of(dsn, provider="google", **defaults):
    return parse_servers(provider, conninfo_to_dict(dsn), DEFAULTS | defaults)


@pytest.mark.parametrize(
    ("dsn", "sslmode"),
    [
        ("host=db", "require"),
        ("host=db sslmode=allow", "require"),
        ("host=db sslmode=''", "require"),
        ("host=db sslmode=verify-full", "verify-full"),
        ("host=db sslrootcert=system", "verify-full"),
        ("host=localhost.example", "require"),
        ("host=localhost hostaddr=10.0.0.1", "require"),
        ("host=/run/postgresql hostaddr=10.0.0.1", "require"),
        ("hostaddr=10.0.0.1", "require"),
        ("host=db hostaddr=127.0.0.1", "prefer"),
        ("host=127.0.0.1 sslmode=disable", "disable"),
        ("host=::1 sslmode=disable", "disable"),
        ("host=localhost sslmode=verify-full", "verify-full"),
        ("host=/cloudsql/project:region:instance", "prefer"),
        ("", "prefer"),
    ],
)
def test_only_a_server_on_this_machine_may_be_without_tls(dsn, sslmode):
    assert [each.sslmode for each in of(dsn)] == [sslmode]


@pytest.mark.parametrize(
    ("dsn", "defaults"),
    [
        ("host=db sslmode=disable", {}),
        ("host=127.0.0.1,db sslmode=disable", {}),
        ("host=db", {"sslmode": "disable"}),
        ("sslmode=disable", {"host": "db"}),
        ("host=localhost sslmode=disable", {"hostaddr": "10.0.0.1"}),
    ],
)
def test_a_remote_server_with_tls_disabled_is_refused_also_from_the_environment(dsn, defaults):
    with pytest.raises(ConfigError, match="unencrypted; set sslmode=verify-full"):
        of(dsn, **defaults)


def test_each_host_has_its_own_address_port_and_tls():
    assert of("host=a,b,localhost hostaddr=10.0.0.1,, port=1,,03 user=relay") == [
        Server("a", "10.0.0.1", "1", "relay", "require"),
        Server("b", "", "5432", "relay", "require"),
        Server("localhost", "", "3", "relay", "prefer"),
    ]
    assert [each.port for each in of("host=a,b port=6")] == ["6", "6"]


@pytest.mark.parametrize(
    ("dsn", "provider", "words"),
    [
        ("service=app", "azure", "set host, port and user"),
        ("host=a,b port=1,2,3", "azure", "differ in length"),
        ("host=a,b hostaddr=10.0.0.1", "azure", "differ in length"),
        ("host=a port=x", "azure", "not a number"),
        ("hostaddr=10.0.0.1", "aws", "use the instance's endpoint"),
        ("host=/run/postgresql", "aws", "use the instance's endpoint"),
    ],
)
def test_a_connection_string_that_hides_its_server_is_refused(dsn, provider, words):
    with pytest.raises(ConfigError, match=words):
        of(dsn, provider)


@pytest.mark.parametrize(
    "host", ["app.global-c0ffee.global.rds.amazonaws.com", "a,App.global-1.Global.rds.amazonaws.com."]
)
def test_auroras_global_endpoint_is_refused_with_the_remedy(host):
    with pytest.raises(ConfigError, match=r"each region's cluster endpoint.*target_session_attrs=read-write"):
        of(f"host={host}", "aws")


@pytest.mark.parametrize(
    ("host", "region"),
    [
        ("app.c0ffee.eu-west-1.rds.amazonaws.com", "eu-west-1"),
        ("App.cluster-c0ffee.US-GOV-WEST-1.rds.amazonaws.com.", "us-gov-west-1"),
        ("app.c0ffee.rds.cn-north-1.amazonaws.com.cn", "cn-north-1"),
        ("app.c0ffee.cn-north-1.rds.amazonaws.com.cn", "cn-north-1"),
        ("app.global-c0ffee.global.rds.amazonaws.com", None),
        ("app.eu-west-1.rds.amazonaws.com.example", None),
    ],
)
def test_the_region_is_that_of_the_endpoint(host, region):
    assert rds_region(host) == region


def test_a_pattern_allows_strangers_if_it_covers_a_clouds_domain():
    shared = ["*.postgres.database.azure.com", "*.Azure.com.", "*.com", "*.sql.goog"]
    own = ["app.postgres.database.azure.com", "*.db.example.com", "*.c0ffee.eu-west-1.rds.amazonaws.com"]
    assert list(filter(matches_shared_domain, shared + own)) == shared


@pytest.mark.parametrize(
    "domain",
    [
        "europe-west1.sql.goog",
        "europe-west1.sql-psa.goog",
        "global.sql-psc.goog",
        "eu-west-1.rds.amazonaws.com",
        "global.rds.amazonaws.com",
        "rds.cn-north-1.amazonaws.com.cn",
        "cn-north-1.rds.amazonaws.com.cn",
    ],
)
def test_a_region_has_strangers_and_an_account_in_it_has_none(domain):
    assert (matches_shared_domain(f"*.{domain}"), matches_shared_domain(f"*.c0ffee.{domain}")) == (True, False)
