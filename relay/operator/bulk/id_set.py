"""A compact set of job ids."""

from collections.abc import Iterable

_CHUNK_SIZE = 1_024


class IdSet:
    """Stores ids as bitmaps, because a bulk operation can select millions of mostly consecutive ids."""

    def __init__(self) -> None:
        self._chunks: dict[int, int] = {}

    def update(self, ids: Iterable[int]) -> None:
        """Adds the ids."""
        for job_id in ids:
            chunk, bit = divmod(job_id, _CHUNK_SIZE)
            self._chunks[chunk] = self._chunks.get(chunk, 0) | 1 << bit

    def __contains__(self, job_id: int) -> bool:
        chunk, bit = divmod(job_id, _CHUNK_SIZE)
        return bool(self._chunks.get(chunk, 0) >> bit & 1)
