"""Unusual values for the PostgreSQL settings that an administrator can set on a role or a database.

The list of settings comes from pg_settings, so a new setting must be added to VALUES or explicitly left out.
"""

from tests.support.queries import Connection, rows

#: The value of the timeout settings below. It must allow for the statements that run before the relay overrides them.
TIMEOUT_S = 1
_TIMEOUT = f"{TIMEOUT_S}s"

_LISTED = "SELECT name, category, vartype = 'bool', setting FROM pg_settings WHERE context IN ('user', 'superuser')"
# Settings in these categories affect logging, statistics or resource usage, but not the result of a statement. They are
# skipped unless they are listed in VALUES.
_OTHER_CATEGORIES = (
    "Connections and Authentication",
    "Developer Options",
    "Query Tuning / Genetic",
    "Replication",
    "Reporting and Logging",
    "Resource Usage",
    "Statistics / Monitoring",
    "Vacuuming",
)
_LEFT_OUT = {
    # These settings refer to files or objects that the test server does not have.
    *("default_table_access_method", "default_tablespace", "temp_tablespaces", "dynamic_library_path"),
    *("extension_control_path", "extension_destdir", "local_preload_libraries", "session_preload_libraries"),
    *("lc_messages", "lc_monetary", "lc_numeric", "lc_time", "default_toast_compression"),
    # Each transaction initializes these settings from the corresponding default_* setting.
    *("transaction_deferrable", "transaction_isolation", "transaction_read_only"),
    # These settings only tune the write-ahead log.
    *("commit_delay", "commit_siblings", "wal_compression", "wal_skip_threshold"),
}
#: The test values of each non-boolean setting, one per test round. Boolean settings are inverted in the first round.
VALUES = {
    "DateStyle": ("SQL, DMY", "German"),
    "IntervalStyle": ("sql_standard", "iso_8601"),
    "TimeZone": ("Pacific/Chatham", "America/St_Johns"),
    "application_name": ("of the role",),
    "backslash_quote": ("off", "on"),
    "bytea_output": ("escape",),
    "client_connection_check_interval": ("10ms",),
    "client_encoding": ("EUC_TW", "SQL_ASCII"),
    "client_min_messages": ("error", "debug1"),
    "constraint_exclusion": ("on", "off"),
    "cpu_index_tuple_cost": ("1", "0"),
    "cpu_operator_cost": ("1", "0"),
    "cpu_tuple_cost": ("1", "0"),
    "createrole_self_grant": ("set, inherit",),
    "cursor_tuple_fraction": ("1", "0"),
    "deadlock_timeout": ("1ms", "1h"),
    "default_statistics_target": ("1", "10000"),
    "default_text_search_config": ("pg_catalog.simple",),
    "default_transaction_isolation": ("serializable", "repeatable read"),
    "effective_cache_size": ("8kB", "1TB"),
    "extra_float_digits": ("-15", "3"),
    "from_collapse_limit": ("1", "20"),
    "geqo_threshold": ("2",),
    "gin_fuzzy_search_limit": ("1",),
    "gin_pending_list_limit": ("64kB",),
    "hash_mem_multiplier": ("1",),
    "icu_validation_level": ("error",),
    "idle_in_transaction_session_timeout": (_TIMEOUT,),
    "idle_session_timeout": (_TIMEOUT,),
    "jit_above_cost": ("-1", "0"),
    "jit_inline_above_cost": ("-1", "0"),
    "jit_optimize_above_cost": ("-1", "0"),
    "join_collapse_limit": ("1", "20"),
    "lock_timeout": ("1ms",),
    "log_parameter_max_length_on_error": ("-1",),
    "maintenance_work_mem": ("1MB",),
    "min_parallel_index_scan_size": ("0",),
    "min_parallel_table_scan_size": ("0",),
    "parallel_setup_cost": ("100",),  # with 0, every catalog query starts workers and a round takes minutes
    "parallel_tuple_cost": ("0",),
    "plan_cache_mode": ("force_custom_plan", "force_generic_plan"),
    "plpgsql.extra_errors": ("all",),
    "plpgsql.extra_warnings": ("none", "all"),
    "plpgsql.variable_conflict": ("use_column", "use_variable"),
    "random_page_cost": ("1000", "0"),
    "recursive_worktable_factor": ("1000000", "0.001"),
    "restrict_nonsystem_relation_kind": ("foreign-table",),
    "search_path": ("nowhere", "outbox"),
    "seq_page_cost": ("0", "1000"),
    "session_replication_role": ("local",),  # docs/reference/database.md rules out `replica`
    "statement_timeout": (_TIMEOUT,),
    "stats_fetch_consistency": ("snapshot", "none"),
    "synchronous_commit": ("off", "remote_apply"),
    "temp_file_limit": ("-1", "0"),
    "timezone_abbreviations": ("Australia", "India"),
    "track_functions": ("all",),
    "transaction_timeout": (_TIMEOUT,),
    "work_mem": ("64kB",),
    "xmlbinary": ("hex",),
    "xmloption": ("document",),
}
ROUNDS = range(max(map(len, VALUES.values())))


async def settings_for_round(connection: Connection, number: int) -> dict[str, str]:
    """Returns the settings for a test round. Raises KeyError for a setting that is neither in VALUES nor left out."""
    settings = {}
    for name, category, is_boolean, setting in await rows(connection, _LISTED):
        # Before PostgreSQL 18, some vacuum settings are outside the "Vacuuming" category.
        is_left_out = name in _LEFT_OUT or name.startswith("vacuum_") or category.startswith(_OTHER_CATEGORIES)
        if name in VALUES or not is_left_out:
            values = ("off" if setting == "on" else "on",) if is_boolean else VALUES[name]
            if number < len(values):
                settings[name] = values[number]
    return settings
