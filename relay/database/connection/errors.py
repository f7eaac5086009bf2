"""The driver's errors, grouped by what they mean to the relay, and the sentences that operators see."""

import asyncio
import re

import psycopg
from psycopg import errors
from psycopg_pool import PoolTimeout

from relay.errors import DatabaseUnavailableError, RelayError, SchemaError
from relay.text.escaping import printable, printable_sql

# Another transaction was faster or holds a row lock, or a settle could not write its event (outbox.write_event). The
# same transaction may succeed a moment later.
CONFLICT_ERRORS = (
    errors.UniqueViolation,
    errors.DeadlockDetected,
    errors.LockNotAvailable,
    errors.SerializationFailure,
)
# The warnings that an event could not be written, and that a new definition of a capture ends its subscribers' events.
# The transaction was committed all the same.
RELAY_WARNING_CODES = ("01R00", "01R01")
# A standby refuses BEGIN READ WRITE with FeatureNotSupported.
STANDBY_ERRORS = (errors.ReadOnlySqlTransaction, errors.FeatureNotSupported)
# The server refuses this user's password or token.
LOGIN_ERRORS = (errors.InvalidPassword, errors.InvalidAuthorizationSpecification)
# The server ended an idle session. psycopg counts these among the internal errors.
_IDLE_TIMEOUTS = (errors.IdleInTransactionSessionTimeout, errors.TransactionTimeout)
# The database is unreachable, starting, stopping or a standby, or has no connection left for this process. pgpool-II
# reports a lost server as an internal error.
UNAVAILABLE_ERRORS = (
    psycopg.OperationalError,
    psycopg.InterfaceError,
    errors.InternalError_,
    *STANDBY_ERRORS,
    *_IDLE_TIMEOUTS,
    PoolTimeout,
    TimeoutError,
)
# Somebody changed the schema under a running replica, and can change it back.
SCHEMA_ERRORS = (
    errors.UndefinedTable,
    errors.UndefinedColumn,
    errors.UndefinedFunction,
    errors.UndefinedObject,
    errors.InvalidSchemaName,
    # A column of another type, a view instead of a table, a missing unique index.
    errors.DatatypeMismatch,
    errors.WrongObjectType,
    errors.InvalidColumnReference,
)
PRIVILEGE_ERRORS = (errors.InsufficientPrivilege,)
# The statement has reached statement_timeout.
STATEMENT_TIMEOUT_ERRORS = (errors.QueryCanceled,)
# A value that PostgreSQL cannot convert, or a JSON path with a syntax error or too many levels.
INVALID_VALUE_ERRORS = (psycopg.DataError, errors.SyntaxError, errors.StatementTooComplex)
# A JSON path names a variable. PostgreSQL notices that only when it evaluates that part of the path.
UNKNOWN_VARIABLE_ERROR = errors.UndefinedObject
# Every error that a statement can raise.
DATABASE_ERRORS = (psycopg.Error, *UNAVAILABLE_ERRORS)
# libpq's words for a lack of memory in this process. Its own errors have no SQLSTATE. A server's error at login has
# none either, but libpq puts other words in front of that one.
_NO_MEMORY = re.compile("^out of memory|cannot allocate memory for")
# libpq reports no SQLSTATE for a refused connection. These are the words of PostgreSQL, libpq, poolers and clouds.
_REFUSED = re.compile(r"authentication failed|no password supplied|access token|not permitted to log in", re.IGNORECASE)
TOO_MANY_CONNECTIONS = re.compile("too many (clients|connections)|remaining connection slots")
# A line of an error's context that names a function outside the relay's schemas. A DO block has no parentheses.
_USER_FUNCTION = re.compile(r"^PL/pgSQL function (?!outbox(?:_capture)?\.)[^(\n]+\(.*?\)", re.MULTILINE)
_AUDIT_ID_USED = (
    "the change was not made because it cannot be recorded in the audit log: the sequence of outbox.operation "
    "returns ids that are already in use; run `relay advance-ids`, and try again"
)


class NoTokenError(errors.InvalidPassword):
    """No login token could be obtained from the cloud identity, so no connection to the server was tried."""


def is_login_rejected(text: str) -> bool:
    """Whether the error of a failed connection says that the server refuses the credentials."""
    return _REFUSED.search(text) is not None


def describe_login_failure(error: Exception) -> str:
    """Returns the words between "the database at …" and one of LOGIN_ERRORS."""
    return "was not contacted" if isinstance(error, NoTokenError) else "rejected the login"


def is_out_of_memory(error: BaseException) -> bool:
    """Whether this process, and not the server, had no memory for a statement, which may have been committed."""
    if isinstance(error, psycopg.Error):
        return error.sqlstate is None and _NO_MEMORY.search(str(error)) is not None
    return isinstance(error, MemoryError)


def raise_if_cancelled() -> None:
    """Raises CancelledError if the current task was cancelled but the driver swallowed the cancellation.

    psycopg raises the server's error for the interrupted statement instead. `asyncio.wait_for` of Python 3.11, which
    psycopg_pool uses, returns a result that arrives at the same moment. A task is cancelled only once, so a loop that
    missed it would never end.
    """
    task = asyncio.current_task()
    if task is not None and task.cancelling():
        raise asyncio.CancelledError


def is_too_many_connections(error: Exception) -> bool:
    """Whether the server has refused a connection because it has none left."""
    return TOO_MANY_CONNECTIONS.search(str(error)) is not None


def raise_if_audit_id_used(error: Exception) -> None:
    """Raises RelayError if the audit log's sequence gave a used id. Unlike other CONFLICTS, a retry cannot help."""
    if _is_audit_id_used(error):
        raise RelayError(_AUDIT_ID_USED) from error


def _is_audit_id_used(error: Exception) -> bool:
    return isinstance(error, errors.UniqueViolation) and error.diag.constraint_name == "operation_pkey"


def attach_user(error: Exception, user: str) -> None:
    """Records who was refused a privilege, which PostgreSQL's error does not say."""
    # Even a plain name may need quotes, since it can be a keyword, such as `user`.
    error.add_note(printable_sql('"' + user.replace('"', '""') + '"'))


def grant_advice(error: Exception) -> str:
    """Returns the remedy for one of PRIVILEGE_ERRORS."""
    user, *_ = getattr(error, "__notes__", [None])
    grant = f"GRANT outbox_relay TO {user}" if user else "the role outbox_relay"
    return (
        "per-table grants do not cover objects that migrations add; unless the outbox uses a single login, this user "
        f"needs {grant}, or outbox_reader for read-only access; `relay check` lists the required grants"
    )


def describe_user_function_error(error: psycopg.Error) -> str | None:
    """Returns the cause and the fix if the error came from a user's function, such as a trigger that audits DDL."""
    function = _USER_FUNCTION.search(error.diag.context or "")
    if function is None:
        return None
    hint = ", and schema-qualify the names that it uses" if isinstance(error, SCHEMA_ERRORS) else ""
    return printable(
        f"{error.diag.message_primary}, in {function[0]}, which is not part of the relay; check that function{hint}"
    )


def to_relay_error(error: Exception) -> RelayError:  # noqa: PLR0911 - one for each kind of error
    """Returns the error as a sentence for an operator. Raises it again if it is a bug."""
    text = " ".join(str(error).split())
    match error:
        case RelayError():
            return error
        case _ if isinstance(error, PRIVILEGE_ERRORS):
            refusal = error.diag.message_primary or text
            cause = describe_user_function_error(error) or f"{refusal}; {grant_advice(error)}"
            return DatabaseUnavailableError(f"the database denied access: {cause}")
        case _ if isinstance(error, SCHEMA_ERRORS):
            return SchemaError(
                describe_user_function_error(error)
                or f"a database object is missing or has an unexpected definition ({text}); run `relay check --schema` "
                "to find out whether the outbox schema is the cause"
            )
        case errors.QueryCanceled():
            return DatabaseUnavailableError(f"the database took too long: {text}; see database.statement_timeout_s")
        case errors.LockNotAvailable():
            return DatabaseUnavailableError(
                f"the database cannot be used: another session holds a lock ({error.diag.message_primary or text}); "
                "find the session in pg_locks and pg_stat_activity, and end its transaction"
            )
        case _ if _is_audit_id_used(error):
            return RelayError(_AUDIT_ID_USED)
        case errors.SequenceGeneratorLimitExceeded():
            return RelayError(error.diag.message_primary or text)
        case psycopg.DataError():
            return RelayError(f"the database rejected a value or returned an invalid one: {text}")
        case _ if isinstance(error, UNAVAILABLE_ERRORS):
            return DatabaseUnavailableError(f"the database cannot be used: {text}")
    raise error
