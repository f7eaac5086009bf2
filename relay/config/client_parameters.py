"""Recognizes the parameters that frameworks add to a database URL for their own client, which libpq rejects.

The relay removes these parameters so that it can share the application's URL. Never list a parameter that affects TLS
or selects the server, database or user: without it, the relay would connect differently from the application.
"""

from urllib.parse import unquote

# docs/reference/database.md has the same lists.
RAILS_PARAMETERS = frozenset(
    {
        "advisory_locks",
        "checkout_timeout",
        "connection_retries",
        "database_tasks",
        "encoding",
        "idle_timeout",
        "insert_returning",
        "keepalive",
        "max_age",
        "max_connections",
        "max_threads",
        "migrations_paths",
        "min_connections",
        "min_messages",
        "min_threads",
        "pool",
        "pool_jitter",
        "prepared_statements",
        "query_cache",
        "reaping_frequency",
        "reconnect",
        "retry_deadline",
        "schema_cache_path",
        "schema_dump",
        "schema_format",
        "schema_order",
        "schema_search_path",
        "statement_limit",
        "template",
        "timeout",
        "use_metadata_table",
        "verify_timeout",
    }
)
PRISMA_PARAMETERS = frozenset(
    {
        "connection_limit",
        "max_connection_lifetime",
        "max_idle_connection_lifetime",
        "pgbouncer",
        "pool_timeout",
        "schema",
        "socket_timeout",
        "statement_cache_size",
    }
)
# Markers in Supabase's pooler URLs for Vercel, whose client requires "-pooler." somewhere in the URL.
SUPABASE_PARAMETERS = frozenset({"supa", "workaround"})
CLIENT_PARAMETERS = RAILS_PARAMETERS | PRISMA_PARAMETERS | SUPABASE_PARAMETERS
# Tells node-postgres to interpret sslmode as libpq does, so removing it changes nothing.
LIBPQ_COMPATIBILITY = "uselibpqcompat=true"
_POOLER_PARAMETERS = (
    "pgbouncer=true",
    "statement_cache_size=0",
    "prepared_statements=false",
    "advisory_locks=false",
    "supa=base-pooler.x",
    "workaround=supabase-pooler.vercel",
)


def is_client_parameter(parameter: str) -> bool:
    """Whether `parameter`, a `name=value` pair from a URL's query, can be removed without losing anything else.

    A value with "=" may hide another parameter, as in `?pool=5?sslmode=require`. A value with "@" may be the end of a
    password that contains an unescaped "?".
    """
    if parameter == LIBPQ_COMPATIBILITY:
        return True
    name, separator, value = parameter.partition("=")
    return name in CLIENT_PARAMETERS and bool(separator) and not {"=", "@"} & set(unquote(value))


def indicates_pooler(parameter: str) -> bool:
    """Whether applications use this `name=value` pair when they connect through a pooler in transaction mode."""
    return parameter.lower() in _POOLER_PARAMETERS
