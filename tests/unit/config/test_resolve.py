"""Converting validated settings to the model."""

import pytest

from relay.config.destinations import DestinationSettings
from relay.config.resolve import resolve_destination


def test_setting_without_a_field_in_the_destination_dataclass_raises_type_error():
    class Extended(DestinationSettings):
        new_setting: int = 1

    with pytest.raises(TypeError, match="new_setting"):
        resolve_destination("shop", Extended(url="https://shop.example/"), [])
