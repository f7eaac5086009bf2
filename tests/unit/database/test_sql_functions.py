"""Each SQL function has one source, in schema/*.sql, and each change to a function has a migration."""

import hashlib
import re

from relay.database.schema.functions import LAST_VERSION_WITH_BODIES, load_functions
from relay.database.schema.migration import load_migrations
from relay.database.schema.objects import objects_at

LATER_MIGRATIONS = load_migrations()[LAST_VERSION_WITH_BODIES:]


def test_every_function_that_the_migrations_declare_is_read_from_a_schema_file():
    declared = [each.name.partition("(")[0] for each in objects_at(len(load_migrations())) if each.kind == "function"]
    assert sorted(function.name for function in load_functions()) == sorted(declared)


def test_function_change_has_a_migration():
    digest = hashlib.sha256("".join(sorted(function.digest for function in load_functions())).encode()).hexdigest()[:12]
    headers = re.findall(r"^-- functions: +(\w+)$", "".join(m.sql.decode() for m in LATER_MIGRATIONS), re.MULTILINE)
    assert headers[-1] == digest, f"a function changed, so an unreleased migration needs `-- functions: {digest}`"


def test_later_migrations_contain_no_function_bodies():
    for migration in LATER_MIGRATIONS:
        text = re.sub(r"--.*", "", migration.sql.decode())
        for statement in re.findall(r"CREATE\s+(?:OR\s+REPLACE\s+)?FUNCTION[^;]*", text, re.IGNORECASE):
            assert statement.endswith("AS 'BEGIN END'"), f"{migration.name}: write the body in schema/*.sql"
