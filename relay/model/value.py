"""A decorator for the immutable values that are created for every job or every statement."""

from dataclasses import dataclass, field
from typing import dataclass_transform


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def fast_frozen[T](cls: type[T]) -> type[T]:
    """Like `dataclass(frozen=True, slots=True)`, but only the type checker enforces `frozen`, so `__init__` is fast."""
    return dataclass(slots=True)(cls)
