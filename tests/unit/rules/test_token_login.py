"""Which database servers a cloud provider's login token may be sent to, and with which TLS mode."""

import pytest
from psycopg.conninfo import conninfo_to_dict

from relay.errors import ConfigError
from relay.rules.access.token_login import Server, matches_shared_domain, parse_servers, rds_region

DEFAULTS = {"host": "", "hostaddr": "", "port": "5432", "user": "root", "sslmode": "prefer"}


def servers_for(dsn, provider="google", **defaults):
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
def test_token_login_requires_tls_unless_the_server_is_local(dsn, sslmode):
    assert [each.sslmode for each in servers_for(dsn)] == [sslmode]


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
def test_sslmode_disable_is_rejected_for_a_remote_server_even_from_the_environment(dsn, defaults):
    with pytest.raises(ConfigError, match="unencrypted; set sslmode=verify-full"):
        servers_for(dsn, **defaults)


def test_each_host_in_a_dsn_gets_its_own_address_port_and_sslmode():
    assert servers_for("host=a,b,localhost hostaddr=10.0.0.1,, port=1,,03 user=relay") == [
        Server("a", "10.0.0.1", "1", "relay", "require"),
        Server("b", "", "5432", "relay", "require"),
        Server("localhost", "", "3", "relay", "prefer"),
    ]
    assert [each.port for each in servers_for("host=a,b port=6")] == ["6", "6"]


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
def test_dsn_that_does_not_clearly_identify_its_server_is_rejected(dsn, provider, words):
    with pytest.raises(ConfigError, match=words):
        servers_for(dsn, provider)


@pytest.mark.parametrize(
    "host", ["app.global-c0ffee.global.rds.amazonaws.com", "a,App.global-1.Global.rds.amazonaws.com."]
)
def test_aurora_global_endpoint_is_rejected_with_advice(host):
    with pytest.raises(ConfigError, match=r"each region's cluster endpoint.*target_session_attrs=read-write"):
        servers_for(f"host={host}", "aws")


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
def test_aws_region_is_derived_from_the_rds_host_name(host, region):
    assert rds_region(host) == region


def test_host_pattern_that_covers_a_shared_cloud_domain_is_detected():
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
def test_regional_wildcard_is_a_shared_domain_but_an_account_wildcard_is_not(domain):
    assert (matches_shared_domain(f"*.{domain}"), matches_shared_domain(f"*.c0ffee.{domain}")) == (True, False)
