"""The exception raised for cloud identity failures."""

from relay.errors import RelayError


class IdentityError(RelayError):
    """Cloud credentials could not be obtained. The message gives the cause and the remedy, and contains no secrets."""

    def __init__(self, message: str, *, missing_extra: bool = False) -> None:
        super().__init__(message)
        self.missing_extra = missing_extra
