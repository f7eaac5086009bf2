"""Applies a transaction to many rows, and leaves out those that another session has locked."""

from collections.abc import Awaitable, Sequence
from typing import Protocol, TypeVar

from relay.database.connection.errors import CONFLICT_ERRORS, raise_if_audit_id_used
from relay.errors import LaneContentionError

Item = TypeVar("Item")
Result = TypeVar("Result")
_Item_contra = TypeVar("_Item_contra", contravariant=True)
_Result_co = TypeVar("_Result_co", covariant=True)


class BatchTransaction(Protocol[_Item_contra, _Result_co]):
    """Runs one transaction for some items. With `wait_for_locks`, `Database.transaction` waits longer for a lock."""

    def __call__(self, some: Sequence[_Item_contra], *, wait_for_locks: bool) -> Awaitable[Sequence[_Result_co]]: ...


async def apply_skipping_locked(
    items: Sequence[Item], apply: BatchTransaction[Item, Result], locked: list[Item] | None = None
) -> list[Result]:
    """Applies a transaction to all items but the locked ones, which are appended to `locked`. Returns its results.

    The first try has all items and the long lock timeout. After a conflict, the two halves are tried one after the
    other with the short timeout, and are halved again down to single items. So a locked row costs a few short waits,
    and the other items go through.
    """
    batches, results, wait_for_locks = [items] if items else [], list[Result](), True
    while batches:
        batch = batches.pop()
        try:
            results += await apply(batch, wait_for_locks=wait_for_locks)
        except (*CONFLICT_ERRORS, LaneContentionError) as conflict:
            raise_if_audit_id_used(conflict)
            wait_for_locks = False
            if len(batch) > 1:
                middle = len(batch) // 2
                batches += [batch[middle:], batch[:middle]]
            elif locked is not None:
                locked += batch
    return results
